//! Faults between the first election and the first entry.

use tenure_state_machine::{ClusterVersion, Command};
use tokio::time::sleep;

use crate::cluster::{Cluster, acquire, ms, within};

const FLOOR: u64 = 1 << 40;

#[tokio::test(start_paused = true)]
async fn an_idle_tick_costs_a_new_cluster_neither_its_version_nor_its_token_floor() {
    let mut cluster = Cluster::default();
    cluster.config.token_floor = FLOOR;
    cluster.policy.idle_tick = ms(2000);
    (1..=3).for_each(|id| cluster.set_sync(id, ms(50)));
    cluster.start_first(3).await;
    for id in 1..=3 {
        cluster.kill(id).await;
    }
    // The leader cannot choose a version before it has met node 3, so a tick is due first.
    cluster.start(1).await;
    cluster.start(2).await;
    within(30, "there is a leader", async || cluster.leader().is_some()).await;
    sleep(ms(3000)).await;
    cluster.start(3).await;

    let caller = cluster.caller(1).await;
    let is_granted = async || caller.command(Command::Acquire(acquire("test", 1000))).await.is_ok();
    within(30, "the cluster serves", is_granted).await;
    let state = cluster.nodes[&cluster.leader().unwrap()].state();
    assert_eq!((state.version(), state.last_token()), (ClusterVersion::NEWEST, FLOOR + 1));
}
