//! Tests of the cluster that `tenure-testing` gives to other tests: its time and its faults, for
//! requests in JSON and in frames.

use std::net::SocketAddr;
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use tenure_api::frame::{Ask, Change};
use tenure_api::{Refusal, Response, body};
use tenure_client::{AcquireOutcome, Name, new_acquire, new_attempt};
use tenure_state_machine::Command;
use tenure_testing::{Code, Fault, Operation, TestCluster};
use tenure_tests::{Caller, Cluster, Http, LIMIT, NoAnswer, eventually, within};
use tokio::time::{Instant, sleep};

const LEASE: Duration = Duration::from_secs(31);

/// The two ways to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Json,
    Frames,
}

const WAYS: [Way; 2] = [Way::Json, Way::Frames];

fn http(cluster: &TestCluster) -> Http {
    Http::at(cluster.nodes()[0].http.parse::<SocketAddr>().unwrap())
}

impl Way {
    /// Sends a command once. The answer is the body of the HTTP API. None if the connection broke.
    async fn send(self, cluster: &TestCluster, operation: &str, request: Value) -> Option<Value> {
        if self == Self::Json {
            let answer = http(cluster).post(&format!("/v1/{operation}"), request).await?;
            return Some(answer.json());
        }
        let text = request.to_string();
        let ask = match operation {
            "acquire" => {
                let (acquire, wait_ms) = body::acquire(text.as_bytes(), new_attempt).unwrap();
                Ask::Command { command: Command::Acquire(acquire), wait_ms }
            }
            "complete" => single(Command::Complete(body::complete(text.as_bytes()).unwrap())),
            "release" => single(Command::Release(body::release(text.as_bytes()).unwrap())),
            "batch" => Ask::Batch(
                body::batch(text.as_bytes(), new_attempt).unwrap().into_iter().flatten().collect(),
            ),
            other => panic!("{other}"),
        };
        let caller = Caller::dial(&cluster.endpoints()[0], None, None).await.unwrap();
        let response = match caller.ask(ask).await {
            Ok(reply) => Response::reply(&reply, ""),
            Err(NoAnswer::Refused(refusal)) => Response::refused(&refusal),
            Err(NoAnswer::Silence) => return None,
            Err(NoAnswer::NotSent) => panic!("not sent"),
        };
        Some(serde_json::from_slice(&response.body).unwrap())
    }

    /// Acquires a record that is free, and returns the token.
    async fn acquired(self, cluster: &TestCluster, key: &str) -> u64 {
        let answer = self.send(cluster, "acquire", json!({"scope": "s", "key": key})).await;
        answer.unwrap()["token"].as_u64().unwrap()
    }

    async fn complete(self, cluster: &TestCluster, key: &str, token: u64) -> Option<Value> {
        self.send(cluster, "complete", json!({"scope": "s", "key": key, "token": token})).await
    }
}

fn single(command: Command) -> Ask {
    Ask::Command { command, wait_ms: 0 }
}

async fn state(cluster: &TestCluster, key: &str) -> Value {
    let record = http(cluster).get(&format!("/v1/scopes/s/keys/{key}")).await.unwrap().json();
    record.get("state").or(record.get("code")).cloned().unwrap()
}

#[tokio::test]
async fn a_lost_request_did_nothing_and_a_lost_answer_is_to_a_request_that_was_carried_out() {
    let cluster = TestCluster::start().await;
    for way in WAYS {
        let key = format!("{way:?}");
        let token = way.acquired(&cluster, &key).await;
        cluster.fault(Fault::lose_request().on(Operation::Complete).key(&key));
        assert_eq!(way.complete(&cluster, &key, token).await, None);
        assert_eq!(state(&cluster, &key).await, "in_progress");
        let lost = cluster.fault(Fault::lose_answer().on(Operation::Complete).key(&key));
        assert_eq!(way.complete(&cluster, &key, token).await, None);
        assert_eq!((cluster.fired(lost), state(&cluster, &key).await), (1, json!("complete")));
        let again = way.complete(&cluster, &key, token).await.unwrap();
        assert_eq!(again["outcome"], "already_complete");
    }
}

