//! Simulates a whole cluster with faults, in simulated time.
//!
//! Raft, proposer, reads, waiters, purger, trimmer and forwarding are the real code. Disks, clocks
//! and links are simulated. One process runs one seed, in one thread. The same seed always gives
//! the same run, event for event.
//!
//!     tests/simulate --seeds 1000           # or --minutes 3
//!     tests/simulate --seed 42 --trace      # repeats one run, and prints each event
//!     tests/simulate --gray                 # judges the service during a fault: see `gray`
//!     tests/simulate --liveness             # demands service under sequences of faults: see `gray::liveness`
//!     tests/simulate --actions              # performs what the cluster approves: see `gray::actions`
//!     tests/simulate --quorum-loss          # times the return of service: see `gray::quorum_loss`
//!     tests/simulate --failover             # times failovers, and counts needless ones: see `gray::failover`
//!     tests/simulate --outages              # keeps a lease while nothing commits: see `gray::outages`
//!     tests/simulate --founders             # starts a second cluster with the same ID: see `gray::founders`
//!     tests/simulate --locks                # checks locks and semaphores: see `gray::locks`
//!
//! # How it works
//!
//! - *Hosts, links and time* come from turmoil. Each node has its own runtime, whose clock moves
//!   only when the simulator moves it. A crash drops the runtime with everything in it.
//! - *Disks* are storage's simulated disks. Each operation takes a random time. A power cut keeps
//!   what was synced, and sometimes a part of the rest.
//! - *Clocks* of nodes run up to 9 % too fast or too slow, each at its own rate. They stand still
//!   while their machine is suspended. Their wall clocks are hours apart at bootstrap.
//! - *Idle ticks* are on in half of the seeds. Cluster time then stops in an outage.
//! - *The silence timeout* has the server's default in half of the seeds of `--gray`, `--liveness` and
//!   `--failover`. Otherwise it is off in `lan`.
//! - *Randomness* is one stream: see `entropy`.
//! - *Clients* send single commands over frames to any node, and record a history: see `clients`.
//! - *Regions* are distant in one run of three, or with `--regions` in all: see `wan`. Such a run also
//!   has uneven disks, clients with a region, and faults of its own.
//! - *Faults* begin and end on a schedule that is drawn from the seed: see `nemesis`.
//!
//! # What is checked
//!
//! After each step, all nodes are compared with each other and with the pure state machine. The
//! invariants are listed at the head of `invariants`.
//!
//! At the end, all faults are healed. Within a time limit, all nodes must reach the same log index,
//! and every key must be readable. Then the checkers of `tenure-checkers` judge the clients'
//! history.
//!
//! One run in 32 has a minute without load after the faults. In this minute no connection
//! between nodes may end. The first write after it must be answered at once, and must not end one
//! either.
//!
//! A run fails if a node ends by itself or any task panics. A campaign with too few faults, steals,
//! replays or fail-overs reports that it has tested too little.
//!
//! Every run inherits the environment, so `TENURE_SEEDED_BUG` works here.
//!
//! # Caveats
//!
//! - RocksDB and HTTP are not simulated.
//! - Links lose whole connections only. Data on a link that is cut waits, because TCP would send it
//!   again.
//! - A node cannot be paused while time passes for the others. So the clocks of a suspended machine
//!   stand still and no message passes, but its timers go on. Clients that were paused are imitated:
//!   they send commands with old tokens.

mod campaign;
mod clients;
mod clock;
mod entropy;
mod gray;
mod holders;
mod invariants;
mod links;
mod machine;
mod nemesis;
mod run;
mod trace;
mod wan;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clap::{Parser, ValueEnum};

use crate::campaign::Extent;

/// The C library's allocator took a seventh of each run.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A run that takes longer than this in real time is stopped, because it hangs.
const HANGS: Duration = Duration::from_secs(120);

