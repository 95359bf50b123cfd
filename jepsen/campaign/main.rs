//! `jepsen/run`: runs a cluster of real processes with load and faults, checks the history, and
//! prints a verdict.
//!
//! `docs/internals/fault-testing.md` describes the faults, and `jepsen/README.md` the verdicts.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stderr,
    clippy::print_stdout,
    reason = "a harness that fails says so by a panic, and what it did by lines"
)]

mod aimed;
mod bad_disks;
mod disks;
mod fleet;
mod gray;
mod groups;
mod host;
mod installed;
mod isolation;
mod links;
mod members;
mod nemesis;
mod pictures;
mod resets;
mod schedule;
mod soak;
mod switch;
mod verdict;
mod victims;

use std::fs::File;
use std::io::{self, BufReader};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser;
use tenure_checkers::floors;
use tenure_checkers::hang_ups;
use tenure_checkers::history::{self, History};

use fleet::{Fleet, Needs, READY_WITHIN, until};
use isolation::Isolation;
use nemesis::Nemesis;
use tenure_jepsen::gray::GrayFault;
use tenure_jepsen::workload::{Load, Spread, Workload};
use verdict::{Report, Verdict};

/// The number of requests that the cluster must answer after all faults have healed.
const ANSWERS_AFTER_FAULTS: u64 = 50;

/// Runs a cluster of real processes with load and faults, and prints a verdict.
#[derive(Debug, Clone, Parser)]
#[command(name = "tenure-jepsen")]
struct Arguments {
    /// The workload
    #[arg(long, value_enum, default_value = "lease")]
    workload: Workload,
    /// Kinds of faults, comma separated; `--nemesis=` for none
    #[arg(long, value_enum, value_delimiter = ',', default_values = ["partition", "kill", "pause"])]
    nemesis: Vec<Nemesis>,
    /// Length of the phase with faults
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// Seed of the load and of the faults; random by default, and printed
    #[arg(long)]
    seed: Option<u64>,
    /// Number of nodes at the start
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=5))]
    nodes: u8,
    /// Number of threads that send requests
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=100))]
    workers: u64,
    /// Secure the cluster: TLS on all connections, and a credential in each request
    #[arg(long)]
    secure: bool,
    /// Three regions that are 80 to 150 ms apart; each worker sends to the node of its own
    #[arg(long)]
    wan: bool,
    /// Directory for the results
    #[arg(long, default_value = "jepsen/store/last")]
    store: PathBuf,
    /// Check a stored history again, without a run
    #[arg(long, value_name = "HISTORY")]
    check: Option<PathBuf>,
    /// One run after the other for MINUTES minutes: workloads and faults in turn, `--seconds` each
    #[arg(long, value_name = "MINUTES", conflicts_with_all = ["workload", "nemesis", "check"])]
    soak: Option<u64>,
    /// The four runs that a release must pass
    #[arg(long, conflicts_with_all = ["workload", "nemesis", "check", "soak"])]
    ci: bool,
    /// Give one member of three this fault, and judge the service while it lasts
    #[arg(long, value_enum, value_name = "FAULT", conflicts_with_all =
        ["workload", "nemesis", "seconds", "nodes", "workers", "secure", "wan", "check", "soak", "ci"])]
    gray: Option<GrayFault>,
    /// The member that has the gray fault
    #[arg(long, value_enum, default_value = "leader", requires = "gray")]
    victim: gray::Victim,
    /// Level of isolation; by default the best one that this machine supports
    #[arg(long, value_enum)]
    isolation: Option<Isolation>,
    /// The level that this process already runs on
    #[arg(long, value_enum, hide = true)]
    on: Option<Isolation>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let done = match (&arguments.check, arguments.on) {
        (Some(file), _) => check(file),
        _ if arguments.ci => soak::ci(&arguments, seed(&arguments)),
        _ if let Some(minutes) = arguments.soak => {
            soak::soak(&arguments, minutes, seed(&arguments))
        }
        (None, Some(isolation)) => run(&arguments, isolation),
        (None, None) => enter(&arguments),
    };
    match done {
        Ok(code) => code,
        Err(error) => {
            eprintln!("the harness failed, so there is no verdict: {error}");
            ExitCode::from(Verdict::Unknown.exit_code())
        }
    }
}

fn seed(arguments: &Arguments) -> u64 {
    arguments.seed.unwrap_or_else(|| u64::from(rand::random::<u32>()))
}

/// Enters an isolation level, and runs there.
fn enter(arguments: &Arguments) -> io::Result<ExitCode> {
    let isolation = arguments.isolation.unwrap_or_else(Isolation::best);
    eprintln!("isolation: {}", isolation.name());
    let Some(status) = isolation.enter()? else { return run(arguments, isolation) };
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    Ok(ExitCode::from(code.unwrap_or(Verdict::Unknown.exit_code())))
}

/// Checks a stored history.
fn check(file: &PathBuf) -> io::Result<ExitCode> {
    let events = history::read(BufReader::new(File::open(file)?))?;
    let judgement = tenure_checkers::judge(&events);
    let mut report = Report::new(serde_json::json!({ "history": file }));
    report.seen = floors::seen(&events);
    report.judge(judgement);
    println!("{}", report.json());
    Ok(ExitCode::from(report.verdict().exit_code()))
}

