//! The causes of `overloaded` and `no_leader`, from the leader, from a follower and in the client.

use std::time::Duration;

use serde_json::{Value, json};
use tenure_api::Refusal;
use tenure_client::{CallError, Client, Config, Consistency, RefusalCause, Retry};
use tenure_tests::{Cluster, End, Options, eventually, name, steady};

async fn cluster(nodes: u64) -> Cluster {
    let options = Options { nodes, ..Options::default() };
    steady(options.with(|config| config.request_timeout = Duration::from_millis(300))).await
}

/// Reads a record from a node until it refuses with this cause.
async fn refusal(cluster: &Cluster, id: u64, cause: &str) -> Value {
    let refused = eventually(cause, async || {
        let refused = cluster.http(id).get("/v1/scopes/test/keys/k").await?.json();
        (refused["cause"] == cause).then_some(refused)
    });
    let refused = refused.await;
    assert_eq!(refused["code"], "no_leader");
    refused
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_quorum_says_so_also_through_a_follower_and_the_client() {
    let cluster = cluster(2).await;
    let (leader, follower) = (cluster.leader().await, cluster.followers().await[0]);
    // Forwarded requests use the links of clients.
    cluster.links.cut_one_way(End::Node(follower), End::Node(leader));
    for id in [follower, leader] {
        let refused = refusal(&cluster, id, "no_quorum").await;
        assert!(refused["detail"].as_str().unwrap().starts_with("there is a leader"), "{refused}");
    }
    let mut config = Config::new(vec![cluster.address(leader).rpc]);
    // There is no time for a second try.
    config.retry = Retry::new(config.timeout * 4, config.timeout * 4);
    let client = Client::new(config).unwrap();
    let error = client.get(&name("k"), Consistency::Linearizable).await.unwrap_err();
    assert_eq!(error.refusal(), Some(&Refusal::NoLeader), "{error:?}");
    assert_eq!(error.refusal_cause(), Some(RefusalCause::NoQuorum), "{error:?}");
    let message = std::error::Error::source(&error).unwrap().to_string();
    assert!(message.contains("a majority of the voters has not responded"), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_cannot_forward_says_that_the_leader_is_unreachable() {
    let cluster = cluster(2).await;
    let (leader, follower) = (cluster.leader().await, cluster.followers().await[0]);
    cluster.links.cut(End::Client, End::Node(leader));
    let refused = refusal(&cluster, follower, "unreachable").await;
    assert_eq!(refused["detail"], "this node cannot reach the leader");
}

#[test]
fn an_overloaded_refusal_names_its_cause() {
    let damaged = tenure_api::Response::refused(&tenure_api::Cause::Damaged.into());
    let damaged: Value = serde_json::from_slice(&damaged.body).unwrap();
    assert_eq!((&damaged["code"], &damaged["cause"]), (&json!("overloaded"), &json!("damaged")));
    assert_eq!(damaged["detail"], "the data of this node is damaged: ask another node");
    let error = CallError::Refused(RefusalCause::Damaged.into());
    assert_eq!(error.refusal_cause(), Some(RefusalCause::Damaged));
}