/// Runs a whole cluster in simulated time, under faults, one process a seed.
#[derive(Debug, Parser)]
struct Args {
    /// Runs this one seed, in this process.
    #[arg(long, conflicts_with_all = ["seeds", "minutes", "from", "jobs", "fail_fast"])]
    seed: Option<u64>,
    /// Prints each event to stderr.
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Prints the nodes' own log to stderr, by a filter such as `debug` or `openraft=info`.
    #[arg(long, requires = "seed", value_name = "FILTER")]
    log: Option<String>,
    /// Writes the clients' history to this file, as JSON lines.
    #[arg(long, requires = "seed", value_name = "FILE")]
    history: Option<PathBuf>,
    #[command(flatten)]
    variant: Variant,
    /// Number of seeds to run.
    #[arg(long, default_value_t = 100, conflicts_with = "minutes")]
    seeds: u64,
    /// Runs as many seeds as fit into this time.
    #[arg(long)]
    minutes: Option<f64>,
    /// The first seed [default: random].
    #[arg(long)]
    from: Option<u64>,
    /// Number of processes at the same time [default: one for each processor].
    #[arg(long)]
    jobs: Option<usize>,
    /// Begins no further seed after a wrong one.
    #[arg(long)]
    fail_fast: bool,
}

// What decides a run, besides its seed.
#[derive(Debug, Clone, Copy, clap::Args)]
struct Variant {
    /// Gives every run distant regions, instead of one run in three.
    #[arg(long)]
    regions: bool,
    /// Gives one member a gray fault, and judges the service while it lasts.
    #[arg(long, conflicts_with = "defect", group = "service")]
    gray: bool,
    /// Draws sequences of faults beside a load, and demands recovery and goodput.
    #[arg(long, alias = "pairs", conflicts_with_all = ["defect", "regions"], group = "service")]
    liveness: bool,
    /// Plays these faults and this load instead of drawing them.
    #[arg(long, requires = "liveness")]
    script: Option<gray::liveness::Script>,
    /// Draws faults, performs the stops and changes that the cluster approves, and demands service.
    #[arg(long, conflicts_with_all = ["defect", "regions"], group = "service")]
    actions: bool,
    /// Takes the majority from the leader, and demands a commit within a bound.
    #[arg(long, conflicts_with_all = ["defect", "regions"], group = "service")]
    quorum_loss: bool,
    /// Kills the leader, or only seems to, and demands service within a bound.
    #[arg(long, conflicts_with_all = ["defect", "regions"], group = "service")]
    failover: bool,
    /// Plays this scenario with every seed, instead of each in turn.
    #[arg(long, requires = "failover")]
    scenario: Option<gray::failover::Scenario>,
    /// Stops all commits for a while, and demands that only a dead holder loses its lease.
    #[arg(long, conflicts_with_all = ["regions", "service", "locks", "founders"])]
    outages: bool,
    /// Runs locks and semaphores, with cancellations, late copies of requests and frozen holders.
    #[arg(long, conflicts_with_all = ["defect", "regions", "service"])]
    locks: bool,
    /// Starts a second founder, which must grant nothing and must be reported.
    #[arg(long, conflicts_with_all = ["defect", "regions", "service", "locks"])]
    founders: bool,
    /// Multiplies the time limits for service. Lost packets and split votes make some runs miss them.
    #[arg(long, default_value_t = 1, requires = "service", value_parser = clap::value_parser!(u32).range(1..=3))]
    slack: u32,
    /// Adds a defect to the simulated machines. The checks must find it.
    #[arg(long)]
    defect: Option<Defect>,
}

