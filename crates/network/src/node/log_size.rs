//! Limits the size of the log in bytes. openraft only counts entries, and one entry can have a
//! megabyte.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tenure_storage::{LogStore, Raft};
use tokio::time::sleep;

/// Time between two checks.
const EVERY: Duration = Duration::from_secs(1);
/// A snapshot is taken when the log has this many bytes after the last one.
const SNAPSHOT_BYTES: u64 = 512 * 1024 * 1024;
/// Bytes of log that are kept behind a snapshot, for followers that are a little behind.
const KEPT_BYTES: u64 = 512 * 1024 * 1024;
/// Replaces both limits while the disk is almost full.
const SCARCE_BYTES: u64 = 32 * 1024 * 1024;

/// Takes snapshots and purges the log when they are due by size. It runs on every node.
pub(crate) async fn run(raft: Raft, log: LogStore, disk_full: Arc<AtomicBool>) {
    loop {
        sleep(EVERY).await;
        let scarce = disk_full.load(Ordering::Relaxed);
        let (snapshot_bytes, kept_bytes) =
            if scarce { (SCARCE_BYTES, SCARCE_BYTES) } else { (SNAPSHOT_BYTES, KEPT_BYTES) };
        // openraft purges up to the last snapshot that it has requested itself. The operator may
        // have taken a later one.
        let covered = raft.metrics().borrow_watched().snapshot.map_or(0, |last| last.index);
        let (first, _) = log.bounds();
        let behind = log.bytes_after(covered);
        let kept = log.bytes_after(first.saturating_sub(1)).saturating_sub(behind);
        let done = if behind > snapshot_bytes {
            tracing::info!(behind, "the log is large: taking a snapshot");
            raft.trigger().snapshot().await
        } else if kept > kept_bytes && covered > first {
            tracing::info!(kept, covered, "the log is large: purging what a snapshot covers");
            raft.trigger().purge_log(covered).await
        } else {
            Ok(())
        };
        if done.is_err() {
            return;
        }
    }
}
