//! Assertions on the JSON bodies of the HTTP API.

use serde_json::Value;

use crate::http::Answer;

/// The members that every problem has.
const MEMBERS: [&str; 7] = ["type", "title", "status", "detail", "code", "retryable", "outcome"];
/// The codes after which a retry may help.
const RETRYABLE: [&str; 6] =
    ["in_progress", "not_leader", "overloaded", "no_leader", "shutting_down", "outcome_unknown"];
/// The codes after which a command may still commit.
const UNKNOWN: [&str; 2] = ["outcome_unknown", "internal"];

/// Asserts that an answer is a problem with this status and code, and returns its body. It must
/// have the members of every problem, those in `more`, and no others.
///
/// # Panics
/// When it is not.
pub fn assert_problem(answer: &Answer, status: u16, code: &str, more: &[&str]) -> Value {
    assert_eq!(answer.status, status, "{answer:?}");
    let kind = answer.header("content-type");
    assert_eq!(kind, Some("application/problem+json"), "{answer:?}");
    let body = answer.body();
    // It depends on what the node knows at that moment.
    let cause = (code == "no_leader" && body.get("cause").is_some()).then_some("cause");
    assert_members(&body, &[&MEMBERS, more, cause.as_slice()].concat());
    assert_eq!(body["type"], format!("urn:tenure:problem:{code}"));
    assert_eq!(body["status"], status);
    assert_eq!(body["code"], code);
    assert!(body["title"].is_string() && body["detail"].is_string(), "{body}");
    assert_eq!(body["retryable"], RETRYABLE.contains(&code), "{body}");
    let outcome = if UNKNOWN.contains(&code) { "unknown" } else { "refused" };
    assert_eq!(body["outcome"], outcome, "{body}");
    body
}

/// Asserts that a JSON object has these members and no others.
///
/// # Panics
/// When it has not.
pub fn assert_members(object: &Value, members: &[&str]) {
    let mut found: Vec<&str> = object
        .as_object()
        .unwrap_or_else(|| panic!("not a JSON object: {object}"))
        .keys()
        .map(String::as_str)
        .collect();
    let mut wanted = members.to_vec();
    found.sort_unstable();
    wanted.sort_unstable();
    assert_eq!(found, wanted, "{object}");
}

/// Asserts that a body has a valid `at`. The slot of a read must be null.
///
/// # Panics
/// When it has not.
pub fn assert_at(body: &Value, is_read: bool) {
    let at = &body["at"];
    assert_members(at, &["index", "slot", "term", "now_ms", "via"]);
    assert!(["leader", "forwarded", "local"].iter().any(|via| at["via"] == *via), "{body}");
    assert!(at["index"].is_u64() && at["term"].is_u64() && at["now_ms"].is_u64(), "{body}");
    assert_eq!(at["slot"].is_null(), is_read, "{body}");
}
