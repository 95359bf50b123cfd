//! Transfers leadership away from a leader whose disk hangs.
//!
//! A write that hangs is not an error, and heartbeats do not need the disk. So such a leader would
//! stay leader. But it could not answer any command, because it applies an entry only after the
//! entry is on its own disk.

use std::time::Duration;

use tenure_storage::LogStore;
use tokio::time::sleep;

use crate::config::Config;
use crate::membership::changes::Members;

/// Time between two checks.
const EVERY: Duration = Duration::from_millis(250);

/// Checks whether committed entries wait for this node's disk. It runs on every node, but only the
/// leader acts.
pub(crate) async fn run(log: LogStore, members: Members, config: Config) {
    loop {
        sleep(EVERY).await;
        let kept_back = log.keeps_back();
        if kept_back < config.silent() || !members.leads() {
            continue;
        }
        tracing::warn!(
            ?kept_back,
            "this node's disk hangs, and a majority's does not: handing leadership over"
        );
        members.transfer_to_any(config.election_min).await;
        // Raft itself may be waiting for the disk, and then notices the transfer late.
        sleep(config.silent()).await;
    }
}
