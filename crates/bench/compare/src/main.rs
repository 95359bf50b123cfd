//! `tenure-compare`: puts the same closed loop on Tenure and on other stores, in turn.
//!
//! Each round measures each system once, on an empty directory and with fsync on. So other activity
//! on the machine affects all systems alike. The output shows medians over the rounds.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clap::{Parser as _, ValueEnum as _};
use indicatif::{ProgressBar, ProgressStyle};
use tempfile::TempDir;
use tenure_bench::{CLIENTS_MAX, Device, Meters, Running, Steady, random_bytes};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use cell::{Cell, Measured};
use plan::{Load, Plan, Workload};
use systems::etcd::Etcd;
use systems::nats::Nats;
use systems::postgres::Postgres;
use systems::redis::Redis;
use systems::tenure::Tenure;
use systems::zookeeper::ZooKeeper;
use systems::{Peer, Programs};

mod cell;
mod consumer;
mod plan;
mod plot;
mod processes;
mod results;
mod systems;
mod table;

/// Time before each window, in which connections open, caches fill and JIT compilers work.
const WARM_UP: Duration = Duration::from_millis(700);

/// Compares Tenure with other stores that can do its job.
#[derive(Debug, clap::Parser)]
#[command(name = "tenure-compare")]
struct Args {
    /// Which systems; those that are not installed are left out
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = SystemName::value_variants().to_vec())]
    systems: Vec<SystemName>,
    /// What the clients do
    #[arg(long, value_delimiter = ',', value_parser = Workload::parse, default_value = "steady,cycle,duplicates,heartbeat")]
    workloads: Vec<Workload>,
    /// How many clients; steady takes only the largest number
    #[arg(long, value_delimiter = ',', default_value = "1,64,256",
        value_parser = clap::value_parser!(u32).range(1..=i64::from(CLIENTS_MAX)))]
    clients: Vec<u32>,
    /// How many rounds; each measures every system once [default: 3]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: Option<u32>,
    /// How long each measurement takes, in seconds [default: 60 for steady, else 3]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: Option<u64>,
    /// Records that are stored before steady [default: 200000, and fewer if they are larger]
    #[arg(long, value_name = "N")]
    fill: Option<u64>,
    /// How long steady keeps its own records, and so warms up, in seconds [default: 30]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=3600))]
    ttl: Option<u64>,
    /// One short round on a small store, unless other flags are given
    #[arg(long)]
    quick: bool,
    /// Measure `once` and `once_many` of the Rust client beside Redis instead
    #[arg(long, conflicts_with_all = ["systems", "workloads", "clients", "seconds", "payload"])]
    consumer: bool,
    /// With --consumer, print only one of its two tables
    #[arg(long, requires = "consumer", value_parser = ["throughput", "results"])]
    only: Option<String>,
    /// With --consumer, the kinds of results
    #[arg(long, value_delimiter = ',', default_value = "rows,text,bytes")]
    kinds: Vec<results::Kind>,
    /// Bytes of each result; steady takes at least 574
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(0..=1024 * 1024))]
    payload: u32,
    /// Give steady random results instead of JSON, as the other workloads have
    #[arg(long)]
    random: bool,
    /// The program `tenure`
    #[arg(long, value_name = "FILE")]
    tenure: PathBuf,
    /// Another build of `tenure`, which is measured as tenure-before and tenure-single-before
    #[arg(long, value_name = "FILE")]
    before: Option<PathBuf>,
    /// The program `etcd`, instead of the one in --peers
    #[arg(long, value_name = "FILE")]
    etcd: Option<PathBuf>,
    /// Where `etcd` and `nats-server` are, if not in the path
    #[arg(long, value_name = "DIR")]
    peers: PathBuf,
    /// On the disk that is to be measured; all data is removed at the end
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    data_dir: PathBuf,
    /// Where the results go
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
enum SystemName {
    Tenure,
    TenureSecure,
    TenureSingle,
    TenureBefore,
    TenureSingleBefore,
    Etcd,
    Zookeeper,
    Nats,
    RedisAlways,
    RedisReplicated,
    Postgres,
}

impl std::fmt::Display for SystemName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.to_possible_value().ok_or(std::fmt::Error)?.get_name())
    }
}

impl Args {
    /// The length of a measurement of `steady`, and of the others.
    fn seconds(&self) -> [u64; 2] {
        self.seconds.map_or(if self.quick { [5, 2] } else { [60, 3] }, |seconds| [seconds; 2])
    }

    fn steady(&self) -> Steady {
        let bytes = (self.payload as usize).max(Steady::MIN_BYTES);
        let fill = if self.quick { 10_000 } else { 200_000 } * Steady::MIN_BYTES / bytes;
        let mut steady = Steady::new(self.fill.unwrap_or(fill as u64));
        (steady.bytes, steady.is_random) = (bytes, self.random);
        steady.ttl = self.ttl.or(self.quick.then_some(3)).map_or(steady.ttl, Duration::from_secs);
        steady
    }

