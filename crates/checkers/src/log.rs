//! Checks that concern the whole log and not one key. Each is a pure function from a history to the
//! violations that it finds.
//!
//! They use no code of the state machine, only what the API promises about tokens, refusals and
//! `at`.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::history::{Event, Op, Outcome};

/// Descriptions of violations, for people.
pub type Violations = Vec<String>;

/// The place of an answer in log order. A read comes after all commands of its log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) index: u64,
    /// `u64::MAX` for a read.
    pub(crate) slot: u64,
}

impl Position {
    pub(crate) fn is_read(self) -> bool {
        self.slot == u64::MAX
    }
}

/// An answered request.
pub(crate) struct Answered<'a> {
    pub(crate) event: &'a Event,
    pub(crate) body: &'a Value,
    pub(crate) position: Position,
    pub(crate) term: u64,
    pub(crate) now_ms: u64,
}

pub(crate) fn answered(events: &[Event]) -> Vec<Answered<'_>> {
    let decided = events.iter().filter_map(|event| {
        let Outcome::Answered(body) = &event.outcome else { return None };
        let at = &body["at"];
        let slot = at["slot"].as_u64().unwrap_or(u64::MAX);
        Some(Answered {
            event,
            body,
            position: Position { index: at["index"].as_u64()?, slot },
            term: at["term"].as_u64()?,
            now_ms: at["now_ms"].as_u64()?,
        })
    });
    decided.collect()
}

/// All successful acquires in log order, resumed ones too.
fn acquired<'a>(answered: &'a [Answered<'a>]) -> Vec<&'a Answered<'a>> {
    let mut found: Vec<_> = answered.iter().filter(|a| a.body["outcome"] == "acquired").collect();
    found.sort_by_key(|a| a.position);
    found
}

fn is_fresh(a: &Answered<'_>) -> bool {
    a.body["resumed"] == false
}

/// The text of a payload in an answer.
#[must_use]
pub fn payload_text(body: &Value) -> Option<String> {
    let bytes = STANDARD.decode(body["payload"]["body"].as_str()?).ok()?;
    String::from_utf8(bytes).ok()
}

/// Every answer has an `at`.
#[must_use]
pub fn answers_have_at(events: &[Event]) -> Violations {
    let count = answered(events).len();
    let is_answered = |event: &&Event| matches!(event.outcome, Outcome::Answered(_));
    let all = events.iter().filter(is_answered).count();
    if count == all {
        Vec::new()
    } else {
        vec![format!("{} responses lack the field `at`", all - count)]
    }
}

/// Each log index has one term and one cluster time, and neither ever goes back. Each slot of an
/// entry has one command.
#[must_use]
pub fn log_is_consistent(events: &[Event]) -> Violations {
    let mut answers = answered(events);
    answers.sort_by_key(|a| a.position);
    let mut found = Vec::new();
    for pair in answers.windows(2) {
        let (a, b) = (&pair[0], &pair[1]);
        if a.term > b.term || a.now_ms > b.now_ms {
            found.push(format!("the time or the term went back: {:?} then {:?}", a.event, b.event));
        }
        if a.position.index == b.position.index && (a.term, a.now_ms) != (b.term, b.now_ms) {
            found.push(format!("two entries have the same index: {:?}, {:?}", a.event, b.event));
        }
        if a.position == b.position && !a.position.is_read() {
            found.push(format!("two responses have the same slot: {:?}, {:?}", a.event, b.event));
        }
    }
    found
}

/// A request that started after another one was answered comes later in the log.
#[must_use]
pub fn log_order_agrees_with_real_time(events: &[Event]) -> Violations {
    let answers = answered(events);
    let mut by_start: Vec<_> = answers.iter().collect();
    by_start.sort_by_key(|a| a.event.started);
    let mut by_end: Vec<_> = answers.iter().collect();
    by_end.sort_by_key(|a| a.event.ended);
    let mut ended = by_end.into_iter().peekable();
    let mut last: Option<&Answered<'_>> = None;
    let mut found = Vec::new();
    // A listing may be stale.
    for b in by_start.into_iter().filter(|b| b.event.op != Op::List) {
        while let Some(a) = ended.next_if(|a| a.event.ended < b.event.started) {
            if last.is_none_or(|last| last.position < a.position) {
                last = Some(a);
            }
        }
        let Some(a) = last else { continue };
        let follows = if b.position.is_read() {
            b.position.index >= a.position.index
        } else {
            b.position > a.position
        };
        if !follows {
            found.push(format!("stale response: {:?} had ended before {:?}", a.event, b.event));
        }
    }
    found
}

/// Tokens grow strictly in log order. Each token belongs to one attempt on one key.
#[must_use]
pub fn tokens_grow(events: &[Event]) -> Violations {
    let answers = answered(events);
    let mut found = Vec::new();
    let fresh: Vec<_> = acquired(&answers).into_iter().filter(|a| is_fresh(a)).collect();
    for pair in fresh.windows(2) {
        if pair[0].body["token"].as_u64() >= pair[1].body["token"].as_u64() {
            found.push(format!("tokens: {:?} then {:?}", pair[0].event, pair[1].event));
        }
    }
    let mut owners = BTreeMap::new();
    for a in answers.iter().filter(|a| a.body["outcome"] == "acquired") {
        let Op::Acquire { attempt, .. } = &a.event.op else { continue };
        let owner = (&a.event.key, attempt);
        let first = *owners.entry(a.body["token"].as_u64()).or_insert(owner);
        if first != owner {
            found.push(format!("{first:?} and {owner:?} got the same token"));
        }
    }
    found
}

