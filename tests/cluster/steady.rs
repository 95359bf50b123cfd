//! The steady cluster that most of these tests start with.

use std::time::Duration;

use tenure_tests::{Options, holds_for, steady};

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_of_the_leader_starts_no_election_but_its_isolation_does() {
    let cluster = steady(Options { own_threads: true, ..Options::default() }).await;
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);
    let terms = || followers.iter().map(|id| cluster.node(*id).status().term).collect::<Vec<_>>();
    let (before, pause) = (terms(), Duration::from_secs(2));
    cluster.pause(leader, pause);
    holds_for(pause, "no follower starts an election", async || terms() == before).await;
    cluster.isolate(leader);
    cluster.leader_among(&followers).await;
    assert_ne!(terms(), before);
}
