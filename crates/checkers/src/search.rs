//! The second checker: searches for an order of each key's requests that explains all answers.
//!
//! It is the linearizability check of Wing and Gong (1993) with the improvement of Lowe (2017): no
//! configuration is visited twice. A configuration is the set of answered requests that have a
//! place in the order so far, and the states that the record may be in after them.
//!
//! A request can be next if every request that ended before its start has a place. The cluster
//! clock never goes back, so only the requests with the smallest cluster time are tried next. This
//! keeps the search narrow, and needs no log index. An unknown request is tried before each
//! answered one that it may precede, at any cluster time between those of its neighbours. It may
//! also be left out.

use std::collections::HashSet;

use super::kind;
use super::model::{Interval, Model};
use super::{Judgement, Kind, Violation, by_key};
use crate::history::{Event, Op, Outcome};
use crate::log::{Answered, answered};

/// The checker's name in verdicts.
const CHECKER: &str = "search";
/// The search for a key gives up after this number of configurations.
const MAX_CONFIGURATIONS: usize = 200_000;
/// The search for a key gives up if one configuration has more possible states.
const MAX_STATES: usize = 5_000;
/// The search for a key gives up if more of its requests have an unknown outcome.
const MAX_UNKNOWN: usize = 64;

/// Searches for an order of each key's requests.
#[must_use]
pub fn search(events: &[Event]) -> Judgement {
    let mut judgement = Judgement::default();
    for (key, events) in by_key(events) {
        match Search::of(&events).run() {
            Found::Order => {}
            Found::NoOrder { .. } => judgement.violations.push(counterexample(key, &events)),
            Found::TooMuch => judgement.undecided.push(format!("{CHECKER}: {key}: too many")),
        }
    }
    judgement
}

/// The result of a search.
enum Found {
    Order,
    /// There is no order. `states` are the possible states at the furthest point of the search.
    NoOrder {
        states: Vec<Model>,
    },
    TooMuch,
}

/// See the module's documentation.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Configuration {
    /// The answers that have a place, one bit for each.
    placed: Vec<u64>,
    clock_ms: u64,
    /// Each possible state, and the unknown requests that were applied in it, one bit for each.
    states: Vec<(Model, u64)>,
}

struct Search<'a> {
    answers: Vec<Answered<'a>>,
    /// Requests with an unknown outcome, without reads.
    unknown: Vec<&'a Event>,
}

