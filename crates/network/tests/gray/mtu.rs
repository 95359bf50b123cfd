//! Links that pass small packets and drop large ones.

use tenure_api::frame::Ask;
use tenure_network::Config;
use tenure_state_machine::Command;
use tokio::time::sleep;

use crate::cluster::{Cluster, acquire, ms, within};
use crate::links::Link;
use crate::{mbits, wan};

const FROM_LEADER: [(u64, u64); 2] = [(1, 2), (1, 3)];
const TO_LEADER: [(u64, u64); 2] = [(2, 1), (3, 1)];
const BETWEEN_FOLLOWERS: [(u64, u64); 2] = [(2, 3), (3, 2)];

/// The links that a node's health status says drop large packets.
async fn named_links(cluster: &Cluster, id: u64) -> Vec<(u64, u64)> {
    let status = cluster.get(id, "/v1/cluster").await;
    let is_named = |(one, other): &(u64, u64)| {
        status.contains(&format!("the link between nodes {one} and {other} drops large packets"))
    };
    let named = Vec::from_iter([(1, 2), (1, 3), (2, 3)].into_iter().filter(is_named));
    assert_eq!(status.contains("MTU"), !named.is_empty(), "{status}");
    named
}

#[tokio::test(start_paused = true)]
async fn leadership_leaves_a_link_that_drops_large_packets_in_either_direction() {
    for (config, directions, seconds) in [
        (Config::default(), FROM_LEADER, 15),
        (Config::default(), TO_LEADER, 15),
        (wan(), TO_LEADER, 35),
    ] {
        let cluster = Cluster::with(config).await;
        cluster.drop_large_packets(&directions);
        within(seconds, "another leader", async || cluster.leader().is_some_and(|id| id != 1))
            .await;
        sleep(ms(2000)).await;
        for id in [2, 3] {
            cluster.caller(id).await.cycle(3000).await.unwrap();
            assert_eq!(named_links(&cluster, id).await, [(1, 2), (1, 3)]);
        }
        assert!(cluster.get(2, "/v1/cluster").await.contains("node 1 drops large packets"));

        let term = cluster.term();
        cluster.drop_large_packets(&[]);
        cluster.is_named(1, "healthy", 60).await;
        assert_eq!((named_links(&cluster, 2).await, cluster.term()), (Vec::new(), term));
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_better_voter_the_links_are_only_named() {
    let all = [FROM_LEADER, TO_LEADER, BETWEEN_FOLLOWERS].concat();
    for (directions, named) in
        [(&all[..], &[(1, 2), (1, 3), (2, 3)][..]), (&BETWEEN_FOLLOWERS, &[(2, 3)])]
    {
        let cluster = Cluster::with(Config::default()).await;
        let term = cluster.term();
        cluster.drop_large_packets(directions);
        sleep(ms(30_000)).await;
        for id in 1..=3 {
            assert_eq!(named_links(&cluster, id).await, named);
            for path in ["/readyz", "/stopz"] {
                let response = cluster.get(id, path).await;
                assert!(response.starts_with("HTTP/1.1 200"), "{response}");
            }
        }
        assert_eq!(cluster.term(), term);
    }
}

#[tokio::test(start_paused = true)]
async fn a_thin_busy_or_cut_link_is_not_said_to_drop_large_packets() {
    for (link, is_cut) in
        [(mbits(1), false), (Link { is_fair: true, ..mbits(1) }, false), (Link::default(), true)]
    {
        let cluster = Cluster::with(Config::default()).await;
        (1..=3).for_each(|id| cluster.set_link(id, link));
        cluster.set_cut(2, 3, is_cut);
        tokio::spawn(cluster.caller(2).await.load(200, ms(100), 25_000));
        for _ in 0..20 {
            sleep(ms(1000)).await;
            assert_eq!(named_links(&cluster, 3).await, [], "{link:?}");
        }
    }
}

/// A cluster whose probes have backed off to 10 s. The next ones are 7 s away.
async fn calm(leader: u64) -> Cluster {
    let cluster = Cluster::with(Config::default()).await;
    cluster.lead(leader).await;
    sleep(ms(35_000)).await;
    let before = cluster.large_writes();
    within(31, "a probe", async || cluster.large_writes() > before).await;
    sleep(ms(3000)).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn an_idle_cluster_probes_rarely_and_still_finds_a_broken_link() {
    let cluster = calm(1).await;
    let before = cluster.large_writes();
    // A request that waits on purpose has not stalled.
    let (caller, held) = (cluster.caller(2).await, acquire("test", 90_000));
    caller.command(Command::Acquire(held.clone())).await.unwrap();
    for _ in 0..12 {
        caller.ask(Ask::Wait { name: held.name.clone(), timeout_ms: 5000 }).await.unwrap();
    }
    // Three links, each with a request and a response.
    let probes = (cluster.large_writes() - before) / 6;
    assert!((3..=4).contains(&probes), "{probes} probes per link and minute");
    cluster.drop_large_packets(&BETWEEN_FOLLOWERS);
    within(34, "the link is named", async || named_links(&cluster, 1).await == [(2, 3)]).await;
}

#[tokio::test(start_paused = true)]
async fn a_stalled_result_ends_the_backoff_on_either_end_of_its_link() {
    // The first two stall in replication, and the others on their way to the leader.
    for (leader, caller, direction) in
        [(1, 1, (1, 3)), (3, 3, (3, 1)), (1, 3, (3, 1)), (3, 1, (1, 3))]
    {
        let cluster = calm(leader).await;
        cluster.drop_large_packets(&[direction]);
        tokio::spawn(cluster.caller(caller).await.load(1, ms(0), 3000));
        let case = format!("leader {leader}, caller {caller}");
        within(5, &case, async || named_links(&cluster, 1).await == [(1, 3)]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn leadership_does_not_move_to_a_link_that_only_passed_before_its_backoff() {
    let cluster = calm(1).await;
    let term = cluster.term();
    cluster.drop_large_packets(&[FROM_LEADER, TO_LEADER, BETWEEN_FOLLOWERS].concat());
    // Through a follower, because a leader whose own entries wait resigns without any probe.
    tokio::spawn(cluster.caller(2).await.load(1, ms(0), 3000));
    within(8, "all are named", async || named_links(&cluster, 1).await.len() == 3).await;
    sleep(ms(5000)).await;
    assert_eq!(cluster.term(), term);
}
