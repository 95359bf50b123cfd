//! Faults between the first election and the first entry.

use std::pin::pin;

use futures_util::FutureExt;
use futures_util::future::join_all;
use tenure_network::JoinMode;
use tenure_state_machine::{ClusterVersion, Command};
use tenure_storage::SimulatedDisk;
use tokio::time::sleep;

use crate::cluster::{Cluster, acquire, member, ms, within};

const FLOOR: u64 = 1 << 40;

#[tokio::test(start_paused = true)]
async fn an_idle_tick_costs_a_new_cluster_neither_its_version_nor_its_token_floor() {
    let mut cluster = Cluster::default();
    cluster.config.token_floor = FLOOR;
    cluster.config.idle_tick = ms(2000);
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

/// Polls as rarely as a busy machine does.
async fn starved<T>(pause: u64, future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        match future.as_mut().now_or_never() {
            Some(output) => return output,
            None => sleep(ms(pause)).await,
        }
    }
}

/// Otherwise they could not elect another leader if the first candidate died.
#[tokio::test(start_paused = true)]
async fn first_nodes_know_the_voters_whenever_the_first_vote_request_arrives() {
    let first = JoinMode::Bootstrap((1..=3).map(|id| (id, member(id))).collect());
    for pause in 1..=60 {
        let mut cluster = Cluster::default();
        cluster.disks = (1..=3).map(|id| (id, SimulatedDisk::default())).collect();
        (2..=3).for_each(|id| cluster.set_sync(id, ms(50)));
        let candidate = starved(pause, cluster.launch(1, first.clone()).boxed_local());
        let voters = [2, 3].map(|id| {
            starved(20, cluster.launch(id, first.clone()).boxed_local())
                .inspect(|node| assert_eq!(node.raft().voter_ids().count(), 3, "pause {pause}"))
        });
        let (candidate, voters) = tokio::join!(candidate, join_all(voters));
        for node in voters.into_iter().chain([candidate]) {
            node.crash().await;
        }
    }
}
