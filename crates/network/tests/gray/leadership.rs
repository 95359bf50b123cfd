//! Which voter takes over from a leader, and when.

use std::time::Duration;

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

/// Three nodes. None stands for the default timeout.
async fn with_silence_timeout(silent_leader_timeout: Option<Duration>) -> Cluster {
    let mut cluster = Cluster::default();
    cluster.config.silent_leader_timeout = silent_leader_timeout;
    cluster.bootstrap(3).await
}

fn set_silent(cluster: &Cluster, id: u64, is_silent: bool) {
    (1..=5).for_each(|other| cluster.set_cut(id, other, is_silent));
}

/// Silences the leader for half a second, and waits until two seconds have passed.
async fn pause_replaces_leader(cluster: &Cluster) -> bool {
    let leader = cluster.leader().unwrap();
    set_silent(cluster, leader, true);
    sleep(ms(500)).await;
    let is_replaced = cluster.leader() != Some(leader);
    set_silent(cluster, leader, false);
    sleep(ms(1500)).await;
    is_replaced
}

#[tokio::test(start_paused = true)]
async fn by_default_a_pausing_leader_is_replaced_once_per_minute() {
    let cluster = with_silence_timeout(None).await;
    for _ in 0..2 {
        assert!(pause_replaces_leader(&cluster).await);
        let term = cluster.term();
        for _ in 0..25 {
            pause_replaces_leader(&cluster).await;
        }
        assert_eq!(cluster.term(), term);
        // The deposed leader's own false alarms end too.
        sleep(ms(65_000)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_explicit_silence_timeout_is_not_damped() {
    for (timeout, replaces) in [(300, true), (0, false)] {
        let cluster = with_silence_timeout(Some(ms(timeout))).await;
        for _ in 0..3 {
            assert_eq!(pause_replaces_leader(&cluster).await, replaces, "{timeout} ms");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_stays_silent_is_no_false_alarm() {
    let cluster = Cluster::default().bootstrap(5).await;
    set_silent(&cluster, 1, true);
    sleep(ms(5000)).await;
    let second = cluster.leader().unwrap();
    set_silent(&cluster, second, true);
    sleep(ms(500)).await;
    assert!(![1, second].contains(&cluster.leader().unwrap()));
}

#[tokio::test(start_paused = true)]
async fn after_a_false_alarm_a_lost_leader_is_still_replaced() {
    for is_killed in [true, false] {
        let mut cluster = with_silence_timeout(None).await;
        assert!(pause_replaces_leader(&cluster).await);
        let lost = cluster.leader().unwrap();
        if is_killed {
            cluster.kill(lost).await;
        } else {
            set_silent(&cluster, lost, true);
        }
        let is_replaced = async || cluster.leader().is_some_and(|leader| leader != lost);
        within(if is_killed { 1 } else { 4 }, "it is replaced", is_replaced).await;
    }
}
