//! The committed log as single commands, for the checks at the end of a run.

use std::time::Duration;

use openraft::EntryPayload;
use tenure_state_machine::{Answer, Command};

use super::Checker;

/// A committed command, with the answer of the pure state machine.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Logged<'a> {
    pub(crate) term: u64,
    pub(crate) index: u64,
    /// The moment of the run at which its leader made the entry.
    pub(crate) stamped: Duration,
    /// The cluster time of the entry.
    pub(crate) now_ms: u64,
    pub(crate) command: &'a Command,
    pub(crate) answer: &'a Answer,
}

impl Checker {
    pub(crate) fn commands(&self) -> Vec<Logged<'_>> {
        let mut all = Vec::new();
        for ((entry, answers), seen_at) in self.log.iter().zip(&self.answers).zip(&self.seen_at) {
            let EntryPayload::Normal(normal) = &entry.payload else { continue };
            let (term, index) = (entry.log_id.committed_leader_id().term, entry.log_id.index);
            // A term can begin and end between two checks.
            let times = self.leader_times.get(&term).map_or(&[][..], Vec::as_slice);
            let time = times.iter().rfind(|time| time.ms < normal.stamp_ms).or(times.first());
            let stamped = time.map_or(*seen_at, |time| {
                Duration::from_secs_f64(time.elapsed_ms(normal.stamp_ms).max(0.0) / 1000.0)
            });
            for (command, answer) in normal.commands.iter().zip(&answers.answers) {
                all.push(Logged { term, index, stamped, now_ms: answers.now_ms, command, answer });
            }
        }
        all
    }
}
