//! `tenure bench`: its flags, the cluster that it can start, and the order of a run. The crate
//! tenure-bench does the measuring.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tenure_bench::{
    Bench, CLIENTS_MAX, Device, Disturbed, Filled, HttpNode, LEASE_MS, Load, Meters, Payloads,
    Results, Settings, Steady, Via, Window, disturb, fill, fill_orders,
};
use tenure_client::{Client, Config};
use tenure_command_io::connect::Connect;
use tenure_command_io::durations::Millis;
use tenure_command_io::http;
use tenure_command_io::input::{self, List, items};
use tenure_command_io::output::{self, Format, say};
use tenure_command_io::stop::Stop;
use tokio::time::{Instant, sleep_until};

use crate::cluster::{LocalCluster, LocalNode, LocalOptions};

/// The base port of its own cluster. It differs from those of `tenure dev` and `tenure demo`.
const BASE_PORT: u16 = 7800;
/// The default size of a result.
const PAYLOAD: usize = 256;
/// Most waiters. A node has the same limit by default.
const WAITERS_MAX: u32 = 100_000;
/// Records that are stored first, to estimate how long the backlog takes.
const PROBE: u64 = 4096;
/// Safety factor for this estimate.
const FILL_SLACK: u32 = 2;
/// Time limit for a purge, a backup or an erase under load.
const DONE_WITHIN: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Workload {
    /// Acquire and complete new keys; each pair counts as two operations
    Cycle,
    /// 90 % acquires of completed keys, 10 % cycles
    Duplicates,
    /// Each client holds one record and extends its lease
    Heartbeat,
    /// UUID keys and JSON results that expire as fast as they are written, and duplicates of any
    /// age
    Steady,
}

impl Workload {
    fn measured(self) -> tenure_bench::Workload {
        match self {
            Self::Cycle | Self::Steady => tenure_bench::Workload::Cycle,
            Self::Duplicates => tenure_bench::Workload::Duplicates,
            Self::Heartbeat => tenure_bench::Workload::Heartbeat,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Protocol {
    /// The native protocol, with many requests per connection
    Native,
    /// HTTP with one JSON command per request, and one connection per client
    Http,
    /// Like http, but to all nodes; followers serve duplicates locally
    Spread,
    /// HTTP with JSON batches of 64 commands, and one connection per client
    Batch,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Caller {
    /// Single commands
    Raw,
    /// once() with an empty action; with the heartbeat workload, guards that renew their leases
    Once,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum During {
    /// The nodes take snapshots continuously, one node at a time
    Snapshot,
    /// The nodes purge the records of `--fill`, which all expire at once
    Purge,
    /// Each follower in turn is killed and restarted
    Restart,
    /// Empty nodes join one at a time; each receives all data and is then removed
    Join,
    /// A follower writes one backup
    Backup,
    /// The records of `--fill` and of the baseline measurement are erased
    Erase,
}

impl During {
    fn name(self) -> &'static str {
        match self {
            Self::Snapshot => "snapshot",
            Self::Purge => "purge",
            Self::Restart => "restart",
            Self::Join => "join",
            Self::Backup => "backup",
            Self::Erase => "erase",
        }
    }

    /// Whether the activity is measured until it is done.
    fn has_end(self) -> bool {
        matches!(self, Self::Purge | Self::Backup | Self::Erase)
    }
}

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tenure bench --dev --workload steady --fill 1000000 --seconds 60
  tenure bench --workload cycle --concurrency 256 --seconds 10 -o json
  tenure bench --dev --fill 1000000 --seconds 0
  tenure bench --dev --ttl 10s --seconds 30
  tenure bench --dev --fill 200000 --during purge
  tenure bench --dev --fill 2000000 --seconds 60 --during join
  tenure bench --client once --workload heartbeat --concurrency 10000 --seconds 30
  tenure bench --via batch --http http://127.0.0.1:7601")]
pub struct Args {
    /// Workload to run
    #[arg(long, value_enum, default_value = "cycle")]
    workload: Workload,
    /// Number of clients
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=i64::from(CLIENTS_MAX)))]
    concurrency: u32,
    /// Start this many operations per second (open loop), and measure latency from each scheduled
    /// start; requires enough clients
    #[arg(long, value_name = "N")]
    rate: Option<NonZeroU32>,
    /// Duration of the measurement in seconds; 0 only runs --fill. A purge, backup or erase is
    /// measured until it finishes
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Size of each result in bytes [default: 256; with steady: 574, which is also its minimum]
    #[arg(long)]
    payload: Option<usize>,
    /// Keep results this long instead of a day, and start measuring once they expire as fast as
    /// they are written [default with steady: 30s]
    #[arg(long, value_name = "DURATION", conflicts_with = "during")]
    ttl: Option<Millis>,
    /// Protocol that the clients use; all except native require --http or --dev
    #[arg(long, value_enum, default_value = "native")]
    via: Protocol,
    /// Client library API to use
    #[arg(long, value_enum, default_value = "raw")]
    client: Caller,
    /// Store this many COMPLETE records first
    #[arg(long, value_name = "N", default_value_t = 0)]
    fill: u64,
    /// With steady: the number of records that earlier runs have stored with --fill
    #[arg(long, value_name = "N", default_value_t = 0)]
    filled: u64,
    /// With steady: the share of acquires that are duplicates [default: 10]
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(0..=100))]
    duplicates: Option<u32>,
    /// With steady: how long each action takes, between its acquire and its complete [default: 0s]
    #[arg(long, value_name = "DURATION")]
    action: Option<Millis>,
    /// Add this many acquires that wait for one other record
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=i64::from(WAITERS_MAX)))]
    waiters: u32,
    /// Measure a second time with this disturbance, and compare; snapshot and backup need --http or --dev,
    /// purge needs --fill, restart and join need --dev
    #[arg(long, value_enum)]
    during: Option<During>,
    /// Start three nodes on this machine for the run
    #[arg(long)]
    dev: bool,
    /// Data directory of the nodes, to measure disk writes; with --dev, the nodes use it [default
    /// with --dev: a temporary directory]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Process IDs of local nodes, to measure their CPU time
    #[arg(long, value_name = "PID,..", value_parser = input::list(str::parse::<u32>), conflicts_with = "dev")]
    server_pids: Vec<List<u32>>,
    /// HTTP addresses of the nodes, to count their log syncs
    #[arg(long, value_name = "URL,..", value_parser = input::list(http::address), conflicts_with = "dev")]
    http: Vec<List<String>>,
    #[command(flatten)]
    connect: Connect,
}