impl<'a> Search<'a> {
    fn of(events: &[&'a Event]) -> Self {
        let mut answers: Vec<Answered<'a>> =
            events.iter().flat_map(|event| answered(std::slice::from_ref(*event))).collect();
        // A listing may be stale, so its place in the order says nothing.
        answers.retain(|a| a.event.op != Op::List);
        answers.sort_by_key(|a| a.event.started);
        let changes = |event: &&&Event| event.outcome.is_unknown() && !event.op.is_read();
        let unknown = events.iter().filter(changes).copied().collect();
        Self { answers, unknown }
    }

    fn run(&self) -> Found {
        if self.unknown.len() > MAX_UNKNOWN {
            return Found::TooMuch;
        }
        let words = self.answers.len().div_ceil(64);
        let first = Configuration {
            placed: vec![0; words],
            clock_ms: 0,
            states: vec![(Model::default(), 0)],
        };
        let mut known = HashSet::from([first.clone()]);
        let mut stack = vec![first];
        let mut furthest = (0, Vec::new());
        while let Some(configuration) = stack.pop() {
            let places: u32 = configuration.placed.iter().map(|word| word.count_ones()).sum();
            if places as usize == self.answers.len() {
                return Found::Order;
            }
            if places >= furthest.0 {
                let states = configuration.states.iter().map(|(model, _)| model.clone()).collect();
                furthest = (places, states);
            }
            for number in self.next(&configuration) {
                let Some(after) = self.place(&configuration, number) else { return Found::TooMuch };
                if !after.states.is_empty() && known.insert(after.clone()) {
                    stack.push(after);
                }
            }
            if known.len() > MAX_CONFIGURATIONS {
                return Found::TooMuch;
            }
        }
        Found::NoOrder { states: furthest.1 }
    }

    fn is_placed(configuration: &Configuration, number: usize) -> bool {
        configuration.placed[number / 64] & (1 << (number % 64)) != 0
    }

    /// The answers that can be next in the order.
    fn next(&self, configuration: &Configuration) -> Vec<usize> {
        let left =
            || (0..self.answers.len()).filter(|number| !Self::is_placed(configuration, *number));
        let first_end = left().map(|number| self.answers[number].event.ended).min();
        let now_ms = left().map(|number| self.answers[number].now_ms).min();
        left()
            .filter(|number| {
                let a = &self.answers[*number];
                Some(a.event.started) <= first_end && Some(a.now_ms) == now_ms
            })
            .collect()
    }

    /// Puts an answer next in the order. Unknown requests may have been applied before it. `None`
    /// if there are too many possible states.
    fn place(&self, configuration: &Configuration, number: usize) -> Option<Configuration> {
        let a = &self.answers[number];
        let now = Interval::between(configuration.clock_ms, a.now_ms);
        let left =
            (0..self.answers.len()).filter(|number| !Self::is_placed(configuration, *number));
        let first_end = left.map(|number| self.answers[number].event.ended).min()?;
        let mut before = configuration.states.clone();
        let mut next = 0;
        while let Some((model, applied)) = before.get(next).cloned() {
            next += 1;
            for (number, unknown) in self.unknown.iter().enumerate() {
                let bit = 1 << number;
                if applied & bit != 0 || unknown.started > first_end {
                    continue;
                }
                for guess in model.after_unknown(&unknown.op, now) {
                    let after = (guess, applied | bit);
                    if !before.contains(&after) {
                        before.push(after);
                    }
                }
            }
            if before.len() > MAX_STATES {
                return None;
            }
        }
        let mut states: Vec<(Model, u64)> = Vec::new();
        for (model, applied) in before {
            for after in model.after_answer(&a.event.op, a.now_ms, a.body) {
                let after = (after, applied);
                if !states.contains(&after) {
                    states.push(after);
                }
            }
        }
        let mut placed = configuration.placed.clone();
        placed[number / 64] |= 1 << (number % 64);
        Some(Configuration { placed, clock_ms: a.now_ms, states })
    }
}

/// If the requests have no order: the possible states at the furthest point of the search.
fn states_without_order(events: &[Event]) -> Option<Vec<Model>> {
    let events: Vec<&Event> = events.iter().collect();
    match Search::of(&events).run() {
        Found::NoOrder { states } => Some(states),
        Found::Order | Found::TooMuch => None,
    }
}

/// The history of a key up to a moment. Requests in flight at that moment have an unknown outcome.
fn until(events: &[&Event], moment: u64) -> Vec<Event> {
    let begun = events.iter().filter(|event| event.started <= moment);
    let seen = begun.map(|event| match &event.outcome {
        Outcome::Answered(_) if event.ended > moment => {
            let outcome = Outcome::Unknown("not answered yet".to_owned());
            Event { outcome, ended: u64::MAX, ..(*event).clone() }
        }
        Outcome::Answered(_) | Outcome::Refused(_) | Outcome::Unknown(_) => (*event).clone(),
    });
    seen.collect()
}

/// Whether the request changed no record. If it is left out, the rest is no less possible.
fn changes_nothing(event: &Event) -> bool {
    match &event.outcome {
        Outcome::Answered(body) => {
            event.op.is_read() || !body["code"].is_null() || body["outcome"] == "replay"
        }
        Outcome::Refused(_) => true,
        Outcome::Unknown(_) => event.op.is_read(),
    }
}

/// The shortest beginning of a key's history that has no order, without reads and refusals that are
/// not needed to show this.
fn counterexample(key: &str, events: &[&Event]) -> Violation {
    let mut ends: Vec<u64> = events.iter().filter_map(answered_at).collect();
    ends.sort_unstable();
    // A beginning without an order gets none by later requests. So a binary search finds the
    // shortest one.
    let possible = |end: &u64| states_without_order(&until(events, *end)).is_none();
    let end = ends.get(ends.partition_point(possible)).or(ends.last()).copied();
    let mut left = until(events, end.unwrap_or(u64::MAX));
    let mut states = states_without_order(&left);
    if states.is_none() {
        // The search gave up on the short history, so the whole one is shown.
        left = events.iter().map(|event| (*event).clone()).collect();
    }
    let mut number = left.len();
    while number > 0 && states.is_some() {
        number -= 1;
        let event = &left[number];
        if Some(event.ended) == end || !changes_nothing(event) {
            continue;
        }
        let mut fewer = left.clone();
        fewer.remove(number);
        if let Some(then) = states_without_order(&fewer) {
            (left, states) = (fewer, Some(then));
        }
    }
    left.sort_by_key(|event| (Some(event.ended) == end, event.started));
    let (kind, text) = match left.last() {
        Some(wrong) => {
            let states: Vec<_> = states.iter().flatten().map(Model::record_state).collect();
            let kind = kind::classify(events, wrong, &states);
            (kind, format!("no order of the requests explains {wrong:?}"))
        }
        None => (Kind::WrongAnswer, "no order".to_owned()),
    };
    Violation { checker: CHECKER, kind, key: Some(key.to_owned()), text, witnesses: left }
}

fn answered_at(event: &&Event) -> Option<u64> {
    event.outcome.body().map(|_| event.ended)
}