    /// `steady` has a start of its own, so that all systems begin it with the same records.
    fn plans(&self) -> Vec<Plan> {
        let plan = |seconds| Plan { loads: Vec::new(), window: Duration::from_secs(seconds) };
        let [mut steady, mut plain] = self.seconds().map(plan);
        for &workload in &self.workloads {
            let loads = self.clients.iter().map(|&clients| Load { workload, clients });
            match workload {
                Workload::Steady => {
                    steady.loads = Vec::from_iter(loads.max_by_key(|it| it.clients))
                }
                Workload::Plain(_) => plain.loads.extend(loads),
            }
        }
        [steady, plain].into_iter().filter(|plan| !plan.loads.is_empty()).collect()
    }
}

fn main() -> ExitCode {
    let mut args = Args::parse();
    if args.before.is_none() && args.systems == SystemName::value_variants() {
        let before = [SystemName::TenureBefore, SystemName::TenureSingleBefore];
        args.systems.retain(|system| !before.contains(system));
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let ran = runtime.context("cannot start a runtime").and_then(|runtime| {
        runtime.block_on(async {
            let mut stop = signal(SignalKind::terminate()).context("cannot listen for signals")?;
            // Dropping the future stops the servers.
            tokio::select! {
                ran = run(args) => ran,
                _ = stop.recv() => bail!("stopped"),
                _ = tokio::signal::ctrl_c() => bail!("stopped"),
            }
        })
    });
    match ran {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            say(&format!("tenure-compare: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

async fn run(args: Args) -> anyhow::Result<()> {
    let rounds = args.rounds.unwrap_or(if args.quick { 1 } else { 3 });
    let place = temporary_directory(&args.data_dir)?;
    let programs = Programs {
        tenure: args.tenure.clone(),
        peers: args.peers.clone(),
        etcd: args.etcd.clone(),
    };
    if args.consumer {
        if args.only.as_deref() != Some("results") {
            print(&format!("{}\n\n", consumer::measure(&programs, place.path(), rounds).await?))?;
        }
        if args.only.as_deref() != Some("throughput") {
            print(&format!("{}\n", results::measure(&programs, place.path(), &args.kinds).await?))?;
        }
        return Ok(());
    }

    let plans = args.plans();
    let loads: usize = plans.iter().map(|plan| plan.loads.len()).sum();
    let bar = bar(u64::from(rounds) * (args.systems.len() * loads) as u64);
    let mut cells = Vec::new();
    let mut left_out = Vec::new();
    for (round, plan) in (0..rounds).flat_map(|round| plans.iter().map(move |it| (round, it))) {
        for system in &args.systems {
            let directory = place.path().join(format!("{round}-{system}"));
            let visit = Visit { system: *system, round, args: &args, plan, bar: &bar };
            if left_out.contains(system) {
                continue;
            }
            if let Err(error) = visit.measure_all(&programs, &directory, &mut cells).await {
                bar.suspend(|| say(&format!("{system} is left out: {error:#}")));
                left_out.push(*system);
            }
            // Frees the disk space for the next system.
            let _ = fs::remove_dir_all(&directory);
        }
    }
    bar.finish_and_clear();
    ensure!(!cells.is_empty(), "nothing was measured");
    report(&args, rounds, &cells)
}

/// A temporary directory that other users may enter, because PostgreSQL runs as another user.
fn temporary_directory(base: &Path) -> anyhow::Result<TempDir> {
    let place = tempfile::Builder::new().prefix("tenure-compare-").tempdir_in(base);
    let place = place.with_context(|| format!("cannot make a directory in {}", base.display()))?;
    fs::set_permissions(place.path(), fs::Permissions::from_mode(0o711))
        .context("cannot open the directory to other users")?;
    Ok(place)
}

fn bar(length: u64) -> ProgressBar {
    let bar = ProgressBar::new(length);
    if let Ok(style) = ProgressStyle::with_template("{wide_bar} {pos}/{len} {msg}, {eta} left") {
        bar.set_style(style);
    }
    bar.enable_steady_tick(Duration::from_secs(1));
    bar
}

/// One system in one round.
struct Visit<'a> {
    system: SystemName,
    round: u32,
    args: &'a Args,
    plan: &'a Plan,
    bar: &'a ProgressBar,
}

impl Visit<'_> {
    async fn measure_all(
        &self,
        programs: &Programs,
        directory: &Path,
        cells: &mut Vec<Cell>,
    ) -> anyhow::Result<()> {
        let before = || {
            let tenure = self.args.before.clone().context("--before names no program")?;
            anyhow::Ok(Programs { tenure, ..programs.clone() })
        };
        match self.system {
            SystemName::Tenure => self.visit::<Tenure<false>>(programs, directory, cells).await,
            SystemName::TenureSecure => {
                self.visit::<Tenure<true>>(programs, directory, cells).await
            }
            SystemName::TenureSingle => {
                self.visit::<Tenure<false, 1>>(programs, directory, cells).await
            }
            SystemName::TenureBefore => {
                self.visit::<Tenure<false>>(&before()?, directory, cells).await
            }
            SystemName::TenureSingleBefore => {
                self.visit::<Tenure<false, 1>>(&before()?, directory, cells).await
            }
            SystemName::Etcd => self.visit::<Etcd>(programs, directory, cells).await,
            SystemName::Zookeeper => self.visit::<ZooKeeper>(programs, directory, cells).await,
            SystemName::Nats => self.visit::<Nats>(programs, directory, cells).await,
            SystemName::RedisAlways => self.visit::<Redis>(programs, directory, cells).await,
            SystemName::RedisReplicated => self.visit::<Redis<2>>(programs, directory, cells).await,
            SystemName::Postgres => self.visit::<Postgres>(programs, directory, cells).await,
        }
    }

    async fn visit<P: Peer>(
        &self,
        programs: &Programs,
        directory: &Path,
        cells: &mut Vec<Cell>,
    ) -> anyhow::Result<()> {
        self.bar.set_message(format!("{} starts", self.system));
        let peer = P::start(programs, directory).await.context("it does not start")?;
        for load in &self.plan.loads {
            let (name, clients) = (load.workload.name(), load.clients);
            self.bar.set_message(format!("{} {name} {clients}", self.system));
            match self.measure(&peer, *load).await {
                Ok(measured) => Cell::add(cells, self.system, *load, measured),
                Err(error) => self.bar.suspend(|| {
                    say(&format!("{} {name} {clients}: not measured: {error:#}", self.system));
                }),
            }
            self.bar.inc(1);
        }
        Ok(())
    }

    async fn measure<P: Peer>(&self, peer: &P, load: Load) -> anyhow::Result<Measured> {
        let connections = usize::try_from(load.clients)?.min(P::CONNECTIONS);
        let reads_first = load.workload == Workload::Plain(tenure_bench::Workload::Duplicates);
        let payload = random_bytes(usize::try_from(self.args.payload)?);
        let connections = peer.connect(connections, reads_first, &payload).await?;
        let meters = Meters {
            pids: peer.pids(),
            device: Device::of(&self.args.data_dir),
            nodes: Vec::new(),
        };
        let (running, warm_up) = match load {
            Load { workload: Workload::Steady, clients } => {
                let steady = self.args.steady();
                steady.fill(&connections).await.context("cannot fill the store")?;
                (steady.start(connections, clients).await?, WARM_UP + steady.warm_up())
            }
            Load { workload: Workload::Plain(workload), clients } => {
                let load = tenure_bench::Load { workload, clients, payload: payload.len() };
                (Running::start(connections, load).await?, WARM_UP)
            }
        };
        sleep(warm_up).await;
        let before = meters.read().await?;
        running.open(1);
        sleep(self.plan.window).await;
        // Reading the meters takes a moment. The operations of this moment belong to the window.
        let after = meters.read().await?;
        running.open(0);
        let tally = running.stop().await?.into_iter().next().context("no call began")?;
        if let Some(error) = &tally.first_error {
            self.bar.suspend(|| say(&format!("{}: the first error: {error}", self.system)));
        }
        Ok(Measured::new(self.round, &tally, &before, &after))
    }
}

fn report(args: &Args, rounds: u32, cells: &[Cell]) -> anyhow::Result<()> {
    let ([steady_seconds, seconds], steady) = (args.seconds(), args.steady());
    fs::create_dir_all(&args.out).with_context(|| format!("cannot make {}", args.out.display()))?;
    let json = serde_json::json!({
        "rounds": rounds,
        "seconds": seconds,
        "steady": { "seconds": steady_seconds, "fill": steady.filled, "ttl": steady.ttl.as_secs(),
            "payload": steady.bytes, "random": steady.is_random },
        "payload": args.payload,
        "processors": std::thread::available_parallelism().map(usize::from).ok(),
        "kernel": fs::read_to_string("/proc/sys/kernel/osrelease").ok().map(|s| s.trim().to_owned()),
        "cells": cells,
    });
    let json = serde_json::to_string_pretty(&json).context("cannot write the results")?;
    let path = args.out.join("results.json");
    fs::write(&path, json).with_context(|| format!("cannot write {}", path.display()))?;
    plot::write(&args.out.join("results.svg"), cells)?;
    let table = table::of(cells);
    fs::write(args.out.join("results.txt"), format!("{table}\n")).context("cannot write")?;
    print(&format!("{table}\n"))?;
    say(&format!("results: {}", args.out.display()));
    Ok(())
}

fn print(text: &str) -> anyhow::Result<()> {
    use std::io::Write as _;
    std::io::stdout().lock().write_all(text.as_bytes()).context("cannot print the results")
}

fn say(text: &str) {
    use std::io::Write as _;
    let _ = writeln!(std::io::stderr(), "{text}");
}
