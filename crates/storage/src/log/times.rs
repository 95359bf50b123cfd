//! When the last entries passed each stage on this node. Traces and the log of slow requests read
//! it. The cost is per entry, so a request that is neither pays nothing.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Most entries that are remembered. A request looks for its entry right after that is applied.
const KEPT: usize = 256;

/// The moments of one entry. None for a stage that it has not passed on this node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EntryTimes {
    /// This node gave it to Raft.
    pub proposed: Option<Instant>,
    /// Raft gave it to the log.
    pub appended: Option<Instant>,
    /// The entry was durable on this node.
    pub synced: Option<Instant>,
    /// This node knew that it was durable on a majority.
    pub committed: Option<Instant>,
}

/// The moments of the last entries, by rising index.
#[derive(Debug, Default)]
pub struct LogTimes(Mutex<VecDeque<(u64, EntryTimes)>>);

impl LogTimes {
    /// The moments of an entry. None if it is too old.
    #[must_use]
    pub fn of(&self, index: u64) -> Option<EntryTimes> {
        self.0.lock().iter().rfind(|(known, _)| *known == index).map(|(_, times)| *times)
    }

    /// Notes when an entry was proposed. The proposer learns its index only with its answers.
    pub fn proposed(&self, index: u64, at: Instant) {
        if let Some((_, times)) = self.0.lock().iter_mut().rfind(|(known, _)| *known == index) {
            times.proposed = Some(at);
        }
    }

    pub(super) fn appended(&self, index: u64) {
        let mut entries = self.0.lock();
        // Those were truncated.
        while entries.pop_back_if(|(known, _)| *known >= index).is_some() {}
        if entries.len() == KEPT {
            entries.pop_front();
        }
        entries.push_back((
            index,
            EntryTimes { appended: Some(Instant::now()), ..EntryTimes::default() },
        ));
    }

    /// Notes that all entries before the index `end` have passed a stage.
    pub(super) fn passed(&self, end: u64, stage: fn(&mut EntryTimes) -> &mut Option<Instant>) {
        let (mut entries, now) = (self.0.lock(), Instant::now());
        let reached = entries.iter_mut().rev().skip_while(|(index, _)| *index >= end);
        for moment in reached.map(|(_, times)| stage(times)).take_while(|moment| moment.is_none()) {
            *moment = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_replaces_another_has_none_of_its_moments() {
        let times = LogTimes::default();
        (0..1000).for_each(|index| times.appended(index));
        times.passed(999, |times| &mut times.synced);
        let is_synced = |index| times.of(index).map(|times| times.synced.is_some());
        assert_eq!([0, 998, 999].map(is_synced), [None, Some(true), Some(false)]);
        times.appended(998);
        assert_eq!([997, 998, 999].map(is_synced), [Some(true), Some(false), None]);
    }
}
