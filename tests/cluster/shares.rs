//! One credential may use all waiters, connections or memory of a node, but cannot keep others out.

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use hyper::Method;
use serde_json::{Value, json};
use tenure_api::Refusal;
use tenure_network::{Config, Slots};
use tenure_tests::{Cluster, Http, LIMIT, NoAnswer, Options, name, steady, within};
use tokio::task::JoinHandle;

use crate::secured::{access, create};

struct Team {
    id: String,
    credential: String,
    http: Http,
}

/// A node with a held record, and two teams that may wait for it.
async fn shared(set: impl FnOnce(&mut Config)) -> (Cluster, Team, Team) {
    let options = Options { nodes: 1, secured: true, ..Options::default() };
    let cluster = steady(options.with(set)).await;
    let team = async || {
        let grants = json!({"scopes": [{"scope": "test", "verbs": ["run", "read", "list"]}]});
        let (id, credential) = create(&cluster, json!({"grants": grants})).await;
        Team { id, http: cluster.http(1).with(access(&cluster, Some(&credential))), credential }
    };
    let (greedy, other) = (team().await, team().await);
    let held = json!({"scope": "test", "key": "k", "lease_ms": 600_000});
    assert_eq!(cluster.http(1).post("/v1/acquire", held).await.unwrap().status, 200);
    (cluster, greedy, other)
}

/// The status of an acquire that waits. None if its connection is closed.
fn wait(team: &Team) -> JoinHandle<Option<u16>> {
    let (http, body) = (team.http.clone(), json!({"scope": "test", "key": "k", "wait_ms": 60_000}));
    tokio::spawn(async move { Some(http.post("/v1/acquire", body).await?.status) })
}

async fn fill(cluster: &Cluster, team: &Team, count: u64) -> Vec<JoinHandle<Option<u16>>> {
    let mut waiters = Vec::new();
    for waiting in 1..=count {
        waiters.push(wait(team));
        cluster.waiters(1, waiting).await;
    }
    assert_eq!(wait(team).await.unwrap(), Some(429));
    waiters
}

#[tokio::test]
async fn another_credential_can_still_wait_and_a_revocation_ends_the_waits() {
    let (cluster, greedy, other) = shared(|config| config.max_waiters = 4).await;
    let waiters = fill(&cluster, &greedy, 4).await;
    let waits = wait(&other);
    cluster.waiters(1, 5).await;
    let path = format!("/v1/credentials/{}", greedy.id);
    let revoked = cluster.http(1).ask(Method::DELETE, &path, &[], String::new()).await.unwrap();
    assert_eq!(revoked.status, 200);
    cluster.waiters(1, 1).await;
    for waiter in waiters {
        assert_eq!(waiter.await.unwrap(), Some(401));
    }
    assert!(!waits.is_finished());
}

#[tokio::test]
async fn another_credential_replaces_the_newest_connection() {
    let places = Slots { clients: 4, ..Slots::default() };
    let (cluster, greedy, other) = shared(|config| config.places = places).await;
    let mut waiters = fill(&cluster, &greedy, 4).await;
    let acquired = other.http.post("/v1/acquire", json!({"scope": "test", "key": "new"})).await;
    assert_eq!(acquired.unwrap().status, 200);
    let newest = waiters.pop().unwrap();
    assert_eq!(within(LIMIT, "it is closed", newest).await.unwrap(), None);
    cluster.waiters(1, 3).await;
}

#[tokio::test]
async fn another_credential_still_gets_memory() {
    let (cluster, greedy, other) = shared(|config| config.memory = 64 * 1024).await;
    let access = access(&cluster, Some(&greedy.credential));
    let (caller, held) = (cluster.caller_with(1, access.as_ref()).await.unwrap(), name("k"));
    let mut waits: FuturesUnordered<_> = (0..64).map(|_| caller.wait(&held, 60_000)).collect();
    let refused = waits.next().await.unwrap();
    assert!(matches!(refused, Err(NoAnswer::Refused(Refusal::Overloaded { .. }))), "{refused:?}");
    let status = async |team: &Team, key| {
        let body = json!({"scope": "test", "key": key});
        team.http.post("/v1/acquire", body).await.unwrap().status
    };
    assert_eq!((status(&greedy, "a").await, status(&other, "b").await), (429, 200));
}

#[tokio::test]
async fn the_rate_of_a_credential_covers_searches_and_listings() {
    let (_cluster, greedy, other) =
        shared(|config| config.credential_rate = 1.try_into().ok()).await;
    let batch = json!({"commands": vec![json!({"acquire": {"scope": "test", "key": "k"}}); 100]});
    assert_eq!(greedy.http.post("/v1/batch", batch).await.unwrap().status, 200);
    let find = "/v1/find?scope_prefix=test&key=k";
    for path in [
        find,
        "/v1/scopes/test/keys/k/history",
        "/v1/scopes/test/keys",
        "/v1/records",
        "/v1/cluster/time",
    ] {
        let refused: Value = greedy.http.get(path).await.unwrap().json();
        assert_eq!(refused["cause"], "rate_limit", "{path}: {refused}");
    }
    assert_eq!(other.http.get(find).await.unwrap().status, 200);
}

#[tokio::test]
async fn a_credential_over_its_rate_can_still_withdraw() {
    let (cluster, greedy, _) = shared(|config| config.credential_rate = 1.try_into().ok()).await;
    let attempt = json!({"scope": "test", "key": "own", "attempt": "a"});
    assert_eq!(cluster.http(1).post("/v1/acquire", attempt.clone()).await.unwrap().status, 200);
    let batch = json!({"commands": vec![json!({"acquire": {"scope": "test", "key": "k"}}); 100]});
    assert_eq!(greedy.http.post("/v1/batch", batch).await.unwrap().status, 200);

    let withdrawn = greedy.http.post("/v1/withdraw", attempt).await.unwrap().json();
    assert_eq!(withdrawn["outcome"], "released", "{withdrawn}");
    let slot = json!({"scope": "test", "key": "own", "attempt": "b", "limit": 2});
    let refused = greedy.http.post("/v1/acquire_slot", slot).await.unwrap().json();
    assert_eq!(refused["cause"], "rate_limit", "{refused}");
}