fn run(arguments: &Arguments, isolation: Isolation) -> io::Result<ExitCode> {
    let seed = seed(arguments);
    if let Some(fault) = arguments.gray {
        let verdict = gray::run(fault, arguments.victim, isolation, &arguments.store, seed)?;
        return Ok(ExitCode::from(verdict.exit_code()));
    }
    let has = |nemesis| arguments.nemesis.contains(&nemesis);
    let churns = has(Nemesis::Membership) || arguments.workload == Workload::Membership;
    let fails = has(Nemesis::SyncError) || has(Nemesis::WriteError) || has(Nemesis::Damage);
    let needs = Needs {
        disks: arguments.nemesis.iter().any(|nemesis| nemesis.hurts_disks()),
        preloaded: arguments.nemesis.iter().any(|nemesis| nemesis.is_preloaded()),
        // Without snapshots the state database is seldom synced.
        snapshots: has(Nemesis::Snapshot) || churns || fails,
        switch: arguments.wan
            || arguments.nemesis.iter().any(|nemesis| nemesis.disturbance().is_some()),
        seed,
        wan: arguments.wan,
        regions: arguments.wan || arguments.workload == Workload::Regions,
        spare: if churns { 1 } else { 0 },
        secure: arguments.secure,
    };
    std::fs::create_dir_all(&arguments.store)?;
    let store = arguments.store.canonicalize()?;
    let names: Vec<String> = arguments.nemesis.iter().map(|nemesis| nemesis.name()).collect();
    eprintln!(
        "workload {}, nemesis {}, {} nodes, {} s, seed {seed}",
        arguments.workload.name(),
        names.join(","),
        arguments.nodes,
        arguments.seconds
    );
    let mut fleet = Fleet::start(isolation, &store, usize::from(arguments.nodes), needs)?;
    if !fleet.becomes_ready() {
        return Err(io::Error::other(format!(
            "the cluster was not ready in time: see {}",
            store.display()
        )));
    }
    fleet.prefer_regions()?;

    let history = Arc::new(History::default());
    let (workload, endpoints) = (arguments.workload, Arc::clone(&fleet.endpoints));
    let spread = if arguments.wan { Spread::OwnNode } else { Spread::AllNodes };
    let load =
        Load::start(workload, spread, Arc::clone(&history), endpoints, arguments.workers, seed);
    let length = Duration::from_secs(arguments.seconds);
    let mut faults = schedule::run(&mut fleet, &history, &arguments.nemesis, seed, length);

    // The load continues after the last fault.
    let mut report = Report::new(serde_json::json!({
        "workload": workload.name(), "nemesis": names, "seed": seed, "seconds": arguments.seconds,
        "nodes": arguments.nodes, "workers": arguments.workers, "isolation": isolation.name(),
        "secure": arguments.secure, "wan": arguments.wan,
    }));
    let from = load.acknowledged();
    let goes_on =
        until(READY_WITHIN, || (load.acknowledged() >= from + ANSWERS_AFTER_FAULTS).then_some(()));
    let goes_on = goes_on.is_some() && fleet.becomes_ready();
    if !goes_on {
        report.found("the cluster did not recover after its faults were healed");
    }
    // The last reads need a cluster that works.
    let left = load.finish(goes_on);
    left.violations.iter().for_each(|text| report.found(text));
    if left.panicked_workers > 0 {
        report.troubles.push(format!("{} workers panicked", left.panicked_workers));
    }
    match fleet.differing_states() {
        Some(differ) if differ.is_empty() => {}
        Some(differ) => report.found(&format!("states differ at the same index: {differ:?}")),
        None if !goes_on => {}
        None => report.troubles.push("the nodes never reached the same index".to_owned()),
    }
    fleet.defects(needs.disks).iter().for_each(|text| report.found(text));
    faults.ended.extend(fleet.restart_ended()?);
    faults.ended.iter().for_each(|text| report.found(text));
    fleet.wrong.iter().for_each(|text| report.found(text));
    report.troubles.append(&mut faults.troubles);

    let events = history.events();
    if workload == Workload::HangUps && !arguments.nemesis.iter().any(|one| one.hides_hang_ups()) {
        hang_ups::never_granted(&events).iter().for_each(|text| report.found(text));
    }
    let mut seen = floors::seen(&events);
    seen.count("effects", left.effects);
    seen.count("effects fenced", left.effects_fenced);
    if arguments.wan {
        seen.count("early answers", fleet.early_answers());
    }
    // A disturbance of links that affected no packet was no test.
    for nemesis in &arguments.nemesis {
        let met = nemesis.disturbance().and_then(|what| fleet.links.affected_packets(what));
        let name = nemesis.name();
        let is_there = |entry: &schedule::Entry| entry.fault == name && entry.is_installed();
        let Some(met) = met.filter(|_| faults.entries.iter().any(is_there)) else { continue };
        seen.count("packets disturbed", met);
        if met == 0 {
            report.troubles.push(format!("{name}: no packet was affected"));
        }
    }
    report.seen = seen;
    report.floors(workload.floors(), &arguments.nemesis, &faults.entries);
    report.judge(tenure_checkers::judge(&events));
    drop(fleet);
    verdict::write_files(&store, &report, &events, &faults.entries)?;
    println!("{}", report.summary());
    println!("{}", store.display());
    Ok(ExitCode::from(report.verdict().exit_code()))
}
