//! Tests of locks on the node: handovers, semaphores, withdrawals and observers of the holder.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tenure_state_machine::ClusterVersion;
use tenure_tests::{Cluster, Http, Options, steady, within};
use tokio::task::JoinHandle;

const SOON: Duration = Duration::from_secs(10);

/// A cluster, and the HTTP API of a follower, so that every request is forwarded.
struct Rig {
    cluster: Cluster,
    leader: u64,
    http: Http,
}

impl Rig {
    async fn start() -> Self {
        Self::start_with(Options::default()).await
    }

    async fn start_with(options: Options) -> Self {
        let cluster = steady(options).await;
        let leader = cluster.leader().await;
        let http = cluster.http(cluster.followers().await[0]);
        Self { cluster, leader, http }
    }

    /// Sends a request about the record `test/k`.
    fn send(&self, route: &str, fields: Value) -> JoinHandle<Value> {
        let mut body = json!({"scope": "test", "key": "k"});
        body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let (http, path) = (self.http.clone(), format!("/v1/{route}"));
        tokio::spawn(async move { http.post(&path, body).await.unwrap().json() })
    }

    async fn call(&self, route: &str, fields: Value) -> Value {
        soon(self.send(route, fields)).await
    }

    /// Sends a request with a wait, and returns once the leader has `count` waiters.
    async fn wait(&self, route: &str, mut fields: Value, count: u64) -> JoinHandle<Value> {
        fields["wait_ms"] = json!(60_000);
        let waiting = self.send(route, fields);
        self.cluster.waiters(self.leader, count).await;
        waiting
    }

    async fn release(&self, grant: &Value) -> Value {
        let key = grant.get("key").cloned().unwrap_or(json!("k"));
        let released = self.call("release", json!({"key": key, "token": grant["token"]})).await;
        assert_eq!(released["outcome"], "released", "{released}");
        released
    }

    fn expire_leases(&self) {
        self.cluster.clocks.advance(Duration::from_secs(31));
    }
}

async fn soon(response: JoinHandle<Value>) -> Value {
    within(SOON, "the response", response).await.unwrap()
}

