//! Tests of credentials over HTTP: what any node creates, all nodes know, through restarts and
//! snapshots.

use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use tenure_api::Refusal;
use tenure_api::frame::{Ask, Reply};
use tenure_state_machine::Command;
use tenure_state_machine::access::{AccessChange, CredentialId, Principal};
use tenure_tests::{Cluster, FIRST_ADMIN, NoAnswer, Options, acquire, eventually, steady};

/// Sends a request of this API to a node, and expects this status.
async fn ask(cluster: &Cluster, id: u64, method: Method, path: &str, body: Value) -> (u16, Value) {
    let path = format!("/v1/credentials{path}");
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer = cluster.http(id).ask(method, &path, &[], body).await.unwrap();
    (answer.status, answer.json())
}

/// Creates or rotates a credential. Returns its id and its text.
async fn issue(cluster: &Cluster, id: u64, path: &str, body: Value) -> (String, String) {
    let (status, answer) = ask(cluster, id, Method::POST, path, body).await;
    assert_eq!(status, 200, "{answer}");
    let text = |name: &str| answer[name].as_str().unwrap().to_owned();
    (text("id"), text("credential"))
}

/// The ids that a node lists.
async fn listed(cluster: &Cluster, id: u64) -> Vec<String> {
    let (status, answer) = ask(cluster, id, Method::GET, "", Value::Null).await;
    assert_eq!(status, 200, "{answer}");
    let all = answer["credentials"].as_array().unwrap().iter();
    all.map(|one| one["id"].as_str().unwrap().to_owned()).collect()
}

/// Whether each of these texts is a valid credential, by the state of every running node.
async fn valid<const N: usize>(cluster: &Cluster, texts: [&str; N]) -> [bool; N] {
    cluster.settled().await;
    let on = |id: u64| {
        let (access, applied) = cluster.node(id).state().access_at();
        texts.map(|text| {
            let principal = Principal::from_text(text).unwrap();
            access.grants(Some(&principal), applied.clock_ms).is_some()
        })
    };
    let ids = cluster.ids();
    let first = on(ids[0]);
    assert!(ids.iter().all(|id| on(*id) == first), "the nodes differ");
    first
}

#[tokio::test(flavor = "multi_thread")]
async fn a_credential_lives_through_rotation_snapshot_and_restart_until_it_is_revoked() {
    let options = Options { secured: true, ..Options::default() };
    let options = options.with(|config| config.snapshot_entries = 50);
    let mut cluster = steady(options).await;
    let follower = cluster.followers().await[0];
    let leader = cluster.leader().await;
    let (admin, root) = issue(&cluster, leader, "", json!({ "role": "admin" })).await;
    let worker = json!({ "role": "worker:mail", "name": "mail workers" });
    let (id, first) = issue(&cluster, follower, "", worker).await;
    let rotate = format!("/{id}/rotate");
    let (same, second) =
        issue(&cluster, follower, &rotate, json!({ "overlap_ms": 3_600_000 })).await;
    assert!(same == id && first != second);
    assert_eq!(valid(&cluster, [&root, &first, &second]).await, [true; 3]);
    let first_admin = Principal::from_text(FIRST_ADMIN).unwrap().id.to_string();
    let mut ids = vec![admin.clone(), id.clone(), first_admin.clone()];
    ids.sort();
    for node in cluster.ids() {
        assert_eq!(listed(&cluster, node).await, ids);
    }

    // A node that was away gets the table in a snapshot.
    let before = cluster.settled().await;
    cluster.shutdown(follower).await;
    let caller = cluster.leader_caller().await;
    for key in 0..400 {
        caller.acquire(acquire(&key.to_string()), 0).await.unwrap();
    }
    eventually("the log that the follower needs is gone", async || {
        let leader = cluster.leader().await;
        (cluster.metric(leader, "log_first_index").await > before + 1).then_some(())
    })
    .await;
    cluster.restart(follower).await;
    eventually("a snapshot is installed", async || {
        (cluster.metric(follower, "snapshots_installed_total").await >= 1).then_some(())
    })
    .await;
    assert_eq!(valid(&cluster, [&root, &first, &second]).await, [true; 3]);

    cluster.power_cut_all().await;
    cluster.restart_all().await;
    assert_eq!(valid(&cluster, [&root, &first, &second]).await, [true; 3]);
    let hashes = cluster.hashes().await;
    assert!(hashes.values().all(|hash| *hash == hashes[&1]), "{hashes:?}");

    let (_, third) = issue(&cluster, 1, &rotate, json!({ "overlap_ms": 0 })).await;
    assert_eq!(valid(&cluster, [&first, &second, &third]).await, [false, false, true]);
    let (status, answer) = ask(&cluster, 2, Method::DELETE, &format!("/{id}"), Value::Null).await;
    assert_eq!((status, &answer["outcome"]), (200, &json!("revoked")), "{answer}");
    assert_eq!(valid(&cluster, [&root, &third]).await, [true, false]);
    let (status, answer) =
        ask(&cluster, 3, Method::DELETE, &format!("/{admin}"), Value::Null).await;
    assert_eq!(status, 200, "{answer}");
    let (status, answer) =
        ask(&cluster, 3, Method::DELETE, &format!("/{first_admin}"), Value::Null).await;
    assert_eq!((status, &answer["code"]), (409, &json!("last_admin")), "{answer}");
    assert_eq!(listed(&cluster, 3).await, [first_admin]);
}

#[tokio::test]
async fn an_open_cluster_has_no_credentials_that_would_count_once_it_is_secured() {
    let cluster = steady(Options::default()).await;
    for node in cluster.ids() {
        for (method, path) in
            [(Method::POST, ""), (Method::POST, "/some/rotate"), (Method::DELETE, "/some")]
        {
            let body = if path.is_empty() { json!({ "role": "admin" }) } else { json!({}) };
            let (status, answer) = ask(&cluster, node, method, path, body).await;
            assert_eq!((status, &answer["code"]), (400, &json!("invalid_argument")), "{answer}");
        }
        assert_eq!(listed(&cluster, node).await, Vec::<String>::new());
    }
    // Also in frames.
    let (admin, _) = Principal::draw(CredentialId::new("admin").unwrap(), &[7; 32]);
    let command = Command::Access(AccessChange::first_admin(admin));
    for ask in [Ask::Command { command: command.clone(), wait_ms: 0 }, Ask::Batch(vec![command])] {
        let answer = cluster.leader_caller().await.ask(ask).await;
        let is_refused = match &answer {
            Ok(Reply::Batch(results)) => results.iter().all(Result::is_err),
            Err(NoAnswer::Refused(Refusal::InvalidArgument { .. })) => true,
            _ => false,
        };
        assert!(is_refused, "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_credential_expires_on_the_cluster_clock() {
    let cluster =
        steady(Options { secured: true, ..Options::default() }.with_manual_clocks()).await;
    let expires = json!({ "role": "monitoring", "expires_in_ms": 60_000 });
    let (id, text) = issue(&cluster, 1, "", expires).await;
    let caller = cluster.leader_caller().await;
    for (by_ms, is_valid) in [(59_999, true), (1, false)] {
        cluster.clocks.advance(Duration::from_millis(by_ms));
        // The stamp of any entry moves the cluster clock.
        caller.acquire(acquire(&by_ms.to_string()), 0).await.unwrap();
        assert_eq!(valid(&cluster, [&text]).await, [is_valid], "after {by_ms} ms more");
        assert_eq!(listed(&cluster, 1).await.contains(&id), is_valid);
    }
}