/// A refused request has no effect: no answer ever shows its mark.
#[must_use]
pub fn refused_requests_have_no_effect(events: &[Event]) -> Violations {
    let mut refused = BTreeSet::new();
    let mut shown = Vec::new();
    for event in events {
        let changed = match &event.outcome {
            Outcome::Refused(_) => false,
            Outcome::Unknown(_) => true,
            Outcome::Answered(body) => {
                let holders = [&body["holder"], &body["took_over"]["holder"]];
                shown.extend(holders.into_iter().filter_map(|h| h.as_str().map(str::to_owned)));
                shown.extend(payload_text(body));
                body["code"].is_null()
            }
        };
        if let (Op::Acquire { mark, .. } | Op::Complete { mark, .. }, false) = (&event.op, changed)
        {
            refused.insert(mark.clone());
        }
    }
    shown.sort();
    shown.dedup();
    let wrong = shown.into_iter().filter(|mark| refused.contains(mark));
    wrong.map(|mark| format!("{mark} was refused, but took effect")).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn at(index: u64, slot: Option<u64>) -> Value {
        json!({ "index": index, "slot": slot, "term": 1, "now_ms": 1000 + index * 10 })
    }

    fn event(times: (u64, u64), op: Op, body: Value) -> Event {
        let (started, ended) = times;
        let (key, outcome) = ("k".to_owned(), Outcome::Answered(body));
        Event { process: started, key, op, started, ended, outcome }
    }

    fn acquire(times: (u64, u64), mark: &str, body: Value) -> Event {
        let attempt = format!("attempt of {mark}");
        event(
            times,
            Op::Acquire { attempt, mark: mark.to_owned(), lease_ms: 50, ttl_ms: 1000 },
            body,
        )
    }

    fn granted(token: u64, index: u64, took_over: Option<u64>) -> Value {
        let took_over = took_over.map(|token| json!({ "token": token, "holder": "a" }));
        json!({ "outcome": "acquired", "token": token, "resumed": false, "took_over": took_over,
            "lease_until_ms": 1050 + index * 10, "at": at(index, Some(0)) })
    }

    fn replay(token: u64, text: &str, index: u64) -> Value {
        json!({ "outcome": "replay", "token": token, "payload": { "body": STANDARD.encode(text) },
            "at": at(index, None) })
    }

    fn complete(times: (u64, u64), token: u64, mark: &str, body: Value) -> Event {
        event(times, Op::Complete { token, mark: mark.to_owned(), ttl_ms: None }, body)
    }

    fn good() -> Vec<Event> {
        vec![
            acquire((0, 1), "a", granted(1, 1, None)),
            acquire((2, 3), "b", granted(2, 6, Some(1))),
            complete((4, 5), 2, "r", json!({ "outcome": "completed", "at": at(7, Some(0)) })),
            acquire((6, 7), "c", replay(2, "r", 7)),
        ]
    }

    #[test]
    fn a_good_history_passes() {
        for check in
            [answers_have_at, log_is_consistent, tokens_grow, refused_requests_have_no_effect]
        {
            assert_eq!(check(&good()), Violations::new());
        }
    }

    fn caught(check: fn(&[Event]) -> Violations, events: &[Event]) {
        assert_eq!(check(events).len(), 1, "{events:?}");
    }

    #[test]
    fn a_stale_read_is_caught() {
        let mut events = good();
        events.push(event((8, 9), Op::Get, json!({ "state": "complete", "at": at(6, None) })));
        caught(log_order_agrees_with_real_time, &events);
    }

    #[test]
    fn a_write_decided_before_an_earlier_read_is_caught() {
        let mut events = good();
        events.push(event((8, 9), Op::Release { token: 2 }, json!({ "at": at(7, Some(1)) })));
        caught(log_order_agrees_with_real_time, &events);
    }

    #[test]
    fn a_token_that_does_not_grow_is_caught() {
        let mut events = good();
        events[1].outcome = Outcome::Answered(granted(1, 6, Some(1)));
        assert!(!tokens_grow(&events).is_empty());
    }

    #[test]
    fn a_refused_request_that_took_effect_is_caught() {
        let mut events = good();
        events.push(complete((4, 5), 2, "r", Value::Null));
        events[4].outcome = Outcome::Refused("no_leader".to_owned());
        caught(refused_requests_have_no_effect, &events);
        events[4].outcome = Outcome::Unknown("lost".to_owned());
        assert_eq!(refused_requests_have_no_effect(&events), Violations::new());
    }

    #[test]
    fn a_holder_whose_acquire_was_refused_is_caught() {
        let mut events = good();
        let held = json!({ "code": "in_progress", "holder": "a", "at": at(2, None) });
        events.push(acquire((1, 2), "b2", held));
        let shows = json!({ "code": "in_progress", "holder": "b2", "at": at(6, None) });
        events.push(acquire((3, 4), "d", shows));
        caught(refused_requests_have_no_effect, &events);
    }

    #[test]
    fn two_commands_in_one_slot_are_caught() {
        let mut events = good();
        events.push(event(
            (2, 3),
            Op::Extend { token: 2, lease_ms: 50 },
            json!({ "at": at(6, Some(0)) }),
        ));
        caught(log_is_consistent, &events);
    }
}
