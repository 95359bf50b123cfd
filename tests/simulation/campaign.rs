//! Runs many seeds: each in its own process, several at a time.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Mutex;
use std::time::Duration;

use serde_json::Value;

use crate::Variant;
use crate::entropy::uptime;

/// Time between two progress lines.
const PROGRESS: Duration = Duration::from_secs(10);
/// Minimum counts for each 100 seeds, summed over all runs. Below them the campaign has tested too
/// little. A run with distant regions counts as a fifth: it is slower, and has faults of its own.
const FLOORS: [(&str, u64); 39] = [
    ("abandons", 120),
    ("actions of the client", 500),
    ("blackout", 5),
    ("bounds", 100),
    ("broken connections", 20),
    ("completions", 500),
    ("disk put back", 3),
    ("expiries", 1000),
    ("extensions", 1000),
    ("fail-overs", 150),
    ("failing disk", 50),
    ("foreign disk", 10),
    ("foreign disk refused", 5),
    ("full disk", 10),
    ("grants", 3000),
    ("its replays", 500),
    ("join", 50),
    ("kill", 40),
    ("late completions refused", 300),
    ("local replays", 100),
    ("newer build", 20),
    ("one-way partition", 50),
    ("partition", 50),
    ("power cut", 100),
    ("promotion", 20),
    ("removal", 5),
    ("replays", 2000),
    ("reads", 6000),
    ("releases", 1000),
    ("slow disk", 40),
    ("slow link", 40),
    ("snapshots installed", 20),
    ("steals", 500),
    ("stop", 15),
    ("suspension", 40),
    ("transfer", 20),
    ("version raised", 2),
    ("wiped and refused", 1),
    ("wiped disk", 3),
];

/// Minimum counts for each 100 runs with distant regions.
const DISTANT_FLOORS: [(&str, u64); 4] = [
    ("early answers", 1500),
    ("early commits", 1000),
    ("faults after an early commit", 10),
    ("stalled connections", 40),
];

/// Which seeds to run.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Extent {
    /// This number of seeds.
    Seeds(u64),
    /// As many seeds as fit into this time.
    Time(Duration),
}

/// The results so far.
#[derive(Default)]
struct Sum {
    next: u64,
    done: u64,
    /// The commands that repeat the wrong runs.
    failed: Vec<String>,
    seen: BTreeMap<String, u64>,
    printed: Option<Duration>,
}

/// Runs seeds from `first` on, `jobs` at a time. Returns the exit code: 0 if all runs were correct,
/// 1 if one was not, 2 if they have tested too little.
pub(crate) fn run(
    first: u64,
    extent: Extent,
    jobs: usize,
    fail_fast: bool,
    variant: Variant,
) -> u8 {
    let started = uptime();
    let sum = Mutex::new(Sum::default());
    let goes_on = |next: u64| match extent {
        Extent::Seeds(seeds) => next < seeds,
        Extent::Time(time) => uptime() - started < time,
    };
    let work = || {
        loop {
            let seed = {
                let mut sum = sum.lock().unwrap();
                if !goes_on(sum.next) || fail_fast && !sum.failed.is_empty() {
                    return;
                }
                sum.next += 1;
                first.wrapping_add(sum.next - 1)
            };
            let result = run_seed(seed, variant);
            sum.lock().unwrap().add(seed, variant, result, started);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(work);
        }
    });
    sum.into_inner().unwrap().verdict(started, variant)
}

/// Runs one seed in its own process. Returns its report, or how the process ended without one.
fn run_seed(seed: u64, variant: Variant) -> Result<Value, String> {
    let me = std::env::current_exe().expect("this process has a file");
    let output = Command::new(me).args(variant.args(seed)).output();
    let output = output.map_err(|error| format!("cannot run: {error}"))?;
    serde_json::from_slice(&output.stdout).map_err(|_| {
        let stderr = String::from_utf8_lossy(&output.stderr);
        format!("no report: {}: {}", output.status, stderr.trim())
    })
}

impl Sum {
    fn add(
        &mut self,
        seed: u64,
        variant: Variant,
        result: Result<Value, String>,
        started: Duration,
    ) {
        self.done += 1;
        let wrong: Vec<String> = match &result {
            Ok(report) => {
                for part in ["seen", "faults"] {
                    for (what, times) in report[part].as_object().into_iter().flatten() {
                        let sum = self.seen.entry(what.clone()).or_default();
                        *sum += times.as_u64().unwrap_or(0);
                    }
                }
                let wrong = report["wrong"].as_array().into_iter().flatten();
                wrong.map(|wrong| wrong.as_str().unwrap_or_default().to_owned()).collect()
            }
            Err(error) => vec![error.clone()],
        };
        if !wrong.is_empty() {
            eprintln!("\nseed {seed} is wrong:");
            for wrong in wrong.iter().take(3) {
                eprintln!("  {}", wrong.chars().take(600).collect::<String>());
            }
            let again = format!("tests/simulate {} --trace", variant.args(seed).join(" "));
            eprintln!("  again: {again}");
            self.failed.push(again);
        }
        if self.printed.is_none_or(|printed| uptime() - printed >= PROGRESS) {
            self.printed = Some(uptime());
            self.print_progress(started);
        }
    }

    fn print_progress(&self, started: Duration) {
        let per_minute = self.done as f64 * 60.0 / (uptime() - started).as_secs_f64();
        eprintln!("{} seeds, {per_minute:.0} a minute, {} wrong", self.done, self.failed.len());
    }

    fn verdict(self, started: Duration, variant: Variant) -> u8 {
        self.print_progress(started);
        println!("{}", serde_json::to_string(&self.seen).expect("counts are JSON"));
        for again in &self.failed {
            println!("wrong: {again}");
        }
        // Each such run fails by itself if it has tested too little.
        let Variant { gray, script, quorum_loss, failover, founders, .. } = variant;
        if gray || script.is_some() || quorum_loss || failover || founders {
            return u8::from(!self.failed.is_empty());
        }
        let distant = self.seen.get("runs with distant regions").copied().unwrap_or(0);
        let runs = self.done - distant + distant / 5;
        let floors: &[_] = match variant {
            Variant { actions: true, .. } => &crate::gray::actions::FLOORS,
            Variant { liveness: true, .. } => &crate::gray::liveness::FLOORS,
            Variant { locks: true, .. } => &crate::gray::locks::FLOORS,
            Variant { outages: true, .. } => &crate::gray::outages::FLOORS,
            _ => &FLOORS,
        };
        let short: Vec<String> = floors
            .iter()
            .map(|(what, floor)| (what, floor * runs / 100))
            .chain(DISTANT_FLOORS.iter().map(|(what, floor)| (what, floor * distant / 100)))
            .filter(|(what, floor)| self.seen.get(**what).unwrap_or(&0) < floor)
            .map(|(what, floor)| format!("{what}: {:?} of {floor}", self.seen.get(*what)))
            .collect();
        for short in &short {
            println!("not tested: {short}");
        }
        match (self.failed.is_empty(), short.is_empty()) {
            (false, _) => 1,
            (true, false) => 2,
            (true, true) => 0,
        }
    }
}