#[tokio::test]
async fn a_refusal_on_demand_commits_only_what_its_code_leaves_open() {
    let cluster = TestCluster::start().await;
    for way in WAYS {
        for (code, commits) in [
            (Code::NoLeader, false),
            (Code::LeaseLost, false),
            (Code::TooLate, false),
            (Code::StorageFull, false),
            (Code::PermissionDenied, false),
            (Code::Restoring, false),
            (Code::OutcomeUnknown, true),
        ] {
            let key = format!("{way:?}-{}", code.row().code);
            let token = way.acquired(&cluster, &key).await;
            cluster.fault(Fault::answer(code).on(Operation::Complete).key(&key));
            let answer = way.complete(&cluster, &key, token).await.unwrap();
            assert_eq!(answer["code"], code.row().code);
            let left = if commits { "complete" } else { "in_progress" };
            assert_eq!(state(&cluster, &key).await, left, "{key}");
        }
        let key = format!("{way:?}");
        let token = way.acquired(&cluster, &key).await;
        let unknown = Fault::answer(Code::OutcomeUnknown).without_commit();
        cluster.fault(unknown.on(Operation::Complete).key(&key));
        assert_eq!(way.complete(&cluster, &key, token).await.unwrap()["code"], "outcome_unknown");
        assert_eq!(state(&cluster, &key).await, "in_progress");
    }
}

#[tokio::test]
async fn a_late_request_arrives_when_the_cluster_s_time_has_come() {
    let cluster = TestCluster::builder().manual_time().start().await;
    for way in WAYS {
        let key = format!("{way:?}");
        let token = way.acquired(&cluster, &key).await;
        let late = Fault::delay(Duration::from_secs(20)).on(Operation::Complete).key(&key);
        let late = cluster.fault(late);
        let completes = way.complete(&cluster, &key, token);
        let moves = async {
            eventually("it is on its way", async || (cluster.fired(late) == 1).then_some(())).await;
            cluster.advance(Duration::from_secs(19)).await;
            assert_eq!(state(&cluster, &key).await, "in_progress");
            cluster.advance(Duration::from_secs(1)).await;
            assert_eq!(state(&cluster, &key).await, "complete");
        };
        let (completed, ()) = tokio::join!(completes, moves);
        assert_eq!(completed.unwrap()["outcome"], "completed");
    }
}

/// The ghost lease: an acquire that was stuck in the network takes the record when it arrives.
#[tokio::test]
async fn a_duplicate_that_was_stuck_is_carried_out_a_minute_late() {
    let cluster = TestCluster::builder().manual_time().start().await;
    for way in WAYS {
        let key = format!("{way:?}");
        let minute = Duration::from_secs(60);
        cluster.fault(Fault::repeat_after(minute).on(Operation::Acquire).key(&key));
        let token = way.acquired(&cluster, &key).await;
        let release = json!({"scope": "s", "key": key, "token": token});
        assert_eq!(way.send(&cluster, "release", release).await.unwrap()["outcome"], "released");
        assert_eq!(state(&cluster, &key).await, "absent");
        cluster.advance(minute).await;
        assert_eq!(state(&cluster, &key).await, "in_progress");
    }
}

#[tokio::test]
async fn a_stolen_lease_is_lost_to_the_thief_alone() {
    let cluster = TestCluster::start().await;
    for way in WAYS {
        let key = format!("{way:?}");
        let token = way.acquired(&cluster, &key).await;
        let other = way.acquired(&cluster, &format!("{key}-other")).await;
        cluster.fault(Fault::steal().key(&key));
        let began = Instant::now();
        let lost = way.complete(&cluster, &key, token).await.unwrap();
        eprintln!("{way:?}: a stolen lease took {:?}", began.elapsed());
        assert_eq!((&lost["code"], &lost["reason"]), (&json!("lease_lost"), &json!("stolen")));
        assert!(lost["current_token"].as_u64() > Some(other));
        let record = http(&cluster).get(&format!("/v1/scopes/s/keys/{key}")).await.unwrap().json();
        assert_eq!(record["holder"], "test-thief");
        let other = way.complete(&cluster, &format!("{key}-other"), other).await.unwrap();
        assert_eq!(other["outcome"], "completed");
    }
}

