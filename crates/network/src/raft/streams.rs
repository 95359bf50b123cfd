//! What a leader may send to each member. openraft would send for ever, and purges no entry that a
//! stream still needs. So a slow member could fill the leader's disk.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_storage::Raft;

/// Maximum unanswered appends to a member nearby. openraft lets a follower take 64 for each sync.
const MIN_APPENDS: usize = 32;
/// One more is allowed for this much of the round trip: a full entry or its commit, at the highest rate.
const APPEND_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Debug, Default)]
pub(crate) struct Streams(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    paused: BTreeSet<u64>,
    /// Raft was told to purge the log through this index.
    purged: u64,
    /// The index of the last snapshot that each member has begun to receive.
    snapshots: BTreeMap<u64, u64>,
    round_trips: BTreeMap<u64, Duration>,
}

impl Streams {
    /// Sends only heartbeats to `members`.
    pub(crate) fn pause(&self, members: BTreeSet<u64>) {
        self.0.lock().paused = members;
    }

    pub(crate) fn is_paused(&self, id: u64) -> bool {
        self.0.lock().paused.contains(&id)
    }

    /// Purges the log through an index that Raft's snapshot covers, and ends the streams that would
    /// hold that up. Returns false if Raft has stopped.
    pub(crate) async fn purge_log(&self, raft: &Raft, through: u64) -> bool {
        let is_running = raft.trigger().purge_log(through).await.is_ok();
        let mut state = self.0.lock();
        state.purged = state.purged.max(through);
        is_running
    }

    /// An error if nothing more may be sent to a member that needs the log after `index`.
    pub(super) fn check(&self, id: u64, index: u64) -> io::Result<()> {
        let state = self.0.lock();
        if state.paused.contains(&id) {
            return Err(io::Error::other("the member's disk is full"));
        }
        if index < state.purged {
            return Err(io::Error::other("the member is too far behind: its entries are purged"));
        }
        Ok(())
    }

    pub(crate) fn set_round_trip(&self, id: u64, round_trip: Duration) {
        self.0.lock().round_trips.insert(id, round_trip);
    }

    /// Whether another append may be sent to a member that has not answered this many.
    pub(super) fn has_room(&self, id: u64, unanswered: usize) -> bool {
        let Some(beyond) = unanswered.checked_sub(MIN_APPENDS) else { return true };
        let covered = APPEND_INTERVAL * u32::try_from(beyond).unwrap_or(u32::MAX);
        self.0.lock().round_trips.get(&id).is_some_and(|round_trip| covered < *round_trip)
    }

    pub(super) fn begin_snapshot(&self, id: u64, index: u64) {
        self.0.lock().snapshots.insert(id, index);
    }

    pub(crate) fn snapshot_for(&self, id: u64) -> Option<u64> {
        self.0.lock().snapshots.get(&id).copied()
    }
}
