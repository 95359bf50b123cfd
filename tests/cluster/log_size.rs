//! Tests that the log stays bounded when its entries are large.

use serde_json::json;
use tenure_state_machine::{Acquire, Command, Complete};
use tenure_tests::{Cluster, acquire, eventually, name, payload, token_of};

/// openraft purges the log only up to snapshots that it has taken itself. It does not know of the
/// operator's snapshot.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_for_an_operator_does_not_keep_a_heavy_log_on_a_full_disk() {
    const RESULTS: u64 = 40;
    let cluster = Cluster::start(1).await;
    let caller = cluster.leader_caller().await;
    for result in 0..RESULTS {
        let key = result.to_string();
        let held = Acquire { lease_ms: 60_000, ..acquire(&key) };
        let token = token_of(&caller.acquire(held, 0).await.unwrap());
        let (name, payload) = (name(&key), Some(payload(&"p".repeat(1024 * 1024))));
        let complete = Complete { name, token, ttl_ms: None, payload, not_after_ms: None };
        caller.command(Command::Complete(complete)).await.unwrap();
    }
    let taken = cluster.http(1).post("/v1/cluster/snapshot", json!({})).await.unwrap();
    assert_eq!(taken.status, 200, "{}", taken.text);
    cluster.disk(1).set_free_bytes(0);
    eventually("the log is purged", async || {
        (cluster.metric(1, "log_first_index").await > RESULTS).then_some(())
    })
    .await;
}
