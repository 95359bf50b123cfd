//! Short right and wrong histories of one key. Both checkers must find each wrong one and classify
//! it correctly. Some are visible to one checker only.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{Judgement, Kind, judge, replay, search};
use crate::history::{Event, Op, Outcome};

const LEASE: u64 = 50;
const TTL: u64 = 500;

/// The cluster time at a log index: 1000 + 10 index.
fn now(index: u64) -> u64 {
    1000 + 10 * index
}

fn event(times: (u64, u64), op: Op, outcome: Outcome) -> Event {
    let (started, ended) = times;
    Event { process: started, key: "k".to_owned(), op, started, ended, outcome }
}

fn answer(index: u64, slot: Option<u64>, mut body: Value) -> Outcome {
    body["at"] = json!({ "index": index, "slot": slot, "term": 1, "now_ms": now(index) });
    Outcome::Answered(body)
}

fn refusal(code: &str, status: u64, more: Value) -> Value {
    let mut body = json!({ "code": code, "status": status, "outcome": "refused",
        "retryable": code == "in_progress" });
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    body
}

fn acquire(mark: &str) -> Op {
    acquire_as(mark, mark)
}

/// An acquire with the attempt of another request.
fn acquire_as(mark: &str, attempt: &str) -> Op {
    Op::Acquire {
        attempt: format!("attempt of {attempt}"),
        mark: mark.to_owned(),
        lease_ms: LEASE,
        ttl_ms: TTL,
    }
}

/// A grant at a log index. `stolen` is the previous grant: its token, holder and log index.
fn granted(token: u64, index: u64, stolen: Option<(u64, &str, u64)>) -> Outcome {
    let took_over = stolen.map(|(token, holder, index)| {
        json!({ "token": token, "holder": holder, "acquired_ms": now(index) })
    });
    let body = json!({ "outcome": "acquired", "token": token, "resumed": false,
        "lease_until_ms": now(index) + LEASE, "ttl_until_ms": now(index) + TTL,
        "took_over": took_over });
    answer(index, Some(0), body)
}

fn complete(token: u64, mark: &str) -> Op {
    Op::Complete { token, mark: mark.to_owned(), ttl_ms: None }
}

fn times(token: u64, completed: u64) -> Value {
    json!({ "token": token, "completed_ms": now(completed), "expires_ms": now(completed) + TTL })
}

fn completed(token: u64, index: u64) -> Outcome {
    let mut body = times(token, index);
    body["outcome"] = "completed".into();
    answer(index, Some(0), body)
}

fn payload(text: &str) -> Value {
    json!({ "type": null, "body": STANDARD.encode(text), "attributes": {} })
}

fn replayed(token: u64, text: &str, completed: u64, index: u64) -> Outcome {
    let mut body = times(token, completed);
    body["outcome"] = "replay".into();
    body["payload"] = payload(text);
    answer(index, None, body)
}

fn extended(token: u64, index: u64) -> Outcome {
    let until = now(index) + LEASE;
    let body = json!({ "outcome": "extended", "token": token, "lease_until_ms": until });
    answer(index, Some(0), body)
}

fn extend(token: u64) -> Op {
    Op::Extend { token, lease_ms: LEASE }
}

fn released(index: u64) -> Outcome {
    answer(index, Some(0), json!({ "outcome": "released" }))
}

fn absent(index: u64) -> Outcome {
    answer(index, None, refusal("absent", 404, json!({})))
}

/// A read at `index` of a record that was granted at `granted`.
fn held(token: u64, holder: &str, granted: u64, index: u64) -> Outcome {
    let until = now(granted) + LEASE;
    let body = json!({ "state": "in_progress", "token": token, "holder": holder,
        "acquired_ms": now(granted), "lease_until_ms": until,
        "lease_left_ms": until.saturating_sub(now(index)), "ttl_until_ms": now(granted) + TTL,
        "fingerprint": null });
    answer(index, None, body)
}

fn in_progress(token: u64, holder: &str, granted: u64, index: u64) -> Outcome {
    let left = now(granted) + LEASE - now(index);
    let more = json!({ "retry_after_ms": left, "holder": holder, "token": token,
        "fingerprint_differs": false });
    answer(index, None, refusal("in_progress", 409, more))
}

fn lease_lost(reason: &str, current: u64, index: u64) -> Outcome {
    let more = json!({ "reason": reason, "current_token": current });
    answer(index, Some(0), refusal("lease_lost", 412, more))
}

fn stolen(current: u64, index: u64) -> Outcome {
    lease_lost("stolen", current, index)
}

fn unknown() -> Outcome {
    Outcome::Unknown("the connection broke".to_owned())
}

