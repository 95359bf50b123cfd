//! Steal policies and commands on several records, in whole clusters.

use futures_util::future::join_all;
use serde_json::json;
use tenure_network::AuditOutcome;
use tenure_state_machine::{Acquire, All, Answer, Command, Transition};
use tenure_tests::{Cluster, acquire, name, token_of};

#[tokio::test]
async fn a_waiter_gets_an_expired_lease_of_a_manual_scope_only_from_an_operator() {
    let mut cluster = Cluster::start(3).await;
    let policy = json!({"scope": "test", "steal": "manual"});
    assert_eq!(cluster.http(1).post("/v1/policies", policy).await.unwrap().status, 200);
    cluster.power_cut_all().await;
    cluster.restart_all().await;
    let (leader, http) = (cluster.leader().await, cluster.http(cluster.followers().await[0]));
    assert_eq!(http.get("/v1/policies").await.unwrap().json(), json!({"manual": ["test"]}));
    let caller = cluster.caller(leader).await;
    let brief = Acquire { lease_ms: 2, ttl_ms: 1, ..acquire("k") };
    let token = token_of(&caller.acquire(brief, 0).await.unwrap());
    let refused = caller.acquire(acquire("k"), 50).await.unwrap().answer;
    assert!(matches!(refused, Answer::InProgress { retry_after_ms: 0, .. }), "{refused:?}");

    let waiter = tokio::spawn(async move { caller.acquire(acquire("k"), 20_000).await });
    cluster.waiters(leader, 1).await;
    cluster.audit.events();
    let lease = json!({"scope": "test", "key": "k", "token": token.get(), "reason": "checked"});
    assert_eq!(http.post("/v1/hand_over", lease.clone()).await.unwrap().status, 200);
    let granted = waiter.await.unwrap().unwrap().answer;
    assert!(matches!(granted, Answer::Acquired { took_over: Some(_), .. }), "{granted:?}");
    assert_eq!(http.post("/v1/force_release", lease).await.unwrap().status, 412);
    let events = cluster.audit.events();
    let events: Vec<_> =
        events.iter().map(|it| (it.what, it.outcome, it.reason.as_deref())).collect();
    let (granted, refused, reason) =
        (AuditOutcome::Granted, AuditOutcome::Refused, Some("checked"));
    assert_eq!(events, [("hand_over", granted, reason), ("force_release", refused, reason)]);
}

#[tokio::test]
async fn of_callers_whose_records_overlap_in_a_ring_exactly_one_gets_its_own() {
    let cluster = Cluster::start(3).await;
    let client = cluster.client();
    let calls = [["a", "b"], ["b", "c"], ["c", "a"]].map(|keys| {
        let all =
            All { names: keys.map(name).into(), first: Transition::Acquire(acquire(keys[0])) };
        client.command(Command::All(Box::new(all)), std::time::Duration::ZERO)
    });
    let answers = join_all(calls).await.into_iter().map(|decided| decided.unwrap().answer);
    assert_eq!(answers.filter(|it| matches!(it, Answer::AcquiredAll { .. })).count(), 1);
    let held = cluster.http(cluster.leader().await).get("/v1/records").await.unwrap().json();
    assert_eq!(held["records"].as_array().unwrap().len(), 2);
}
