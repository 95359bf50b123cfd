//! The third checker: answers that a node gave by itself although it does not lead (`via` is `local`).
//!
//! Such a node may be behind, so the log index of its answer says nothing about real time. But it only
//! hands out results of COMPLETE records, and these stay the same until they expire. So an answer is
//! right at any time between the completion and the end of the record, and wrong after that.
//!
//! An acquire that waits is also forwarded. The leader may grant it, and this answer may be lost. When
//! the lease was stolen and the record is complete, the node answers with that result. So such an
//! acquire has a second half with an unknown outcome: see [`forwarded`].

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{Event, Op, Outcome};
use crate::log::{answered, payload_text};
use crate::{Judgement, Kind, Violation};

/// The checker's name in verdicts.
const CHECKER: &str = "local";

/// Whether a node gave this answer by itself. A listing always comes from one node, and is judged by
/// its log index.
#[must_use]
pub fn is_local(event: &Event) -> bool {
    event.op != Op::List && event.outcome.body().is_some_and(|body| body["at"]["via"] == "local")
}

/// Checks all local answers against the other requests of the history.
#[must_use]
pub fn check(events: &[Event]) -> Judgement {
    let (local, others): (Vec<&Event>, Vec<&Event>) = events.iter().partition(|e| is_local(e));
    let completes = completes(&others);
    let clocks = clocks(&others);
    let found = local.into_iter().filter_map(|event| {
        let wrong = |kind, text: &str, witnesses: Vec<Event>| {
            let (key, text) = (Some(event.key.clone()), format!("{text}: {event:?}"));
            Some(Violation { checker: CHECKER, kind, key, text, witnesses })
        };
        let body = event.outcome.body()?;
        let (Some(token), Some(expires_ms)) = (body["token"].as_u64(), body["expires_ms"].as_u64())
        else {
            return wrong(Kind::WrongAnswer, "the local replay has no result", vec![event.clone()]);
        };
        let made = completes.get(&(event.key.as_str(), token)).into_iter().flatten();
        let shown = payload_text(body);
        let mut made =
            made.filter(|one| one.started <= event.ended && one.op.mark() == shown.as_deref());
        if made.next().is_none() {
            return wrong(Kind::WrongAnswer, "no request stored this result", vec![event.clone()]);
        }
        // The latest cluster time that was known before the request started.
        let before = clocks.partition_point(|(ended, ..)| *ended < event.started);
        let (_, now_ms, shows) = clocks.get(before.checked_sub(1)?)?;
        if *now_ms < expires_ms {
            return None;
        }
        wrong(Kind::StaleRead, "the record had expired", vec![(*shows).clone(), event.clone()])
    });
    Judgement { violations: found.collect(), undecided: Vec::new() }
}

/// The acquires of `keys` that got a local answer and may also have been granted, as requests with an
/// unknown outcome. These are the ones that started before the completion was acknowledged.
#[must_use]
pub fn forwarded(events: &[Event], keys: &BTreeSet<&str>) -> Vec<Event> {
    let of_keys = events.iter().filter(|event| keys.contains(event.key.as_str()));
    let (local, others): (Vec<&Event>, Vec<&Event>) = of_keys.partition(|event| is_local(event));
    let completes = completes(&others);
    let acquires = local.into_iter().filter(|event| matches!(event.op, Op::Acquire { .. }));
    let early = acquires.filter_map(|event| {
        let token = event.outcome.body()?["token"].as_u64()?;
        let made = completes.get(&(event.key.as_str(), token))?;
        let is_late = made.iter().any(|one| !one.outcome.is_unknown() && one.ended < event.started);
        let outcome = Outcome::Unknown("it was forwarded, but its node responded first".to_owned());
        (!is_late).then(|| Event { outcome, ..event.clone() })
    });
    early.collect()
}

/// The requests that may have completed a record, by its key and their token.
fn completes<'a>(events: &[&'a Event]) -> BTreeMap<(&'a str, u64), Vec<&'a Event>> {
    let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for event in events {
        let Op::Complete { token, .. } = &event.op else { continue };
        let may_have = match &event.outcome {
            Outcome::Answered(body) => body["code"].is_null(),
            Outcome::Unknown(_) => true,
            Outcome::Refused(_) => false,
        };
        if may_have {
            found.entry((event.key.as_str(), *token)).or_default().push(*event);
        }
    }
    found
}

/// When each answer ended, the latest cluster time that was shown until then, and the answer that
/// shows it.
fn clocks<'a>(events: &[&'a Event]) -> Vec<(u64, u64, &'a Event)> {
    let shown = events.iter().flat_map(|event| {
        let now_ms = answered(std::slice::from_ref(*event)).first().map(|a| a.now_ms);
        now_ms.map(|now_ms| (event.ended, now_ms, *event))
    });
    let mut clocks: Vec<_> = shown.collect();
    clocks.sort_by_key(|(ended, ..)| *ended);
    let mut latest: Option<(u64, &Event)> = None;
    for (_, now_ms, event) in &mut clocks {
        match latest {
            Some((later_ms, shows)) if later_ms > *now_ms => (*now_ms, *event) = (later_ms, shows),
            Some(_) | None => latest = Some((*now_ms, *event)),
        }
    }
    clocks
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use serde_json::{Value, json};

    use super::*;

    fn event(times: (u64, u64), op: Op, outcome: Outcome) -> Event {
        let (started, ended) = times;
        Event { process: started, key: "k".to_owned(), op, started, ended, outcome }
    }

    fn at(now_ms: u64, via: &str) -> Value {
        json!({ "index": now_ms, "slot": null, "term": 1, "now_ms": now_ms, "via": via })
    }

    fn completed(outcome: Outcome) -> Event {
        event((0, 10), Op::Complete { token: 7, mark: "r".to_owned(), ttl_ms: None }, outcome)
    }

    fn replay(times: (u64, u64), text: &str) -> Event {
        let body = json!({ "state": "complete", "token": 7, "expires_ms": 500,
            "payload": { "body": STANDARD.encode(text) }, "at": at(100, "local") });
        event(times, Op::Get, Outcome::Answered(body))
    }

    fn shows(times: (u64, u64), now_ms: u64) -> Event {
        let body = json!({ "code": "absent", "at": at(now_ms, "forwarded") });
        event(times, Op::Get, Outcome::Answered(body))
    }

    fn kinds(events: &[Event]) -> Vec<Kind> {
        check(events).violations.into_iter().map(|violation| violation.kind).collect()
    }

    #[test]
    fn a_result_is_right_from_its_completion_until_it_is_seen_to_have_expired() {
        let done = || completed(Outcome::Unknown("lost".to_owned()));
        assert_eq!(kinds(&[done(), shows((20, 30), 499), replay((40, 50), "r")]), []);
        assert_eq!(kinds(&[done(), shows((20, 45), 500), replay((40, 50), "r")]), []);
        let late = [done(), shows((20, 30), 500), shows((31, 32), 400), replay((40, 50), "r")];
        assert_eq!(kinds(&late), [Kind::StaleRead]);
    }

    #[test]
    fn a_result_that_no_request_has_made_is_wrong() {
        let refused = completed(Outcome::Refused("no_leader".to_owned()));
        assert_eq!(kinds(&[refused, replay((40, 50), "r")]), [Kind::WrongAnswer]);
        let other = completed(Outcome::Unknown("lost".to_owned()));
        assert_eq!(kinds(&[other, replay((40, 50), "s")]), [Kind::WrongAnswer]);
    }
}