fn granted(response: Value) -> Value {
    assert_eq!(response["outcome"], "acquired", "{response}");
    response
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_and_the_next_grant_share_a_log_entry() {
    let rig = Rig::start().await;
    let mut held = granted(rig.call("acquire", json!({})).await);
    let mut waiting = Vec::new();
    for count in 1..=8 {
        waiting.push(rig.wait("acquire", json!({}), count).await);
    }
    let mut shared = 0;
    for waiter in waiting {
        let released = rig.release(&held).await;
        held = granted(soon(waiter).await);
        shared += u32::from(held["at"]["index"] == released["at"]["index"]);
    }
    // A waiter that is awake at that moment proposes its acquire itself.
    assert!(shared >= 4, "{shared} of 8");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_position_survives_the_end_of_a_request() {
    let rig = Rig::start().await;
    let held = granted(rig.call("acquire", json!({})).await);
    let timed_out = rig.call("acquire", json!({"attempt": "a", "wait_ms": 500})).await;
    assert_eq!(timed_out["code"], "in_progress");
    let later = rig.wait("acquire", json!({"attempt": "b"}), 1).await;
    let earlier = rig.wait("acquire", json!({"attempt": "a"}), 2).await;
    rig.release(&held).await;
    rig.release(&granted(soon(earlier).await)).await;
    granted(soon(later).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_process_with_five_waiters_costs_one_lease() {
    let rig = Rig::start().await;
    let held = granted(rig.call("acquire", json!({})).await);
    let mut frozen = Vec::new();
    for count in 1..=5 {
        let fields = json!({"holder": "frozen", "attempt": count.to_string()});
        frozen.push(rig.wait("acquire", fields, count).await);
    }
    let alive = rig.wait("acquire", json!({"holder": "alive"}), 6).await;
    rig.release(&held).await;
    let unused = granted(soon(frozen.remove(0)).await);
    rig.expire_leases();
    let taken = granted(soon(alive).await);
    assert_eq!(taken["took_over"]["token"], unused["token"]);
    for waiter in frozen {
        assert_eq!(soon(waiter).await["code"], "overloaded");
    }
    // After the thaw, its attempts still have their positions.
    let _newcomer = rig.wait("acquire", json!({}), 1).await;
    let thawed = rig.wait("acquire", json!({"holder": "frozen", "attempt": "5"}), 2).await;
    rig.release(&taken).await;
    granted(soon(thawed).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_suspected_waiter_may_return_at_once_and_keeps_its_position() {
    let rig = Rig::start().await;
    granted(rig.call("acquire", json!({"holder": "suspect"})).await);
    let wait = json!({
        "scope": "test", "key": "k", "holder": "suspect", "attempt": "a", "wait_ms": 60_000
    });
    let (http, request) = (rig.http.clone(), wait.clone());
    let suspect = tokio::spawn(async move { http.post("/v1/acquire", request).await.unwrap() });
    rig.cluster.waiters(rig.leader, 1).await;
    let other = rig.wait("acquire", json!({}), 2).await;
    rig.expire_leases();
    let held = granted(soon(other).await);
    let dismissed = within(SOON, "the refusal", suspect).await.unwrap();
    assert_eq!(dismissed.status, 429);
    assert_eq!(dismissed.headers["retry-after"], "0");
    let _newcomer = rig.wait("acquire", json!({}), 1).await;
    let returned = rig.wait("acquire", wait, 2).await;
    rig.release(&held).await;
    granted(soon(returned).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_semaphore_admits_its_limit_and_then_queues() {
    let rig = Rig::start().await;
    let key = "é".repeat(255);
    let slot = |attempt: &str| json!({"key": key, "attempt": attempt, "limit": 3});
    let grants = join_all(["a", "b", "c"].map(|it| rig.call("acquire_slot", slot(it)))).await;
    let slots: BTreeSet<_> = grants.iter().map(|it| it["slot"].as_u64().unwrap()).collect();
    assert_eq!(slots, BTreeSet::from([0, 1, 2]));
    assert_eq!(rig.call("acquire_slot", slot("d")).await["code"], "in_progress");
    assert_eq!(rig.call("acquire", json!({"key": key})).await["code"], "in_progress");

    let first = rig.wait("acquire_slot", slot("d"), 1).await;
    let second = rig.wait("acquire_slot", slot("e"), 2).await;
    let last = grants.iter().find(|grant| grant["slot"] == 2).unwrap();
    let extend = json!({"key": last["key"], "token": last["token"], "lease_ms": 30_000});
    assert_eq!(rig.call("extend", extend).await["outcome"], "extended");
    assert_eq!(rig.call("acquire", json!({"key": last["key"]})).await["code"], "invalid_argument");
    rig.release(last).await;
    assert_eq!(granted(soon(first).await)["slot"], 2);
    rig.expire_leases();
    assert!(granted(soon(second).await)["took_over"].is_object());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_gets_a_completed_slot_when_its_result_expires() {
    // A purge would wake the waiter, too.
    let options = Options::default().with(|config| config.purge_interval = Duration::ZERO);
    let rig = Rig::start_with(options).await;
    let slot = |attempt: &str| json!({"attempt": attempt, "limit": 2, "lease_ms": 600_000});
    granted(rig.call("acquire_slot", slot("a")).await);
    let second = granted(rig.call("acquire_slot", slot("b")).await);
    let result = json!({"key": second["key"], "token": second["token"], "ttl_ms": 30_000});
    assert_eq!(rig.call("complete", result).await["outcome"], "completed");
    let waiter = rig.wait("acquire_slot", slot("c"), 1).await;
    rig.expire_leases();
    assert_eq!(granted(soon(waiter).await)["key"], second["key"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_attempt_that_is_sent_many_times_at_once_gets_one_slot() {
    let rig = Rig::start().await;
    let slot = |attempt: &str| json!({"attempt": attempt, "limit": 8, "wait_ms": 5000});
    let first = granted(rig.call("acquire_slot", slot("first")).await);
    let responses = join_all((0..16).map(|_| rig.call("acquire_slot", slot("a")))).await;
    let slots: BTreeSet<_> = responses.iter().filter_map(|it| it["slot"].as_u64()).collect();
    assert_eq!(slots, BTreeSet::from([1]), "{responses:?}");
    // A slot before its own becomes free.
    rig.release(&first).await;
    let again = granted(rig.call("acquire_slot", slot("a")).await);
    assert_eq!((&again["slot"], &again["resumed"]), (&json!(1), &json!(true)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_ends_only_its_own_grant_and_keeps_the_evidence_of_a_takeover() {
    let rig = Rig::start().await;
    let attempt = |id: &str| json!({"attempt": id});
    let withdraw = async |id: &str| rig.call("withdraw", attempt(id)).await["outcome"].clone();
    granted(rig.call("acquire", attempt("fresh")).await);
    assert_eq!(withdraw("late").await, "withdrawn");
    assert_eq!(rig.call("acquire", json!({})).await["code"], "in_progress");
    assert_eq!([withdraw("fresh").await, withdraw("fresh").await], ["released", "withdrawn"]);
    assert_eq!(rig.call("acquire", attempt("late")).await["code"], "too_late");

    assert!(granted(rig.call("acquire", attempt("dies")).await)["took_over"].is_null());
    rig.expire_leases();
    granted(rig.call("acquire", attempt("takes over")).await);
    assert_eq!(withdraw("takes over").await, "abandoned");
    assert!(granted(rig.call("acquire", json!({})).await)["took_over"].is_object());

    let waiter = rig.wait("acquire", attempt("waits"), 1).await;
    assert_eq!(withdraw("waits").await, "withdrawn");
    assert_eq!(soon(waiter).await["outcome"], "refused");

    let slot = json!({"attempt": "slot", "limit": 2});
    assert_eq!(rig.call("acquire_slot", slot.clone()).await["slot"], 1);
    assert_eq!(rig.call("withdraw", slot).await["outcome"], "released");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_observer_sees_each_change_of_the_holder() {
    let rig = Rig::start().await;
    let nobody = rig.call("holder", json!({})).await;
    assert!(nobody["token"].is_null() && nobody["at"].is_object(), "{nobody}");
    let mut held = granted(rig.call("acquire", json!({"holder": "first"})).await);
    assert_eq!(rig.call("holder", json!({"wait_ms": 60_000})).await["holder"], "first");
    for round in 0..5 {
        let observer = rig.wait("holder", json!({"token": held["token"]}), 1).await;
        let next = rig.wait("acquire", json!({"holder": round.to_string()}), 2).await;
        rig.release(&held).await;
        held = granted(soon(next).await);
        let seen = soon(observer).await;
        assert!(seen["token"] == held["token"] || seen["token"].is_null(), "{seen}");
    }
    let unchanged = rig.call("holder", json!({"token": held["token"], "wait_ms": 20})).await;
    assert_eq!((&unchanged["token"], &unchanged["holder"]), (&held["token"], &json!("4")));
    let observer = rig.wait("holder", json!({"token": held["token"]}), 1).await;
    rig.expire_leases();
    assert!(soon(observer).await["token"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_cluster_and_a_bad_limit_are_refused_with_the_cause() {
    let rig =
        Rig::start_with(Options { max_version: ClusterVersion(7), ..Options::default() }).await;
    let slot = |limit: u64| json!({"attempt": "a", "limit": limit});
    let slot_key = json!({"key": "k\u{1f}1", "token": 1});
    let new = [
        ("acquire_slot", slot(2)),
        ("withdraw", slot(2)),
        ("holder", json!({})),
        ("release", slot_key),
    ];
    for (route, fields) in new {
        assert_eq!(rig.call(route, fields).await["code"], "version_not_finalized", "{route}");
    }
    for limit in [0, 257] {
        assert_eq!(rig.call("acquire_slot", slot(limit)).await["field"], "limit");
    }
    assert_eq!(rig.call("acquire_slot", json!({"limit": 2})).await["field"], "attempt");
}