#[tokio::test]
async fn waiters_have_their_answers_when_the_clock_has_moved() {
    let cluster = TestCluster::builder().nodes(3).manual_time().start().await;
    for way in WAYS {
        let key = format!("{way:?}");
        let held = way.acquired(&cluster, &key).await;
        let wait = json!({"scope": "s", "key": key, "wait_ms": 60_000});
        let waits = way.send(&cluster, "acquire", wait);
        let moves = async {
            let queued = async || {
                let waiters = cluster.nodes().iter().map(async |node| {
                    let page = Http::at(node.http.parse().unwrap()).get("/metrics").await.unwrap();
                    page.text.contains("tenure_waiters 1\n")
                });
                let waiters = futures_util::future::join_all(waiters).await;
                waiters.contains(&true).then_some(())
            };
            eventually("it waits", queued).await;
            let at = cluster.advance(LEASE).await;
            let record = http(&cluster).get(&format!("/v1/scopes/s/keys/{key}")).await.unwrap();
            assert!(record.json()["token"].as_u64() > Some(held), "at {at:?}: {}", record.text);
        };
        let (granted, ()) = tokio::join!(waits, moves);
        assert_eq!(granted.unwrap()["took_over"]["token"], held);
    }
}

/// Heartbeats, steals and expiries of a whole day.
#[tokio::test]
async fn a_day_passes_in_a_moment() {
    let cluster = TestCluster::builder().manual_time().start().await;
    let client = cluster.client();
    let (name, step) = (Name::new("s", "k").unwrap(), Duration::from_secs(600));
    let began = Instant::now();
    let (mut steals, mut last) = (0, None);
    for minutes in (0..24 * 60).step_by(10) {
        // Every other hour the holder is gone.
        if minutes / 60 % 2 == 0 || last.is_none() {
            let acquire =
                tenure_client::Acquire { lease_ms: 1_200_000, ..new_acquire(name.clone()) };
            let (acquired, _) = client.acquire(acquire, Duration::ZERO).await.unwrap();
            if let AcquireOutcome::Acquired { token, took_over, .. } = acquired {
                assert!(last.is_none_or(|last| token > last));
                steals += u32::from(took_over.is_some());
                last = Some(token);
            } else if let Some(token) = last {
                let beat = tenure_client::Extend {
                    name: name.clone(),
                    token,
                    lease_ms: 1000,
                    not_after_ms: None,
                };
                let (beat, _) = client.extend(beat).await.unwrap();
                assert!(matches!(beat, tenure_client::ExtendOutcome::Extended { .. }), "{beat:?}");
            }
        }
        cluster.advance(step).await;
    }
    eprintln!("a day took {:?}", began.elapsed());
    assert!(steals >= 20, "{steals}");
    assert!(began.elapsed() < Duration::from_secs(100));
}

#[tokio::test]
async fn a_leader_can_crash_be_cut_off_be_paused_and_be_replaced() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let (client, name) = (cluster.client(), Name::new("s", "k").unwrap());
    let (acquired, _) = client.acquire(new_acquire(name.clone()), Duration::ZERO).await.unwrap();
    let AcquireOutcome::Acquired { token, .. } = acquired else { panic!("{acquired:?}") };
    for fault in ["crash", "isolate", "pause", "transfer"] {
        let call = json!({"do": fault, "for_ms": 3000});
        let answer = eventually("a node answers", async || {
            http(&cluster).post("/v1/test/leader", call.clone()).await
        });
        let answer = answer.await.json();
        let before = answer["node"].as_u64().unwrap_or_else(|| panic!("{fault}: {answer}"));
        eventually(&format!("another node leads after {fault}"), async || {
            (cluster.leader().await != before).then_some(())
        })
        .await;
        // What was acknowledged is still there.
        let read = client.get(&name, tenure_client::Consistency::Linearizable);
        let (view, _) = within(LIMIT, "a read", read).await.unwrap();
        assert_eq!(view.unwrap().token, token, "{fault}");
        // The next fault needs the node back: two of three must be there to elect another leader.
        sleep(Duration::from_millis(3500)).await;
    }
}

#[tokio::test]
async fn a_cluster_goes_on_after_each_new_leader_has_crashed() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    for _ in 0..3 {
        cluster.crash_leader().await;
    }
    cluster.leader().await;
}

