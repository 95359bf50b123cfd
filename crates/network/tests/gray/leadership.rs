//! Which voter takes over from a leader, and when.

use tenure_api::frame::{Ask, Change};
use tenure_state_machine::placement::Preference;
use tokio::time::sleep;

use crate::cluster::{Cluster, ms, within};
use crate::links::Link;

/// Five voters. The leader, node 1, shares the preferred region with `neighbor`.
async fn preferring(neighbor: u64) -> Cluster {
    let mut cluster = Cluster::default();
    let region = |id| if [1, neighbor].contains(&id) { "eu" } else { "us" };
    cluster.regions = (1..=5).map(|id| (id, region(id))).collect();
    let cluster = cluster.bootstrap(5).await;
    let prefer = Change::Prefer(Preference::Regions(vec!["eu".parse().unwrap()]));
    cluster.caller(1).await.ask(Ask::Change(prefer)).await.unwrap();
    // Its responses are the oldest.
    cluster.set_link(neighbor, Link { delay: ms(20), ..Link::default() });
    sleep(ms(3000)).await;
    cluster
}

/// Stops node 1. Returns its successor, and the number of terms that this took.
async fn stop_leader(cluster: &mut Cluster) -> (u64, u64) {
    let term = cluster.term();
    let stopping = tokio::spawn(cluster.nodes.remove(&1).unwrap().shutdown());
    // Less than the time for which a leader waits for one successor.
    sleep(ms(400)).await;
    within(0, "there is a successor", async || cluster.leader().is_some()).await;
    let successor = (cluster.leader().unwrap(), cluster.term() - term);
    stopping.await.unwrap();
    successor
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_stops_transfers_to_the_preferred_region() {
    for neighbor in [2, 5] {
        assert_eq!(stop_leader(&mut preferring(neighbor).await).await, (neighbor, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_stops_passes_over_a_preferred_voter_that_has_just_died() {
    let mut cluster = preferring(5).await;
    cluster.kill(5).await;
    sleep(ms(250)).await;
    assert_eq!(stop_leader(&mut cluster).await.1, 1);
}
