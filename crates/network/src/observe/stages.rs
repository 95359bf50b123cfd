//! Where the time of a request went.

use std::sync::OnceLock;
use std::time::Duration;

use tenure_storage::EntryTimes;
use tokio::time::Instant;

/// The moments that a request notes itself. Those of its log entry are looked up afterwards.
#[derive(Debug, Clone)]
pub(crate) struct Stopwatch {
    pub(crate) arrived: Instant,
    admitted: Instant,
    /// When the request began to wait for a record, and the latest end of that wait.
    wait: OnceLock<(Instant, Instant)>,
}

/// How a request was decided.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Way {
    /// By a log entry that this node has proposed.
    Entry(EntryTimes),
    /// In one stage with this name.
    Stage(&'static str),
}

/// A part of the time of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stage {
    /// The stage's name. `fsync` and `commit` overlap; all other stages follow each other.
    pub name: &'static str,
    /// The stage's beginning, from the arrival of the request.
    pub offset: Duration,
    /// The stage's length.
    pub length: Duration,
}

impl Stopwatch {
    /// For a request whose admission ends now.
    pub(crate) fn since(arrived: Instant) -> Self {
        Self { arrived, admitted: Instant::now(), wait: OnceLock::new() }
    }

    /// Notes that the request waits for a record from now on, if it has a wait.
    pub(crate) fn waits_until(&self, until: Option<Instant>) {
        if let Some(until) = until {
            self.wait.get_or_init(|| (Instant::now(), until));
        }
    }

    /// The latency without the wait for a record. Needs `way` only for a request that has waited.
    pub(crate) fn latency(&self, end: Instant, way: impl FnOnce() -> Way) -> Duration {
        let waited = self.waited(end, way).map_or(Duration::ZERO, |(from, to)| to - from);
        (end - self.arrived).saturating_sub(waited)
    }

    fn waited(&self, end: Instant, way: impl FnOnce() -> Way) -> Option<(Instant, Instant)> {
        let (from, until) = *self.wait.get()?;
        let proposed = if let Way::Entry(times) = way() { times.proposed } else { None };
        Some((from, proposed.unwrap_or(end).min(until).max(from)))
    }

    pub(crate) fn stages(&self, end: Instant, way: Way) -> Vec<Stage> {
        let mut stages = Vec::new();
        // A stage whose end is not known is left out. The next one begins in its place.
        let mut stage = |name, from: Instant, to: Option<Instant>| {
            let Some(to) = to.map(|to| to.min(end).max(from)) else { return from };
            stages.push(Stage { name, offset: from - self.arrived, length: to - from });
            to
        };
        let mut at = stage("admit", self.arrived, Some(self.admitted));
        if let Some((from, to)) = self.waited(end, || way) {
            at = stage("before_wait", at, Some(from));
            at = stage("wait", at, Some(to));
        }
        match way {
            Way::Entry(times) => {
                at = stage("queue", at, times.proposed);
                at = stage("propose", at, times.appended);
                at = stage("fsync", at, times.synced).max(stage("commit", at, times.committed));
                stage("apply", at, Some(end))
            }
            Way::Stage(name) => stage(name, at, Some(end)),
        };
        stages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_is_no_latency_and_apply_begins_after_fsync_and_commit() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let watch = Stopwatch { arrived: start, admitted: at(1), wait: (at(2), at(900)).into() };
        let [proposed, appended, synced, committed] = [500, 501, 540, 505].map(|ms| Some(at(ms)));
        let way = Way::Entry(EntryTimes { proposed, appended, synced, committed });
        let stages = watch.stages(at(543), way).into_iter();
        let stages: Vec<_> =
            stages.map(|it| format!("{} {}", it.name, it.length.as_millis())).collect();
        assert_eq!(
            stages.join(", "),
            "admit 1, before_wait 1, wait 498, queue 0, propose 1, fsync 39, commit 4, apply 3"
        );
        assert_eq!(watch.latency(at(543), || way).as_millis(), 45);
        assert_eq!(watch.latency(at(3900), || Way::Stage("undecided")).as_millis(), 3002);
    }
}
