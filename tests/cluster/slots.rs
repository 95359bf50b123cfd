//! Tests of connection limits: a crowd of connections must not lock out connections of other roles.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::json;
use tenure_network::Slots;
use tenure_tests::{Caller, Cluster, Options, acquire, eventually, name, steady, token_of};
use tokio::net::TcpStream;

const FEW: Slots = Slots { strangers: 8, clients: 4, peers: 40, operators: 2, per_address: None };
const CROWD: usize = 60;

async fn cluster() -> Cluster {
    steady(Options::default().with(|config| config.places = FEW)).await
}

/// Clients with open connections and no requests. Half of them have sent one request before.
async fn idle_clients(cluster: &Cluster, id: u64) -> Vec<Caller> {
    let clients = (0..CROWD).map(async |number| {
        let caller = cluster.caller(id).await;
        if number % 2 == 0 {
            caller.get(&name("nothing")).await.ok();
        }
        caller
    });
    join_all(clients).await
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_clients_block_no_election_and_no_other_client() {
    let mut cluster = cluster().await;
    let mut crowd = Vec::new();
    for id in cluster.ids() {
        crowd.push(idle_clients(&cluster, id).await);
    }
    let leader = cluster.leader().await;
    cluster.crash(leader).await;
    let next = cluster.leader().await;
    token_of(&cluster.caller(next).await.acquire(acquire("k"), 0).await.unwrap());
    // Also through the follower, which forwards the request.
    let follower = cluster.followers().await[0];
    token_of(&cluster.caller(follower).await.acquire(acquire("l"), 0).await.unwrap());
    drop(crowd);
}

#[tokio::test(flavor = "multi_thread")]
async fn waiters_on_all_connections_do_not_lock_out_probes_and_the_operator() {
    let cluster = cluster().await;
    let http = cluster.http(cluster.leader().await);
    let held = json!({ "scope": "s", "key": "k", "lease_ms": 60_000 });
    let held = http.post("/v1/acquire", held).await.unwrap().json();
    let wait = json!({ "scope": "s", "key": "k", "timeout_ms": 60_000 });
    // One at a time: the connection of the acquire may still have one of the slots.
    let mut waiters = Vec::new();
    for count in (1..).take(FEW.clients) {
        let (http, wait) = (http.clone(), wait.clone());
        waiters.push(tokio::spawn(async move { http.post("/v1/wait", wait).await }));
        cluster.waiters(cluster.leader().await, count).await;
    }
    let silent = (0..CROWD).map(|_| TcpStream::connect(http.address()));
    let silent = join_all(silent).await;
    let refused = http.post("/v1/wait", wait.clone()).await.unwrap();
    assert_eq!((refused.status, &refused.json()["code"]), (429, &json!("overloaded")));
    // The holder has no open connection. Its heartbeat must still get through, or it loses its
    // lease.
    let beat = json!({ "scope": "s", "key": "k", "token": held["token"], "lease_ms": 60_000 });
    let extended = http.post("/v1/extend", beat.clone()).await.unwrap();
    assert_eq!(extended.status, 200, "{}", extended.json());
    let (other, late) =
        (json!({ "scope": "s", "key": "l" }), json!({ "scope": "s", "key": "l", "token": 1 }));
    assert_eq!(http.post("/v1/abandon", late.clone()).await.unwrap().status, 412);
    for (second, status) in [(json!({ "abandon": late }), 200), (json!({ "acquire": other }), 429)]
    {
        let batch = json!({ "commands": [{ "extend": beat }, second] });
        assert_eq!(http.post("/v1/batch", batch).await.unwrap().status, status);
    }
    for path in ["/livez", "/readyz", "/metrics", "/v1/cluster", "/v1/credentials"] {
        let answer = tokio::time::timeout(Duration::from_secs(5), http.get(path)).await;
        assert_eq!(answer.unwrap().unwrap().status, 200, "{path}");
    }
    waiters[0].abort();
    eventually("there is a slot for the next client", async || {
        let answer = http.get("/v1/scopes/s/keys/k").await?;
        (answer.status == 200).then_some(())
    })
    .await;
    assert!(waiters[1..].iter().all(|waiter| !waiter.is_finished()));
    drop(silent);
}
