//! Tests of quotas on whole clusters: what they refuse, and what survives a restart and a snapshot.

use std::time::Duration;

use futures_util::future::join_all;
use hyper::Method;
use serde_json::{Value, json};
use tenure_api::Refusal;
use tenure_api::frame::{Ask, Change, Reply};
use tenure_state_machine::{Acquire, ClusterVersion, Command, Name};
use tenure_tests::{
    Cluster, Http, NoAnswer, Options, acquire, complete, eventually, extend, release, steady,
    token_of,
};

async fn set(http: &Http, quota: Value) {
    let answer = http.post("/v1/quotas", quota).await.unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text);
}

async fn used(http: &Http) -> Value {
    http.get("/v1/quotas").await.unwrap().json()["quotas"][0]["used"].clone()
}

async fn acquire_over_http(http: &Http, key: &str) -> (u16, Value) {
    let answer = http.post("/v1/acquire", json!({"scope": "test", "key": key})).await.unwrap();
    (answer.status, answer.json())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_scope_gets_no_new_record_and_whatever_runs_goes_on() {
    let cluster = steady(Options::default()).await;
    let caller = cluster.leader_caller().await;
    let running = token_of(&caller.acquire(acquire("runs"), 0).await.unwrap());
    // The record that is there counts, and the node that is asked need not lead.
    let http = cluster.http(cluster.followers().await[0]);
    set(&http, json!({"scope": "test", "records": 2})).await;
    assert_eq!(acquire_over_http(&http, "second").await.0, 200);
    let (status, problem) = acquire_over_http(&http, "third").await;
    let member = |field: &str| problem[field].clone();
    assert_eq!((status, member("code")), (429, json!("quota_exceeded")));
    assert_eq!(
        (member("scope"), member("limit"), member("used")),
        (json!("test"), json!(2), json!(2))
    );
    assert_eq!((member("outcome"), member("at")["slot"].is_u64()), (json!("refused"), true));

    let commands = vec![Command::Acquire(acquire("fourth")), extend("runs", running, 60_000)];
    let Reply::Batch(results) = caller.ask(Ask::Batch(commands)).await.unwrap() else {
        panic!("not a batch")
    };
    assert!(matches!(results[0], Err(Refusal::QuotaExceeded { at: Some(_), .. })), "{results:?}");
    assert!(results[1].is_ok(), "{results:?}");
    caller.command(complete("runs", running)).await.unwrap();
    assert_eq!(acquire_over_http(&http, "runs").await.1["outcome"], "replay");

    let remove = http.ask(Method::DELETE, "/v1/quotas?scope=test", &[], String::new()).await;
    assert_eq!(remove.unwrap().status, 200);
    assert_eq!(acquire_over_http(&http, "third").await.0, 200);
    let again = http.ask(Method::DELETE, "/v1/quotas?scope=test", &[], String::new()).await;
    assert_eq!(again.unwrap().status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn quotas_are_exact_after_a_power_cut_and_a_snapshot() {
    let mut cluster = steady(Options::default()).await;
    let caller = cluster.leader_caller().await;
    // More records than one step counts, while others come and go.
    let acquires = (0..1000).map(|n| {
        let acquire = Acquire { lease_ms: 60_000, ..acquire(&format!("old-{n}")) };
        Command::Acquire(acquire)
    });
    let acquires: Vec<Command> = acquires.collect();
    let mut tokens = Vec::new();
    for some in acquires.chunks(100) {
        let Reply::Batch(results) = caller.ask(Ask::Batch(some.to_vec())).await.unwrap() else {
            panic!("not a batch")
        };
        tokens.extend(results.into_iter().map(|result| token_of(&result.unwrap())));
    }
    let leader = cluster.leader().await;
    let http = cluster.http(leader);
    let quota = set(&http, json!({"scope_prefix": "te", "records": 1200}));
    let changes = async {
        for (n, token) in tokens.iter().enumerate().take(100) {
            caller.command(release(&format!("old-{n}"), *token)).await.unwrap();
            caller.acquire(acquire(&format!("new-{n}")), 0).await.unwrap();
        }
    };
    tokio::join!(quota, changes);
    assert_eq!(used(&http).await, 1000);

    let away = cluster.followers().await[0];
    cluster.crash(away).await;
    caller.command(release("old-500", tokens[500])).await.unwrap();
    assert_eq!(http.post("/v1/cluster/snapshot", json!({})).await.unwrap().status, 200);
    cluster.power_cut_all().await;
    cluster.restart_all().await;
    let leader = cluster.leader().await;
    assert_eq!(used(&cluster.http(leader)).await, 999);
    cluster.settled().await;
    let hashes = cluster.hashes().await;
    assert!(hashes.values().all(|hash| *hash == hashes[&leader]), "{hashes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn quotas_are_exact_during_and_after_an_upgrade() {
    let older = Options { max_version: ClusterVersion(3), ..Options::default() };
    let mut cluster = steady(older).await;
    set(&cluster.http(cluster.leader().await), json!({"scope": "test", "records": 3})).await;
    for id in [1, 2, 3] {
        cluster.shutdown(id).await;
        cluster.install(id, ClusterVersion(4)).await;
        cluster.restart(id).await;
        cluster.settled().await;
        cluster.transfer(id).await;
        assert_eq!(acquire_over_http(&cluster.http(id), &id.to_string()).await.0, 200);
        assert_eq!(used(&cluster.http(id)).await, id);
    }
    cluster.change(Change::Finalize).await;
    let (status, problem) = acquire_over_http(&cluster.http(3), "fourth").await;
    assert_eq!((status, &problem["used"]), (429, &json!(3)));
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_records_count_until_they_are_purged() {
    let options = Options::default().with_manual_clocks();
    let cluster = Cluster::start_with(Options { nodes: 1, ..options }).await;
    let http = cluster.http(1);
    set(&http, json!({"scope": "test", "records": 1})).await;
    let caller = cluster.leader_caller().await;
    let short = Acquire { lease_ms: 2, ttl_ms: 1, ..acquire("short") };
    caller.acquire(short, 0).await.unwrap();
    let refused = caller.acquire(acquire("next"), 0).await;
    assert!(
        matches!(refused, Err(NoAnswer::Refused(Refusal::QuotaExceeded { .. }))),
        "{refused:?}"
    );
    cluster.clocks.advance(Duration::from_secs(2));
    eventually("the purge makes room", async || caller.acquire(acquire("next"), 0).await.ok())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rate_is_kept_before_the_log_and_not_for_heartbeats() {
    let cluster = Cluster::start(1).await;
    let http = cluster.http(1);
    // So slow that no place comes back while the test runs.
    set(&http, json!({"scope": "test", "per_second": 1})).await;
    let caller = cluster.leader_caller().await;
    let first = token_of(&caller.acquire(acquire("a"), 0).await.unwrap());
    let before = cluster.node(1).status().last_index;
    let many = join_all((0..50).map(|n| {
        let caller = &caller;
        async move { caller.acquire(acquire(&format!("many-{n}")), 0).await }
    }));
    let refused = many.await.into_iter().filter(|answer| match answer {
        Err(NoAnswer::Refused(Refusal::QuotaExceeded { at, .. })) => at.is_none(),
        _ => false,
    });
    // Two, if a second has passed.
    let refused = refused.count();
    assert!(refused >= 48, "{refused}");
    let written = cluster.node(1).status().last_index - before;
    assert!(written < 40, "{written} entries for refusals");
    caller.command(extend("a", first, 1000)).await.unwrap();
    let (status, problem) = acquire_over_http(&http, "b").await;
    assert!(status == 200 || problem["limit"] == 1, "{problem}");
    let again = async || (acquire_over_http(&http, "b").await.0 == 200).then_some(());
    eventually("the rate recovers", again).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rate_charges_a_record_once_and_no_duplicate() {
    let cluster = Cluster::start(1).await;
    let (http, caller) = (cluster.http(1), cluster.leader_caller().await);
    set(&http, json!({"scope": "test", "per_second": 2})).await;
    let single = || Acquire { lease_ms: 600_000, ..acquire("single") };
    let answers = join_all((0..20).map(|_| caller.acquire(single(), 0))).await;
    assert!(answers.iter().all(Result::is_ok), "{answers:?}");
    let copies = (0..20).map(|_| Command::Acquire(acquire("batched"))).collect();
    let Reply::Batch(results) = caller.ask(Ask::Batch(copies)).await.unwrap() else {
        panic!("not a batch")
    };
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    // A group of which one record is held adds none.
    let names = ["single", "free"].map(|key| json!({"scope": "test", "key": key}));
    for _ in 0..5 {
        let answer = http.post("/v1/acquire_all", json!({ "names": names })).await.unwrap();
        assert_eq!(answer.json()["code"], "in_progress", "{}", answer.text);
    }
    set(&http, json!({"scope": "test", "per_second": 1000})).await;
    let new = (0..100).map(|n| Command::Acquire(acquire(&n.to_string()))).collect();
    let Reply::Batch(results) = caller.ask(Ask::Batch(new)).await.unwrap() else {
        panic!("not a batch")
    };
    assert!(results.iter().all(Result::is_ok), "the raised rate holds at once: {results:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_is_released_is_charged_again() {
    let cluster = Cluster::start(1).await;
    let caller = cluster.leader_caller().await;
    set(&cluster.http(1), json!({"scope": "test", "per_second": 1})).await;
    eventually("the rate refuses it", async || {
        let granted = match caller.acquire(acquire("k"), 0).await {
            Err(NoAnswer::Refused(Refusal::QuotaExceeded { at: None, .. })) => return Some(()),
            other => other.unwrap(),
        };
        caller.command(release("k", token_of(&granted))).await.unwrap();
        None
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prefix_counts_its_scopes_of_every_length_and_reads_no_others() {
    let cluster = Cluster::start(1).await;
    let (http, caller) = (cluster.http(1), cluster.leader_caller().await);
    // The first scope fills a step exactly. The key of `t` continues its scope to the prefix.
    let own = [("te", 256), ("tea", 1), ("team-é", 43)];
    for (scope, count) in own.into_iter().chain([("t", 1), ("abc", 2000), ("zzz", 1)]) {
        let name = |n| Name::new(scope, &format!("e{n}")).unwrap();
        let acquires = (0..count).map(|n| Acquire { name: name(n), ..acquire("k") });
        let acquires: Vec<_> = acquires.map(Command::Acquire).collect();
        for some in acquires.chunks(100) {
            caller.ask(Ask::Batch(some.to_vec())).await.unwrap();
        }
    }
    let before = cluster.node(1).status().last_index;
    set(&http, json!({"scope_prefix": "te", "records": 1000})).await;
    let entries = cluster.node(1).status().last_index - before;
    assert_eq!(used(&http).await, 300);
    assert!(entries <= 5, "{entries} entries for two steps");
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_show_the_usage_the_limits_and_the_rejections_of_each_quota() {
    let cluster = steady(Options { nodes: 2, ..Options::default() }).await;
    let (leader, follower) = (cluster.leader().await, cluster.followers().await[0]);
    let http = cluster.http(follower);
    set(&http, json!({"scope_prefix": "te", "records": 1})).await;
    set(&http, json!({"scope": "a\"b", "per_second": 1})).await;
    assert_eq!(acquire_over_http(&http, "first").await.0, 200);
    assert_eq!(acquire_over_http(&http, "second").await.0, 429);
    cluster.caller(leader).await.acquire(acquire("third"), 0).await.unwrap_err();
    let commands = ["a", "b", "c"].map(|key| json!({"acquire": {"scope": "a\"b", "key": key}}));
    http.post("/v1/batch", json!({"commands": commands})).await.unwrap();
    cluster.settled().await;
    for (id, name, value) in [
        (follower, "quotas", 2),
        (follower, r#"quota_records{quota="te*"}"#, 1),
        (follower, r#"quota_records_limit{quota="te*"}"#, 1),
        (follower, r#"quota_rate_limit{quota="a\"b"}"#, 1),
        (follower, r#"quota_rejections_total{quota="te*",limit="records"}"#, 1),
        (follower, r#"quota_rejections_total{quota="a\"b",limit="rate"}"#, 2),
        (leader, r#"quota_rejections_total{quota="te*",limit="records"}"#, 1),
        (leader, r#"quota_rejections_total{quota="a\"b",limit="rate"}"#, 0),
    ] {
        assert_eq!(cluster.metric(id, name).await, value, "{name} of node {id}");
    }
}
