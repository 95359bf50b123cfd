//! Takes snapshots and purges the log as [`retention`] decides. It runs on every node.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tenure_storage::{LogStore, StateStore};
use tokio::time::{Instant, sleep};

use super::board::Board;
use crate::health::retention::{self, Facts, Follower};
use crate::membership::changes::Members;

/// Time between two snapshots for a paused member. One shrinks only after a compaction.
const SNAPSHOT_PAUSE: Duration = Duration::from_secs(30);

/// `interval` is the number of entries between two snapshots.
pub(crate) async fn run(board: Arc<Board>, members: Members, log: LogStore, interval: u64) {
    let (raft, streams) = (&members.raft, &members.dialler.streams);
    let (mut covered, mut snapshot_bytes) = (0, 0);
    let mut next_for_paused = Instant::now();
    loop {
        sleep(board.round).await;
        // openraft purges up to the last snapshot that it has requested itself. The operator may
        // have taken a later one.
        let newest = raft.metrics().borrow_watched().snapshot.map_or(0, |last| last.index);
        let wants_snapshot = board.space.lock().wants_snapshot;
        if newest != covered || wants_snapshot {
            (covered, snapshot_bytes) = (newest, snapshot_size(&members.state).await);
            *board.snapshot.lock() = (covered, snapshot_bytes);
        }
        let replication = raft.metrics().borrow_watched().replication.clone();
        let followers = replication.into_iter().flatten().filter_map(|(id, matched)| {
            let (matched, sent) = (matched.map(|matched| matched.index), streams.snapshot_for(id));
            let is_catching_up = !streams.is_paused(id) && members.is_responsive(id);
            Some(Follower { index: matched.max(sent)?, is_catching_up })
        });
        let ((first, last), own) = (log.bounds(), board.report());
        let spare_bytes = own.free_bytes.saturating_sub(own.min_free_bytes);
        let followers = followers.collect();
        let facts = Facts {
            first,
            last,
            covered,
            interval,
            snapshot_bytes,
            spare_bytes,
            free_bytes: own.free_bytes,
            followers,
            wants_snapshot,
        };
        let decision = retention::decide(&facts, |index| log.bytes_after(index));
        let is_due = wants_snapshot && covered < last && Instant::now() >= next_for_paused;
        if is_due {
            next_for_paused = Instant::now() + SNAPSHOT_PAUSE;
        }
        if (decision.takes_snapshot || is_due) && raft.trigger().snapshot().await.is_err() {
            return;
        }
        if let Some(index) = decision.purges_through
            && !streams.purge_log(raft, index).await
        {
            return;
        }
    }
}

async fn snapshot_size(state: &StateStore) -> u64 {
    let size = state.blocking(|state| state.current_snapshot().map_or(Ok(0), |it| it.bytes()));
    size.await.unwrap_or(0)
}