/// A grant, a steal, a refused complete by the first holder, a complete by the second one, and a
/// replay.
fn good() -> Vec<Event> {
    vec![
        event((0, 1), acquire("a"), granted(1, 1, None)),
        event((2, 3), acquire("b"), in_progress(1, "a", 1, 2)),
        event((4, 5), acquire("b2"), granted(2, 6, Some((1, "a", 1)))),
        event((6, 7), complete(1, "late"), stolen(2, 7)),
        event((8, 9), Op::Get, held(2, "b2", 6, 7)),
        event((10, 11), complete(2, "r"), completed(2, 8)),
        event((12, 13), acquire("c"), replayed(2, "r", 8, 8)),
        event((14, 15), acquire("d"), granted(3, 60, None)),
    ]
}

#[track_caller]
fn passes(events: &[Event]) {
    assert_eq!(judge(events), Judgement::default());
}

#[track_caller]
fn finds(judgement: &Judgement, kind: Kind) {
    let kinds: Vec<Kind> = judgement.violations.iter().map(|found| found.kind).collect();
    assert!(kinds.contains(&kind), "{kind:?} is not in {:#?}", judgement.violations);
}

/// Asserts that both checkers find the violation.
#[track_caller]
fn both_find(events: &[Event], kind: Kind) {
    finds(&replay::replay(events), kind);
    finds(&search::search(events), kind);
}

#[test]
fn a_good_history_passes() {
    passes(&good());
}

#[test]
fn a_waiter_with_a_local_answer_may_have_had_a_grant_that_it_never_saw() {
    let mut body = replayed(3, "r", 12, 12).body().unwrap().clone();
    body["at"]["via"] = "local".into();
    let history = |granted_at: u64| {
        [
            event((0, 1), acquire("a"), granted(1, 1, None)),
            event((2, 9), acquire("waiter"), Outcome::Answered(body.clone())),
            event((4, 5), acquire("b"), granted(3, 11, Some((2, "waiter", granted_at)))),
            event((6, 7), complete(3, "r"), completed(3, 12)),
        ]
    };
    passes(&history(6));
    // Its lease counts like any other.
    assert!(!judge(&history(7)).violations.is_empty());
}

#[test]
fn overlapping_requests_may_take_effect_in_either_order() {
    passes(&[
        event((0, 9), acquire("a"), granted(1, 1, None)),
        event((0, 5), Op::Get, absent(0)),
        event((0, 4), Op::Get, held(1, "a", 1, 1)),
    ]);
}

#[test]
fn an_unknown_request_may_or_may_not_have_taken_effect() {
    let mut events = vec![event((0, 1), acquire("a"), unknown())];
    passes(&events);
    events.push(event((2, 3), Op::Get, held(7, "a", 1, 3)));
    passes(&events);
    events.push(event((4, 5), complete(7, "r"), unknown()));
    events.push(event((6, 7), extend(7), extended(7, 5)));
    passes(&events);
    events.push(event((8, 9), acquire("b"), replayed(7, "r", 9, 10)));
    passes(&events);
    events.pop();
    events.push(event((8, 9), acquire("b"), granted(9, 30, Some((7, "a", 1)))));
    passes(&events);
    events.pop();
    let shows = Outcome::Answered(json!({ "outcome": "acquired", "token": 8, "resumed": false,
        "lease_until_ms": now(6) + LEASE, "ttl_until_ms": now(6) + TTL, "took_over": null,
        "at": { "index": 6, "slot": 0, "term": 1, "now_ms": now(6) } }));
    events.push(event((8, 9), acquire("b"), shows));
    both_find(&events, Kind::DoubleGrant);
}

#[test]
fn an_unknown_acquire_may_follow_the_release_of_its_own_attempt() {
    passes(&[
        event((0, 1), acquire("a"), granted(1, 1, None)),
        event((2, 3), Op::Release { token: 1 }, released(2)),
        event((4, 5), acquire("a"), unknown()),
        event((6, 7), complete(1, "late"), stolen(2, 3)),
    ]);
}

#[test]
fn after_an_unknown_steal_the_first_attempt_gets_a_new_token() {
    let with = |token| {
        [
            event((0, 1), acquire("a"), granted(1, 1, None)),
            event((2, 9), acquire("b"), unknown()),
            event((3, 10), acquire_as("a2", "a"), unknown()),
            event((5, 6), Op::Get, held(token, "a2", 20, 21)),
        ]
    };
    passes(&with(3));
    // The unknown steal took token 2.
    finds(&replay::replay(&with(2)), Kind::StaleRead);
}