impl Variant {
    /// The arguments that repeat a run.
    fn args(self, seed: u64) -> Vec<String> {
        let defect = self.defect.and_then(|defect| defect.to_possible_value());
        let mut args = vec!["--seed".to_owned(), seed.to_string()];
        args.extend(self.regions.then(|| "--regions".to_owned()));
        args.extend(self.gray.then(|| "--gray".to_owned()));
        args.extend(self.liveness.then(|| "--liveness".to_owned()));
        let script = self.script.and_then(|script| script.to_possible_value());
        args.extend(script.map(|script| format!("--script={}", script.get_name())));
        args.extend(self.actions.then(|| "--actions".to_owned()));
        args.extend(self.quorum_loss.then(|| "--quorum-loss".to_owned()));
        args.extend(self.failover.then(|| "--failover".to_owned()));
        let scenario = self.scenario.and_then(|scenario| scenario.to_possible_value());
        args.extend(scenario.map(|scenario| format!("--scenario={}", scenario.get_name())));
        args.extend(self.outages.then(|| "--outages".to_owned()));
        args.extend(self.locks.then(|| "--locks".to_owned()));
        args.extend(self.founders.then(|| "--founders".to_owned()));
        args.extend((self.slack > 1).then(|| format!("--slack={}", self.slack)));
        args.extend(defect.map(|defect| format!("--defect={}", defect.get_name())));
        args
    }
}

/// A defect of the simulated machines, to test that the checks find it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Defect {
    /// Disks report syncs that they have not done.
    LyingDisks,
    /// One clock runs 50 % too fast, far more than any real clock.
    WildClock,
    /// With `--outages`: cluster time runs on while nothing can commit.
    TimeRunsOn,
}

fn main() -> ExitCode {
    let args = Args::parse();
    let Some(seed) = args.seed else {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let extent = match args.minutes {
            Some(minutes) => Extent::Time(Duration::from_secs_f64(60.0 * minutes)),
            None => Extent::Seeds(args.seeds),
        };
        let first = args.from.unwrap_or_else(entropy::unknown);
        let jobs = args.jobs.unwrap_or(processors).max(1);
        return campaign::run(first, extent, jobs, args.fail_fast, args.variant).into();
    };
    std::thread::spawn(|| {
        std::thread::sleep(HANGS);
        eprintln!("it hangs");
        std::process::exit(3);
    });
    if let Some(filter) = args.log {
        let log = tracing_subscriber::fmt().with_env_filter(filter).without_time();
        log.with_writer(std::io::stderr).init();
    }
    std::panic::set_hook(Box::new(|panic| run::PANICS.lock().push(panic.to_string())));
    entropy::begin(seed);
    // In blocks, because some variants need twelve seeds in a row for all their cases.
    machine::HAS_IDLE_TICKS.store(seed / 12 % 2 == 1, Ordering::Relaxed);
    // The parity of the bits does not repeat with the cases of any variant.
    let Variant { gray, liveness, failover, .. } = args.variant;
    let suspects_silence = (gray || liveness || failover) && seed.count_ones() % 2 == 1;
    machine::SUSPECTS_SILENCE.store(suspects_silence, Ordering::Relaxed);
    // Random state that this thread already has does not depend on the seed: run in a new thread.
    let run = match args.variant {
        Variant { gray: true, .. } => gray::run,
        Variant { liveness: true, .. } => gray::liveness::run,
        Variant { actions: true, .. } => gray::actions::run,
        Variant { quorum_loss: true, .. } => gray::quorum_loss::run,
        Variant { failover: true, .. } => gray::failover::run,
        Variant { outages: true, .. } => gray::outages::run,
        Variant { locks: true, .. } => gray::locks::run,
        Variant { founders: true, .. } => gray::founders::run,
        _ => run::run,
    };
    let run = std::thread::spawn(move || run(seed, args.variant, args.trace)).join();
    let report = run.expect("the simulation itself does not panic");
    if let Some(path) = args.history {
        let file = std::fs::File::create(path).expect("the history can be written");
        tenure_checkers::history::write(&report.events, std::io::BufWriter::new(file))
            .expect("the history can be written");
    }
    println!("{}", report.json());
    ExitCode::from(u8::from(!report.wrong.is_empty()))
}
