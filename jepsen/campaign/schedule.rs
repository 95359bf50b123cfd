//! Installs and heals the faults of a [`Schedule`], and logs them. Sometimes two are active together.

use std::time::Duration;

use rand::rngs::StdRng;
use serde_json::{Value, json};
use tenure_checkers::history::History;
use tenure_checkers::schedule::Schedule;
use tokio::time::Instant;

use crate::fleet::Fleet;
use crate::installed::{Heal, Installation};
use crate::nemesis::{Nemesis, may_overlap};

/// How long a fault lasts, in milliseconds. Some faults are shorter than an election, most are
/// longer.
const HOLD_MS: std::ops::Range<u64> = 700..5500;
/// The pause between faults, in milliseconds.
const QUIET_MS: std::ops::Range<u64> = 300..2500;

/// A line of `nemesis.log`.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    /// The fault's kind.
    pub(crate) fault: String,
    /// `installed`, `skipped`, `incomplete`, or `indeterminate` if it may be active or not.
    pub(crate) outcome: &'static str,
    /// The details of the fault, or the reason why it was not installed.
    pub(crate) what: String,
    /// The fault's start, in nanoseconds since the start of the run.
    pub(crate) from: u64,
    /// The fault's end, in nanoseconds since the start of the run.
    pub(crate) until: Option<u64>,
}

impl Entry {
    pub(crate) fn is_installed(&self) -> bool {
        self.outcome == "installed"
    }

    pub(crate) fn json(&self) -> Value {
        json!({ "fault": self.fault, "outcome": self.outcome, "what": self.what,
            "from": self.from, "until": self.until })
    }
}

/// All faults of a run, and the problems with them.
#[derive(Debug, Default)]
pub(crate) struct Log {
    pub(crate) entries: Vec<Entry>,
    /// Nodes that ended by themselves although no fault explains it.
    pub(crate) ended: Vec<String>,
    /// Faults that the harness could not install or heal. Such a run is not valid.
    pub(crate) troubles: Vec<String>,
}

/// An active fault.
struct Active {
    entry: usize,
    heal: Heal,
}

/// Installs and heals faults until `length` has passed.
pub(crate) fn run(
    fleet: &mut Fleet,
    history: &History,
    nemeses: &[Nemesis],
    seed: u64,
    length: Duration,
) -> Log {
    let mut log = Log::default();
    let mut schedule = Schedule::new(seed, nemeses, HOLD_MS, QUIET_MS);
    let started = Instant::now();
    while started.elapsed() < length {
        std::thread::sleep(schedule.quiet().min(length.saturating_sub(started.elapsed())));
        look(fleet, &mut log);
        if started.elapsed() >= length {
            break;
        }
        let Some(first) = schedule.draw() else { continue };
        let second = schedule.draw_overlap(|second| may_overlap(first, second));
        let mut active = Vec::new();
        for nemesis in [Some(first), second].into_iter().flatten() {
            active.extend(install(nemesis, fleet, history, &mut schedule.rng, &mut log));
        }
        if !active.is_empty() {
            std::thread::sleep(schedule.hold().min(length));
        }
        look(fleet, &mut log);
        while let Some(Active { entry, heal }) = active.pop() {
            if let Err(error) = heal.heal(fleet) {
                log.troubles.push(format!("not healed: {}: {error}", log.entries[entry].fault));
            }
            log.entries[entry].until = Some(history.now());
        }
    }
    log
}

fn look(fleet: &mut Fleet, log: &mut Log) {
    match fleet.restart_ended() {
        Ok(ended) => log.ended.extend(ended),
        Err(error) => log.troubles.push(format!("cannot restart a node: {error}")),
    }
}

fn install(
    nemesis: Nemesis,
    fleet: &mut Fleet,
    history: &History,
    rng: &mut StdRng,
    log: &mut Log,
) -> Option<Active> {
    let fault = nemesis.name();
    let from = history.now();
    let (outcome, what, heal) = match nemesis.install(fleet, rng) {
        Ok(Installation::Installed(what, heal)) => ("installed", what, Some(heal)),
        Ok(Installation::Skipped(why)) => ("skipped", why, None),
        Ok(Installation::Incomplete(why)) => ("incomplete", why, None),
        Err(error) => {
            log.troubles.push(format!("{fault}: {error}"));
            ("indeterminate", error.to_string(), None)
        }
    };
    eprintln!("{:8.3} s  {fault} {outcome}: {what}", from as f64 / 1e9);
    let until = heal.is_none().then(|| history.now());
    log.entries.push(Entry { fault, outcome, what, from, until });
    heal.map(|heal| Active { entry: log.entries.len() - 1, heal })
}