#[test]
fn an_unknown_acquire_may_resume_an_unknown_grant_until_its_ttl_has_passed() {
    let with = |resumed| {
        [
            event((0, 1), Op::Get, absent(1)),
            event((2, 50), acquire("a"), unknown()),
            event((3, 4), complete(9, "late"), stolen(1, 21)),
            event((5, 51), acquire_as("a2", "a"), unknown()),
            event((6, 7), acquire("c"), in_progress(1, "a", resumed, resumed + 1)),
        ]
    };
    // It was granted before index 21, so its ttl has passed at index 71.
    passes(&with(70));
    finds(&replay::replay(&with(71)), Kind::StaleRead);
}

#[test]
fn an_unknown_steal_comes_after_the_first_lease_and_lasts_for_its_own_ttl() {
    let with = |seen, gone| {
        [
            event((0, 1), acquire("a"), granted(1, 1, None)),
            event((2, 3), Op::Get, held(1, "a", 1, 2)),
            event((4, 9), acquire("b"), unknown()),
            event((5, 6), complete(1, "late"), stolen(2, seen)),
            event((7, 8), Op::Get, absent(gone)),
        ]
    };
    // The first lease ends at index 6. The ttl of the steal ends 50 indexes later.
    passes(&with(20, 56));
    finds(&replay::replay(&with(20, 55)), Kind::LostGrant);
    // The record exists at index 70, so the steal came after index 20. No answer shows when.
    passes(&with(70, 75));
}

#[test]
fn an_unknown_complete_keeps_the_result_for_the_ttl_of_the_acquire() {
    let with = |index| {
        [
            event((0, 1), acquire("a"), granted(1, 1, None)),
            event((2, 9), complete(1, "r"), unknown()),
            event((3, 4), Op::Release { token: 1 }, lease_lost("completed", 1, 52)),
            event((5, 6), Op::Get, absent(index)),
        ]
    };
    // The record was completed after index 2.
    passes(&with(54));
    both_find(&with(52), Kind::LostComplete);
}

#[test]
fn an_unknown_request_has_no_effect_before_it_is_sent() {
    let events = [
        event((0, 1), acquire("a"), granted(1, 1, None)),
        event((2, 3), Op::Get, absent(2)),
        event((4, 5), Op::Release { token: 1 }, unknown()),
    ];
    both_find(&events, Kind::LostGrant);
}

#[test]
fn an_unknown_extend_may_or_may_not_have_extended_the_lease() {
    let with = |index, stolen| {
        vec![
            event((0, 1), acquire("a"), granted(1, 1, None)),
            event((2, 3), extend(1), unknown()),
            event((4, 5), acquire("b"), granted(2, index, stolen)),
        ]
    };
    passes(&with(6, Some((1, "a", 1))));
    passes(&with(30, Some((1, "a", 1))));
    both_find(&with(5, Some((1, "a", 1))), Kind::EarlySteal);
    let mut seen = with(11, Some((1, "a", 1)));
    seen.insert(2, event((3, 4), extend(1), extended(1, 8)));
    both_find(&seen, Kind::EarlySteal);
}

#[test]
fn each_unknown_extend_may_keep_a_record_for_one_more_ttl() {
    let with = |index| {
        [
            event((0, 1), acquire("a"), granted(1, 1, None)),
            event((2, 3), extend(1), unknown()),
            event((4, 5), extend(1), unknown()),
            event((6, 7), acquire("b"), granted(2, index, Some((1, "a", 1)))),
        ]
    };
    passes(&with(150));
    assert_ne!(replay::replay(&with(151)).violations, []);
}

#[test]
fn a_stale_read_is_found() {
    let mut events = good();
    events.push(event((18, 19), Op::Get, held(1, "a", 1, 5)));
    both_find(&events, Kind::StaleRead);
}

#[test]
fn a_stale_read_with_a_fresh_log_index_is_found() {
    let mut events = good();
    events[4] = event((8, 9), Op::Get, held(1, "a", 1, 7));
    both_find(&events, Kind::StaleRead);
}

#[test]
fn a_double_grant_is_found() {
    let mut events = good();
    events.truncate(2);
    events.push(event((4, 5), acquire("b2"), granted(2, 3, None)));
    both_find(&events, Kind::DoubleGrant);
}

#[test]
fn an_early_steal_is_found() {
    let mut events = good();
    events.truncate(2);
    events.push(event((4, 5), acquire("b2"), granted(2, 5, Some((1, "a", 1)))));
    both_find(&events, Kind::EarlySteal);
}

