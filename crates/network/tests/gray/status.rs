//! What a node's status says while it applies entries.

use tenure_network::Config;
use tokio::time::sleep;

use crate::cluster::{Cluster, ms};

/// Raft publishes no metrics while it waits for a slow disk, for example to purge its log.
#[tokio::test(start_paused = true)]
async fn the_applied_index_is_never_above_the_committed_one() {
    let mut cluster = Cluster::with(Config { snapshot_entries: 10, ..Config::default() }).await;
    cluster.kill(3).await;
    (1..=3).for_each(|id| cluster.set_sync(id, ms(20)));
    cluster.caller(1).await.load(100, ms(20), 0).await.unwrap();
    tokio::spawn(cluster.caller(1).await.load(100, ms(20), 0));
    cluster.start(3).await;
    for _ in 0..3000 {
        sleep(ms(1)).await;
        for status in cluster.nodes.values().map(|node| node.status()) {
            let indexes = [status.applied_index, status.committed_index, status.last_index];
            assert!(indexes.is_sorted(), "{status:?}");
        }
    }
}
