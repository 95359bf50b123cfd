//! A new cluster that waits for its voters, and a second cluster with the same ID.

use std::num::NonZeroU32;

use tenure_api::frame::{Ask, Change};
use tenure_network::JoinMode;
use tenure_state_machine::Command;
use tokio::time::sleep;

use crate::cluster::{Cluster, acquire, member, ms, within};

/// Node 1 alone, which wants three voters.
async fn founder(token_floor: u64) -> Cluster {
    let mut cluster = Cluster::default();
    cluster.config.token_floor = token_floor;
    cluster.config.voters = NonZeroU32::new(3);
    cluster.config.expected_peers = (1..=4).map(|id| member(id).rpc).collect();
    cluster.start_first(1).await;
    cluster.lead(1).await;
    cluster
}

async fn found_another(cluster: &mut Cluster, id: u64) {
    let node = cluster.launch(id, JoinMode::Bootstrap([(id, member(id))].into())).await;
    cluster.nodes.insert(id, node);
}

async fn grow(cluster: &mut Cluster, ids: &[u64]) {
    for id in ids {
        cluster.start(*id).await;
    }
    let voters = || cluster.nodes[&1].state().membership().voter_ids().count();
    within(10, "three voters", async || voters() == 3).await;
}

async fn has_splits(cluster: &Cluster, count: u64) -> bool {
    cluster.get(1, "/metrics").await.contains(&format!("tenure_split_peers {count}"))
}

#[tokio::test(start_paused = true)]
async fn a_new_cluster_waits_for_its_voters_only_until_its_first_grant() {
    for token_floor in [0, 1 << 40] {
        let mut cluster = founder(token_floor).await;
        cluster.start(2).await;
        sleep(ms(5000)).await;
        let caller = cluster.caller(2).await;
        let batch = Ask::Batch(vec![Command::Acquire(acquire("test", 1000))]);
        for text in [
            caller.cycle(0).await.unwrap_err(),
            format!("{:?}", caller.ask(batch).await),
            cluster.get(2, "/v1/cluster").await,
        ] {
            assert!(
                text.contains("3 voters (voters: 1, learners awaiting promotion: 1)"),
                "{text}"
            );
        }
        assert!(cluster.get(2, "/readyz").await.starts_with("HTTP/1.1 200"));

        grow(&mut cluster, &[3]).await;
        caller.cycle(0).await.unwrap();
        for id in [2, 3] {
            cluster.caller(1).await.ask(Ask::Change(Change::Remove { id })).await.unwrap();
        }
        cluster.config.token_floor += 1000;
        cluster.forget_cache(1).await;
        cluster.caller(1).await.cycle(0).await.unwrap();
        assert!(has_splits(&cluster, 0).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_split_is_reported_whenever_the_other_cluster_responds_and_stops_nothing() {
    let mut cluster = founder(0).await;
    found_another(&mut cluster, 4).await;
    within(5, "the split is found", async || has_splits(&cluster, 1).await).await;

    grow(&mut cluster, &[2, 3]).await;
    cluster.caller(1).await.cycle(0).await.unwrap();
    cluster.set_cut(1, 4, true);
    within(31, "the alarm ends", async || has_splits(&cluster, 0).await).await;
    cluster.set_cut(1, 4, false);
    within(5, "it is found again", async || has_splits(&cluster, 1).await).await;

    cluster.kill(4).await;
    cluster.disks.insert(4, Default::default());
    cluster.start(4).await;
    within(3, "the split is undone", async || has_splits(&cluster, 0).await).await;
}
