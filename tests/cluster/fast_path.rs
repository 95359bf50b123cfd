//! On the leader's native port, a plain command bypasses `Router::run`. Over HTTP, it never does.
//! Both must give the same responses and audit events.

use serde_json::{Value, json};
use tenure_api::{Response, body};
use tenure_state_machine::Command;
use tenure_state_machine::access::ScopePattern;
use tenure_tests::{Cluster, NoAnswer, Options};

use crate::secured::{access, create};

/// Operations and their bodies. Each one that needs a token gets that of the last grant.
fn script() -> Vec<(&'static str, Value)> {
    let result = |bytes: usize| json!({"body": "AAAA".repeat(bytes / 3)});
    vec![
        ("acquire", json!({"key": "a", "attempt": "1", "fingerprint": "aa".repeat(8)})),
        ("acquire", json!({"key": "a", "attempt": "1", "fingerprint": "aa".repeat(8)})),
        ("acquire", json!({"key": "a", "attempt": "2"})),
        ("extend", json!({"key": "a", "lease_ms": 90_000})),
        ("complete", json!({"key": "a", "payload": result(3)})),
        ("complete", json!({"key": "a", "payload": result(3)})),
        ("acquire", json!({"key": "a", "attempt": "3", "fingerprint": "aa".repeat(8)})),
        ("acquire", json!({"key": "a", "attempt": "4", "fingerprint": "bb".repeat(8)})),
        ("acquire", json!({"key": "b", "attempt": "5"})),
        ("abandon", json!({"key": "b"})),
        ("acquire", json!({"key": "b", "attempt": "6"})),
        ("release", json!({"key": "b"})),
        ("complete", json!({"key": "b"})),
        ("acquire", json!({"key": "oversized", "attempt": "7"})),
        ("complete", json!({"key": "oversized", "payload": result(6000)})),
        ("acquire", json!({"key": "oversized", "attempt": "8"})),
        ("acquire", json!({"scope": "other", "key": "c", "attempt": "9"})),
        ("release", json!({"scope": "other", "key": "c"})),
    ]
}

fn parse(operation: &str, request: &Value) -> Command {
    let bytes = request.to_string().into_bytes();
    match operation {
        "acquire" => Command::Acquire(body::acquire(&bytes, || unreachable!()).unwrap().0),
        "extend" => Command::Extend(body::extend(&bytes).unwrap()),
        "complete" => Command::Complete(body::complete(&bytes).unwrap()),
        "abandon" => Command::Abandon(body::release(&bytes).unwrap()),
        "release" => Command::Release(body::release(&bytes).unwrap()),
        other => panic!("unknown operation: {other}"),
    }
}

/// Removes what differs between two clusters, and what the native protocol sends beside the answer.
fn normalize(response: &mut Value) {
    let Some(fields) = response.as_object_mut() else { return };
    let varying = ["token", "index", "via", "detail", "request_id", "not_kept"];
    fields.retain(|name, _| !varying.contains(&name.as_str()) && !name.ends_with("_ms"));
    fields.values_mut().for_each(normalize);
}

/// Runs the script on a new cluster. Returns each response with its audit events.
async fn run(role: &str, is_native: bool) -> Vec<(Value, Vec<String>)> {
    let sizes = [(ScopePattern::Exact("test".to_owned()), 4096)].into();
    // 100 ms after the last log entry, an acquire of a held record takes a log entry instead of a read.
    let options = Options { nodes: 1, secured: true, ..Options::default() }.with_manual_clocks();
    let cluster = Cluster::start_with(options.with(|it| it.max_result_sizes = sizes)).await;
    let (_, credential) = create(&cluster, json!({"role": role})).await;
    let access = access(&cluster, Some(&credential));
    let native = cluster.caller_with(1, access.as_ref()).await.unwrap();
    let http = cluster.http(1).with(access);
    cluster.audit.events();

    let (mut token, mut seen) = (Value::Null, Vec::new());
    for (operation, mut request) in script() {
        request.as_object_mut().unwrap().entry("scope").or_insert(json!("test"));
        if operation != "acquire" {
            request["token"] = token.clone();
        }
        let mut response: Value = if is_native {
            let response = match native.command(parse(operation, &request)).await {
                Ok(decided) => Response::decided(&decided),
                Err(NoAnswer::Refused(refusal)) => Response::refused(&refusal),
                Err(other) => panic!("{request}: {other:?}"),
            };
            serde_json::from_slice(&response.body).unwrap()
        } else {
            http.post(&format!("/v1/{operation}"), request).await.unwrap().json()
        };
        if response["outcome"] == "acquired" {
            token = response["token"].clone();
        }
        normalize(&mut response);
        let events = cluster.audit.events().into_iter();
        let events = events.map(|event| format!("{:?}", (event.what, event.outcome, event.why)));
        seen.push((response, events.collect()));
    }
    seen
}

#[tokio::test]
async fn the_fast_path_and_the_router_give_the_same_responses_and_audit_events() {
    for role in ["worker:test", "admin"] {
        let (native, http) = (run(role, true).await, run(role, false).await);
        assert!(http.iter().any(|(_, events)| !events.is_empty()), "{role}: nothing was audited");
        for ((step, native), http) in script().iter().zip(native).zip(http) {
            assert_eq!(native, http, "{role}: {} of {}", step.0, step.1["key"]);
        }
    }
}
