//! Checks that a waiter is not granted a record after its client has closed the connection. Such a
//! grant would block the record for a whole lease.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::history::{Event, HUNG_UP, Op, Outcome};
use crate::log::{Violations, answered};

/// The leader must know after this time that a waiter is gone, also if another node forwarded the
/// request. In nanoseconds.
const MARGIN: u64 = 1_000_000_000;

/// Finds grants to waiters whose connection was closed more than a second earlier.
///
/// Only for runs in which no node is paused or isolated. With such faults the leader may not learn
/// in time that the waiter is gone, and may grant it the record.
#[must_use]
pub fn never_granted(events: &[Event]) -> Violations {
    let mut gone: BTreeMap<&str, u64> = BTreeMap::new();
    for event in events {
        if let (Op::Acquire { mark, .. }, Outcome::Unknown(why)) = (&event.op, &event.outcome)
            && why == HUNG_UP
        {
            gone.insert(mark, event.ended);
        }
    }
    // For each answer: when its request started, and the cluster time at some later moment.
    let answers = answered(events);
    let mut starts: Vec<(u64, u64)> =
        answers.iter().map(|answer| (answer.event.started, answer.now_ms)).collect();
    starts.sort_unstable();
    let mut found = BTreeMap::new();
    for answer in &answers {
        for (mark, acquired_ms) in holders(answer.body) {
            let Some(ended) = gone.get(mark) else { continue };
            // A request that started after the margin was answered at an earlier cluster time than
            // the grant. So the grant came after the margin, too.
            let late = starts.iter().skip_while(|(started, _)| *started <= ended + MARGIN);
            if late.clone().any(|(_, now_ms)| *now_ms < acquired_ms) {
                let text = format!("{mark} had hung up, and was granted {}", answer.event.key);
                found.insert(mark.to_owned(), text);
            }
        }
    }
    found.into_values().collect()
}

/// The holders that an answer shows, and when each acquired the record.
fn holders(body: &Value) -> impl Iterator<Item = (&str, u64)> {
    [body, &body["took_over"]]
        .into_iter()
        .filter_map(|shown| Some((shown["holder"].as_str()?, shown["acquired_ms"].as_u64()?)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const MS: u64 = 1_000_000;

    fn event(op: Op, started: u64, ended: u64, outcome: Outcome) -> Event {
        let key = "k".to_owned();
        Event { process: 0, key, op, started: started * MS, ended: ended * MS, outcome }
    }

    fn got(index: u64, now_ms: u64, started: u64, holder: &str, acquired_ms: u64) -> Event {
        let at = json!({ "index": index, "slot": null, "term": 1, "now_ms": now_ms });
        let body = json!({ "state": "in_progress", "holder": holder, "acquired_ms": acquired_ms,
            "at": at });
        event(Op::Get, started, started + 1, Outcome::Answered(body))
    }

    fn hung_up(at: u64) -> Event {
        let (attempt, mark) = ("a".to_owned(), "gone".to_owned());
        let op = Op::Acquire { attempt, mark, lease_ms: 9, ttl_ms: 9 };
        event(op, at - 1, at, Outcome::Unknown(HUNG_UP.to_owned()))
    }

    #[test]
    fn a_grant_long_after_the_disconnect_is_found() {
        let held = got(5, 7000, 2500, "other", 100);
        let granted = got(9, 8000, 3000, "gone", 7500);
        let found = never_granted(&[hung_up(1000), held, granted]);
        assert_eq!(found, ["gone had hung up, and was granted k"]);
    }

    #[test]
    fn a_grant_that_may_have_come_in_time_is_allowed() {
        // No request was answered between the end of the connection and the grant, or only one that
        // started before the margin was over.
        let granted = got(9, 8000, 3000, "gone", 7500);
        assert!(never_granted(&[hung_up(1000), granted.clone()]).is_empty());
        let soon = got(5, 7000, 1900, "other", 100);
        assert!(never_granted(&[hung_up(1000), soon, granted]).is_empty());
    }

    #[test]
    fn a_grant_to_another_holder_is_allowed() {
        let held = got(5, 7000, 2500, "other", 100);
        let granted = got(9, 8000, 3000, "another", 7500);
        assert!(never_granted(&[hung_up(1000), held, granted]).is_empty());
    }
}