#[test]
fn a_steal_that_ignores_an_extend_is_found() {
    let mut events = good();
    events.truncate(2);
    events.push(event((4, 5), extend(1), extended(1, 4)));
    events.push(event((6, 7), acquire("b2"), granted(2, 6, Some((1, "a", 1)))));
    both_find(&events, Kind::EarlySteal);
}

#[test]
fn a_lost_completion_is_found() {
    let mut events = good();
    events[6] = event((12, 13), acquire("c"), granted(3, 9, None));
    events.pop();
    both_find(&events, Kind::LostComplete);
    events[6] = event((12, 13), Op::Get, absent(9));
    both_find(&events, Kind::LostComplete);
    events[6] = event((12, 13), acquire("c"), replayed(2, "another", 8, 8));
    both_find(&events, Kind::WrongAnswer);
}

#[test]
fn a_lost_grant_is_found() {
    let mut events = good();
    events[1] = event((2, 3), Op::Get, absent(2));
    events.truncate(2);
    both_find(&events, Kind::LostGrant);
}

#[test]
fn a_token_that_is_granted_twice_is_found() {
    let mut events = good();
    events[7] = event((14, 15), acquire("d"), granted(2, 60, None));
    finds(&search::search(&events), Kind::TokenReuse);
    finds(&judge(&events), Kind::TokenReuse);
}

#[test]
fn an_accepted_late_write_is_found() {
    for write in [
        event((6, 7), complete(1, "late"), completed(1, 7)),
        event((6, 7), extend(1), extended(1, 7)),
        event((6, 7), Op::Release { token: 1 }, released(7)),
    ] {
        let mut events = good();
        events.truncate(3);
        events.push(write);
        both_find(&events, Kind::LateWrite);
    }
}

#[test]
fn a_refused_request_that_took_effect_is_found() {
    let refused = || Outcome::Refused("no_leader".to_owned());
    let mut events =
        vec![event((0, 1), acquire("a"), refused()), event((2, 3), Op::Get, held(1, "a", 1, 2))];
    both_find(&events, Kind::RefusedCommitted);
    events[0].outcome = unknown();
    passes(&events);
    let mut events = good();
    events[5].outcome = refused();
    events.truncate(7);
    both_find(&events, Kind::RefusedCommitted);
}

#[test]
fn a_release_that_is_undone_is_found() {
    let mut events = vec![
        event((0, 1), acquire("a"), granted(1, 1, None)),
        event((2, 3), Op::Release { token: 1 }, released(2)),
        event((4, 5), Op::Get, held(1, "a", 1, 3)),
    ];
    both_find(&events, Kind::ResurrectedRelease);
    events[1].outcome = unknown();
    passes(&events);
}

#[test]
fn a_replay_after_the_ttl_is_found() {
    let mut events = good();
    events[7] = event((14, 15), acquire("d"), replayed(2, "r", 8, 60));
    both_find(&events, Kind::WrongAnswer);
}

#[test]
fn a_counterexample_is_minimal_and_ends_with_the_impossible_answer() {
    let mut events = good();
    events.truncate(5);
    events.push(event((10, 11), acquire("c"), granted(3, 8, None)));
    events.push(event((12, 13), Op::Get, held(3, "c", 8, 9)));
    let found = search::search(&events).violations.remove(0);
    let marks: Vec<_> = found.witnesses.iter().map(|event| event.op.mark()).collect();
    assert_eq!(marks, [Some("a"), Some("b2"), Some("c")]);
}

#[test]
fn a_key_with_too_many_unknown_requests_is_undecided() {
    let unknown = |n| event((n, n + 1), acquire(&format!("u{n}")), unknown());
    let events: Vec<Event> = (0..70).map(unknown).collect();
    let judgement = judge(&events);
    assert_eq!((judgement.violations.len(), judgement.undecided.len()), (0, 2));
}

#[test]
fn only_an_abandon_lets_a_lease_be_stolen_early_and_then_it_cannot_be_extended() {
    let abandoned = answer(2, Some(0), json!({ "outcome": "abandoned" }));
    let mut events = vec![
        event((0, 1), acquire("a"), granted(1, 1, None)),
        event((2, 3), Op::Abandon { token: 1 }, abandoned.clone()),
        event((4, 5), extend(1), lease_lost("stolen", 1, 3)),
        event((6, 7), acquire_as("b", "a"), granted(2, 4, Some((1, "a", 1)))),
    ];
    passes(&events);
    events[1].outcome = unknown();
    passes(&events);
    events[1].outcome = abandoned;
    events[2].outcome = extended(1, 3);
    both_find(&events, Kind::WrongAnswer);
    events.drain(1..3);
    both_find(&events, Kind::EarlySteal);
}