#[tokio::test]
async fn listings_meet_their_faults() {
    let cluster = TestCluster::start().await;
    for path in ["/v1/scopes/s/keys", "/v1/records"] {
        cluster.fault(Fault::answer(Code::NoLeader).on(Operation::List));
        let refused = http(&cluster).get(path).await.unwrap();
        assert_eq!((refused.status, &refused.json()["code"]), (503, &json!("no_leader")), "{path}");
        assert_eq!(http(&cluster).get(path).await.unwrap().status, 200, "{path}");
    }
}

#[tokio::test]
async fn calls_with_mistakes_are_refused_and_say_what_is_wrong() {
    let cluster = TestCluster::start().await;
    let http = http(&cluster);
    for (call, body, field) in [
        ("clock", json!({"advance_ms": -1}), json!("advance_ms")),
        ("clock", json!({}), json!("advance_ms")),
        ("clock", json!({"mode": "fast"}), json!("mode")),
        ("faults", json!({"on": {}, "do": "explode"}), json!("do")),
        ("leader", json!({"do": "bribe"}), json!("do")),
        ("leader", json!({"do": "crash"}), Value::Null),
    ] {
        let refused = http.post(&format!("/v1/test/{call}"), body.clone()).await.unwrap();
        let problem = refused.json();
        let actual = (refused.status, &problem["code"], &problem["field"]);
        assert_eq!(actual, (400, &json!("invalid_argument"), &field), "{call} {body}");
    }
    let wrong = http.get("/v1/test/clock").await.unwrap();
    assert_eq!((wrong.status, &wrong.headers["allow"].to_str().unwrap()), (405, &"POST"));
    assert_eq!(http.get("/v1/test/weather").await.unwrap().status, 404);
    let origin = [("origin", "http://127.0.0.1:1")];
    let page = http.ask(Method::DELETE, "/v1/test/faults", &origin, String::new()).await.unwrap();
    assert_eq!(page.status, 403);
}

#[tokio::test]
async fn no_other_node_joins_and_no_other_node_has_these_calls() {
    let cluster = TestCluster::start().await;
    let node = tenure_api::NodeAddress {
        id: 9,
        http: "127.0.0.1:1".to_owned(),
        rpc: "127.0.0.1:2".to_owned(),
    };
    let caller = Caller::dial(&cluster.endpoints()[0], None, None).await.unwrap();
    let refused = caller.change(Change::Join(node)).await;
    assert!(
        matches!(refused, Err(NoAnswer::Refused(Refusal::InvalidArgument { .. }))),
        "{refused:?}"
    );
    let status = http(&cluster).get("/v1/cluster").await.unwrap().json();
    assert!(status["cluster_id"].as_str().unwrap().starts_with("test-"), "{status}");

    let product = Cluster::start(1).await;
    for call in ["clock", "faults", "leader"] {
        let answer = product.http(1).post(&format!("/v1/test/{call}"), json!({})).await.unwrap();
        assert_eq!((answer.status, &answer.json()["code"]), (404, &json!("not_found")));
    }
}

#[tokio::test]
async fn in_a_batch_a_fault_concerns_only_the_commands_that_meet_it() {
    for way in WAYS {
        let cluster = TestCluster::start().await;
        let mut commands = Vec::new();
        for (key, op) in [
            ("a", "complete"),
            ("b", "complete"),
            ("c", "abandon"),
            ("d", "complete"),
            ("e", "release"),
        ] {
            let token = way.acquired(&cluster, key).await;
            commands.push(json!({ op: {"scope": "s", "key": key, "token": token} }));
        }
        cluster.fault(Fault::steal().key("b"));
        cluster.fault(Fault::answer(Code::LeaseLost).on(Operation::Abandon));
        cluster.fault(Fault::answer(Code::OutcomeUnknown).key("d"));
        cluster.fault(Fault::answer(Code::Overloaded).on(Operation::Release));
        let answer = way.send(&cluster, "batch", json!({"commands": commands})).await.unwrap();
        let statuses =
            answer["results"].as_array().unwrap().iter().map(|one| one["status"].clone());
        assert_eq!(Vec::from_iter(statuses), [200, 412, 412, 504, 429]);
        assert_eq!(state(&cluster, "d").await, "complete");
        assert_eq!(state(&cluster, "e").await, "in_progress");
    }
}
