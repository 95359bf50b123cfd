//! What the tests of whole clusters use: the harness of the crate `tenure-testing`, and a few helpers.

pub use tenure_testing::harness::*;

/// Starts a cluster that keeps its first leader, for a test that stops no node and cuts no link. On a
/// busy machine, a pause of the test's own process would otherwise start an election.
pub async fn steady(options: Options) -> Cluster {
    let cluster = Cluster::start_with(options).await;
    let nodes = || cluster.ids().into_iter().map(|id| cluster.node(id));
    let allow_elections = |allow| nodes().for_each(|it| it.raft().runtime_config().elect(allow));
    eventually("all nodes follow one leader", async || {
        let leader = cluster.leader().await;
        allow_elections(false);
        // An election may have begun just before.
        let follows = |id: Option<u64>| id == Some(leader);
        let is_steady = nodes().all(|node| follows(node.status().leader.map(|it| it.id)));
        allow_elections(!is_steady);
        is_steady.then_some(())
    })
    .await;
    cluster
}