impl Args {
    fn steady(&self) -> Option<Steady> {
        let mut steady = Steady::new(self.filled.saturating_add(self.fill));
        steady.ttl = self.ttl.map_or(steady.ttl, Millis::duration);
        steady.duplicates = self.duplicates.unwrap_or(steady.duplicates);
        steady.action = self.action.map_or(steady.action, Millis::duration);
        steady.bytes = self.payload.unwrap_or(steady.bytes);
        matches!(self.workload, Workload::Steady).then_some(steady)
    }
}

/// The cluster that is measured.
#[derive(Debug)]
struct Target {
    config: Config,
    /// The nodes, if their HTTP addresses are known.
    nodes: Vec<HttpNode>,
    meters: Meters,
    /// The cluster and its leader's id, if this process has started it.
    own: Option<(LocalCluster, u64)>,
}

/// Runs the measurement and prints the results.
pub async fn run(args: Args, format: Format) -> anyhow::Result<ExitCode> {
    let mut stop = Stop::new()?;
    // Dropping the future stops a cluster that this process has started.
    let results = tokio::select! {
        results = measured(&args) => results?,
        () = stop.asked() => bail!("stopped"),
    };
    output::object(format, &serde_json::to_string(&results).context("cannot write the results")?)?;
    Ok(if results.any() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn measured(args: &Args) -> anyhow::Result<Results> {
    check(args)?;
    let payload = args.steady().map_or(args.payload.unwrap_or(PAYLOAD), |steady| steady.bytes);
    let payloads = Payloads::new(payload)?.expiring(args.ttl.map(Millis::duration));
    let (workload, clients) = (args.workload.measured(), args.concurrency);
    let load = Load { workload, clients, payload };
    let mut target = target(args).await?;
    let (filled, due) = filled(args, &target, &payloads).await?;

    let mut windows = Vec::new();
    let done = AtomicU64::new(0);
    if args.seconds > 0 {
        let settings = Settings {
            config: target.config.clone(),
            via: via(args, &target),
            load,
            payloads,
            waiters: args.waiters,
            meters: target.meters.clone(),
        };
        let mut bench = start(args, settings).await?;
        let length = Duration::from_secs(args.seconds);
        let quiet = if args.during.is_some() { "quiet: " } else { "" };
        bench.window(quiet, length, std::future::pending()).await?;
        if let Some(during) = args.during {
            if let Some(due) = due {
                ensure!(Instant::now() < due, "the backlog expired too early: lower --fill");
                sleep_until(due).await;
            }
            let length = if during.has_end() { DONE_WITHIN } else { length };
            let meanwhile = disturbance(during, &mut target, &done);
            bench.window(&format!("{}: ", during.name()), length, meanwhile).await?;
        }
        windows = bench.stop().await?;
    }
    if let Some((cluster, leader)) = &mut target.own {
        cluster.leave(*leader).await?;
    }
    if let Some((cluster, _)) = target.own.take() {
        cluster.stop(std::future::pending()).await;
    }
    for error in windows.iter().filter_map(|window| window.tally.first_error.as_deref()) {
        say(format_args!("the first error: {error}"));
    }
    let disturbed = match (args.during, windows.as_slice()) {
        (Some(during), [quiet, disturbed]) => {
            let disturbances =
                if during == During::Purge { args.fill } else { done.load(Ordering::Relaxed) };
            Some(Disturbed::new(during.name(), disturbances, quiet, disturbed))
        }
        _ => None,
    };
    let window: Option<&Window> = windows.last();
    let results = Results::new(load, window, filled, disturbed);
    Ok(if args.steady().is_some() { results.named(Steady::NAME) } else { results })
}

async fn start(args: &Args, settings: Settings) -> anyhow::Result<Bench> {
    if let Some(steady) = args.steady() {
        return Bench::steady(settings, steady, args.rate).await;
    }
    let bench = Bench::start(settings).await?;
    if let Some(rate) = args.rate {
        bench.pace(rate).await;
    }
    Ok(bench)
}

/// Rejects flags that do not fit together.
fn check(args: &Args) -> anyhow::Result<()> {
    ensure!(args.seconds > 0 || args.fill > 0, "--seconds 0 needs --fill");
    // An action keeps its client busy during one of two calls.
    let between_calls = 5.0 + args.action.map_or(0.0, |it| it.duration().as_secs_f64() / 2.0);
    let is_enough =
        |rate: NonZeroU32| f64::from(args.concurrency) <= f64::from(rate.get()) * between_calls;
    ensure!(
        args.rate.is_none_or(is_enough),
        "at this --rate each client would be idle for over 5 s between calls: lower --concurrency"
    );
    let http = args.dev || !args.http.is_empty();
    ensure!(http || args.via == Protocol::Native, "this --via needs --http or --dev");
    ensure!(
        args.client == Caller::Raw || args.via == Protocol::Native,
        "--client once needs --via native"
    );
    let is_native = args.via == Protocol::Native;
    if let Some(steady) = args.steady() {
        ensure!(
            is_native && args.client == Caller::Raw,
            "steady needs --via native and --client raw"
        );
        let lease = Duration::from_millis(LEASE_MS);
        ensure!(steady.action < lease, "--action must be shorter than the lease of {lease:?}");
        let least = Steady::MIN_BYTES;
        ensure!(steady.bytes >= least, "steady needs a --payload of at least {least}");
        ensure!(args.during != Some(During::Purge), "steady always purges: omit --during");
        ensure!(
            steady.duplicates < 100 || steady.filled > 0,
            "--duplicates 100 needs --fill or --filled"
        );
    } else {
        let is_cycle = matches!(args.workload, Workload::Cycle) && is_native;
        ensure!(
            args.ttl.is_none() || is_cycle,
            "--ttl needs --workload cycle or steady, and --via native"
        );
        ensure!(
            args.filled == 0 && args.duplicates.is_none() && args.action.is_none(),
            "--action, --filled and --duplicates need --workload steady"
        );
    }
    let Some(during) = args.during else { return Ok(()) };
    ensure!(args.seconds > 0, "--during needs --seconds");
    match during {
        During::Snapshot | During::Backup => {
            ensure!(http, "--during {} needs --http or --dev", during.name());
        }
        During::Erase => {
            ensure!(
                matches!(args.workload, Workload::Cycle),
                "--during erase needs --workload cycle"
            );
        }
        During::Purge => ensure!(args.fill > 0, "--during purge needs --fill"),
        During::Restart | During::Join => {
            ensure!(args.dev, "--during {} needs --dev", during.name());
        }
    }
    Ok(())
}

/// The cluster that the flags name, or a new one with `--dev`.
async fn target(args: &Args) -> anyhow::Result<Target> {
    if !args.dev {
        let device = args.data_dir.as_deref().and_then(Device::of);
        let config = args.connect.config(&items(&args.http))?;
        let nodes = http_nodes(&items(&args.http), &config);
        let meters = Meters { pids: items(&args.server_pids), device, nodes: nodes.clone() };
        return Ok(Target { config, nodes, meters, own: None });
    }
    let data_dir = args.data_dir.clone();
    let options = LocalOptions { data_dir, default_port: BASE_PORT, ..LocalOptions::default() };
    let mut cluster = LocalCluster::start(&options)?;
    let leader = cluster.ready(|node, _| say(format_args!("node {} ended", node.id))).await?;
    let list = |of: fn(&LocalNode) -> String| cluster.nodes().iter().map(of).collect::<Vec<_>>();
    let mut config = Config::new(list(|node| node.rpc.clone()));
    config.timeout = args.connect.timeout();
    let nodes = http_nodes(&list(|node| node.http.clone()), &config);
    let mut meters = Meters { device: Device::of(cluster.directory()), ..Meters::default() };
    // Nodes that restart or join have no CPU time or counters for the whole window.
    if !matches!(args.during, Some(During::Restart | During::Join)) {
        meters.pids = cluster.nodes().iter().map(|node| node.pid).collect();
        meters.nodes.clone_from(&nodes);
    }
    Ok(Target { config, nodes, meters, own: Some((cluster, leader)) })
}

/// The nodes at these HTTP addresses, which are asked as `config` says.
fn http_nodes(addresses: &[String], config: &Config) -> Vec<HttpNode> {
    let node = |address: &String| HttpNode {
        address: http::host_port(address).to_owned(),
        tls: config.tls.clone(),
        credential: config.credential.clone(),
    };
    addresses.iter().map(node).collect()
}

fn via(args: &Args, target: &Target) -> Via {
    match args.via {
        Protocol::Native if args.client == Caller::Once => Via::Once,
        Protocol::Native => Via::Native,
        Protocol::Http => Via::Http(target.nodes.clone()),
        Protocol::Spread => Via::Spread(target.nodes.clone()),
        Protocol::Batch => Via::Batch(target.nodes.clone()),
    }
}

/// Stores the records of `--fill`. Returns the result, and for a purge the time when the records
/// expire.
async fn filled(
    args: &Args,
    target: &Target,
    payloads: &Payloads,
) -> anyhow::Result<(Option<Filled>, Option<Instant>)> {
    if args.fill == 0 {
        return Ok((None, None));
    }
    let client = Client::new(target.config.clone())?;
    let mut due = None;
    if args.during == Some(During::Purge) {
        let probe = fill(&client, PROBE, payloads, None).await?;
        let batches = u32::try_from(args.fill.div_ceil(PROBE)).unwrap_or(u32::MAX);
        let filling = probe.saturating_mul(batches).saturating_mul(FILL_SLACK);
        // The quiet window comes first. The 3 s are for the steps around it.
        let quiet = Duration::from_secs(args.seconds.saturating_add(3));
        let now = Instant::now();
        due = now.checked_add(filling.saturating_add(quiet));
        ensure!(due.is_some(), "a backlog of {} takes too long to store", args.fill);
    }
    let before = target.meters.read().await?;
    let took = match args.steady() {
        Some(steady) => fill_orders(&client, steady, args.filled).await?,
        None => fill(&client, args.fill, payloads, due).await?,
    };
    let after = target.meters.read().await?;
    let filled = Filled::new(args.fill, took, &before, &after);
    say(format_args!("filled {} records in {took:.1?}", args.fill));
    Ok((Some(filled), due))
}

/// Runs a disturbance. Returns only if it has an end.
async fn disturbance(during: During, target: &mut Target, done: &AtomicU64) -> anyhow::Result<()> {
    match during {
        During::Snapshot => disturb::snapshots(&target.nodes, done).await,
        During::Purge => disturb::purges(&Client::new(target.config.clone())?).await,
        During::Backup => {
            disturb::backup(&target.nodes).await?;
            done.fetch_add(1, Ordering::Relaxed);
            Ok(())
        }
        During::Erase => disturb::erase(&Client::new(target.config.clone())?, done).await,
        During::Restart => {
            let (cluster, leader) =
                target.own.as_mut().context("the cluster was not started by --dev")?;
            restarts(cluster, *leader, done).await
        }
        During::Join => {
            let (cluster, leader) =
                target.own.as_mut().context("the cluster was not started by --dev")?;
            joins(cluster, *leader, done).await
        }
    }
}

/// Restarts one follower after the other. Each waits until all nodes are ready again.
async fn restarts(
    cluster: &mut LocalCluster,
    mut leader: u64,
    done: &AtomicU64,
) -> anyhow::Result<()> {
    loop {
        let followers: Vec<u64> =
            cluster.nodes().iter().map(|node| node.id).filter(|id| *id != leader).collect();
        for follower in followers {
            cluster.kill(follower)?;
            cluster.spawn(follower)?;
            leader = cluster.ready(|node, _| say(format_args!("node {} ended", node.id))).await?;
            done.fetch_add(1, Ordering::Relaxed);
            if follower == leader {
                break;
            }
        }
    }
}

/// Adds one node after the other. Each is removed when it has caught up.
async fn joins(cluster: &mut LocalCluster, leader: u64, done: &AtomicU64) -> anyhow::Result<()> {
    loop {
        let joined = cluster.join(leader)?;
        cluster.caught_up(joined, leader).await?;
        done.fetch_add(1, Ordering::Relaxed);
        cluster.leave(leader).await?;
    }
}
