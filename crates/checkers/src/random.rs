//! Random histories of a correct store. Both checkers must accept them, and must find a single
//! answer that was changed.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use tenure_api::Response;
use tenure_api::frame::Decided;
use tenure_state_machine::{
    At, ClusterVersion, Counters, Entry, MemoryStore, Name, Store as _, apply,
};

use super::{Judgement, judge, replay, search};
use crate::history::{Event, Op, Outcome, command_of};

/// Histories for each kind of change.
const HISTORIES: u64 = 150;
/// Histories that are checked without a change.
const RIGHT: u64 = 1_000;
const REQUESTS: usize = 60;
const KEYS: [&str; 2] = ["k", "l"];

/// A store whose commands are applied one after the other, and processes that send to it.
struct Run {
    rng: StdRng,
    /// In this number of requests, on average one is refused, and two end with an unknown outcome.
    /// One of these two took effect.
    one_in: u64,
    counters: Counters,
    store: MemoryStore,
    index: u64,
    free_at: BTreeMap<u64, u64>,
    processes: u64,
    tokens: Vec<u64>,
    attempts: Vec<String>,
    events: Vec<Event>,
    /// The answers of unknown requests, by their place in `events`.
    hidden: BTreeMap<usize, Value>,
}

impl Run {
    fn new(seed: u64, one_in: u64) -> Self {
        let counters = Counters { clock_ms: 1000, ..Counters::default() };
        Self {
            rng: StdRng::seed_from_u64(seed),
            one_in,
            counters,
            store: MemoryStore::default(),
            index: 0,
            free_at: (0..4).map(|process| (process, 0)).collect(),
            processes: 4,
            tokens: vec![1],
            attempts: vec!["first".to_owned()],
            events: Vec::new(),
            hidden: BTreeMap::new(),
        }
    }

    fn op(&mut self, number: usize) -> Op {
        let mark = format!("m{number}");
        let token =
            *self.tokens[self.tokens.len().saturating_sub(4)..].choose(&mut self.rng).unwrap();
        let lease_ms = self.rng.random_range(2..60);
        match self.rng.random_range(0..13) {
            0..4 => {
                let attempt = match self.rng.random_range(0..4) {
                    0 => self.attempts.iter().rev().take(3).choose(&mut self.rng).unwrap().clone(),
                    _ => format!("a{number}"),
                };
                self.attempts.push(attempt.clone());
                Op::Acquire { attempt, mark, lease_ms, ttl_ms: self.rng.random_range(20..120) }
            }
            4 => Op::Complete { token, mark, ttl_ms: Some(lease_ms) },
            5 => Op::Complete { token, mark, ttl_ms: None },
            6 => Op::Release { token },
            7 => Op::Extend { token, lease_ms },
            8 => Op::Wait { timeout_ms: lease_ms },
            9 => Op::List,
            10 => Op::Abandon { token },
            _ => Op::Get,
        }
    }

    /// Applies a request, and returns its answer.
    fn decide(&mut self, name: &Name, op: &Op) -> Value {
        self.counters.clock_ms += self.rng.random_range(0..12);
        let now_ms = self.counters.clock_ms;
        self.index += 1;
        let Some(command) = command_of(op, name.clone()) else {
            // A read of the present time commits a tick.
            let record = self.store.get(name).unwrap();
            let at = At { index: self.index, slot: None, term: 1, now_ms, via: None };
            return replay::read(op, name, record.as_deref(), at);
        };
        let entry = Entry { stamp_ms: now_ms, commands: vec![command] };
        let answer = apply(&mut self.counters, &mut self.store, &entry).unwrap().answers.remove(0);
        let at = At { index: self.index, slot: Some(0), term: 1, now_ms, via: None };
        let response = Response::decided(&Decided { answer, at });
        serde_json::from_slice(&response.body).unwrap()
    }

    fn send(&mut self, number: usize) {
        let moment = 1000 * (number as u64 + 10);
        let free: Vec<u64> =
            self.free_at.iter().filter(|(_, at)| **at < moment - 1).map(|(p, _)| *p).collect();
        let Some(process) = free.choose(&mut self.rng).copied() else { return };
        let started = self.rng.random_range(self.free_at[&process].max(moment - 4000) + 1..moment);
        let ended = self.rng.random_range(moment + 1..moment + 4000);
        self.free_at.insert(process, ended);
        let key = *KEYS.choose(&mut self.rng).unwrap();
        let op = self.op(number);
        let outcome = match self.rng.random_range(0..self.one_in) {
            0 => Outcome::Refused("no_leader".to_owned()),
            1 => Outcome::Unknown("never happened".to_owned()),
            case => {
                let body = self.decide(&Name::new("s", key).unwrap(), &op);
                self.tokens.extend(body["token"].as_u64().filter(|_| case != 2));
                match case {
                    2 => {
                        self.hidden.insert(self.events.len(), body);
                        Outcome::Unknown("happened".to_owned())
                    }
                    _ => Outcome::Answered(body),
                }
            }
        };
        if outcome.is_unknown() {
            self.free_at.remove(&process);
            self.free_at.insert(self.processes, ended);
            self.processes += 1;
        }
        let key = key.to_owned();
        self.events.push(Event { process, key, op, started, ended, outcome });
    }

    fn history(seed: u64) -> Self {
        Self::with(seed, 25)
    }

    fn with(seed: u64, one_in: u64) -> Self {
        let mut run = Self::new(seed, one_in);
        // The cluster is upgraded before the history, in its middle, or never.
        let upgrade_at = REQUESTS / 2 * usize::try_from(seed % 3).unwrap();
        for number in 0..REQUESTS {
            if number == upgrade_at {
                run.counters.version = ClusterVersion::NEWEST;
            }
            run.send(number);
        }
        run
    }
}

#[test]
fn both_checkers_accept_right_histories() {
    for seed in 0..RIGHT {
        let run = Run::history(seed);
        assert_eq!(judge(&run.events), Judgement::default(), "seed {seed}");
    }
}

#[test]
fn both_checkers_accept_right_histories_with_many_unknown_requests() {
    let mut undecided = 0;
    for seed in 0..RIGHT {
        let judgement = judge(&Run::with(seed, 10).events);
        assert_eq!(judgement.violations, [], "seed {seed}");
        undecided += u64::from(!judgement.undecided.is_empty());
    }
    // The checkers may give up, but rarely.
    assert!(undecided <= RIGHT / 1000, "{undecided}");
}

/// Changes one answer. Returns `false` if the history has no suitable answer.
type Change = fn(&mut Run) -> bool;

/// Some answer that is no listing. The search does not check listings.
fn answer_where(run: &mut Run, is: impl Fn(&Event, &Value) -> bool) -> Option<&mut Value> {
    any_answer_where(run, |event, body| event.op != Op::List && is(event, body))
}

fn any_answer_where(run: &mut Run, is: impl Fn(&Event, &Value) -> bool) -> Option<&mut Value> {
    let places = run.events.iter().enumerate().filter_map(|(place, event)| {
        event.outcome.body().filter(|body| is(event, body)).map(|_| place)
    });
    let places: Vec<usize> = places.collect();
    let place = *places.choose(&mut run.rng)?;
    match &mut run.events[place].outcome {
        Outcome::Answered(body) => Some(body),
        Outcome::Refused(_) | Outcome::Unknown(_) => None,
    }
}

fn a_longer_lease(run: &mut Run) -> bool {
    let granted = |_: &Event, body: &Value| body["outcome"] == "acquired";
    let Some(body) = answer_where(run, granted) else { return false };
    body["lease_until_ms"] = (body["lease_until_ms"].as_u64().unwrap() + 1).into();
    true
}

fn an_old_token(run: &mut Run) -> bool {
    let late = |_: &Event, body: &Value| {
        body["outcome"] == "acquired" && body["resumed"] == false && body["token"] != 1
    };
    let Some(body) = answer_where(run, late) else { return false };
    body["token"] = 1.into();
    true
}

fn a_release_without_the_lease(run: &mut Run) -> bool {
    let refused = |event: &Event, body: &Value| {
        matches!(event.op, Op::Release { .. }) && !body["code"].is_null()
    };
    let Some(body) = answer_where(run, refused) else { return false };
    *body = json!({ "outcome": "released", "at": body["at"] });
    true
}

fn another_holder(run: &mut Run) -> bool {
    let held = |_: &Event, body: &Value| body["holder"].is_string();
    let Some(body) = answer_where(run, held) else { return false };
    body["holder"] = "nobody".into();
    true
}

fn a_forgotten_record(run: &mut Run) -> bool {
    let seen = |event: &Event, body: &Value| event.op == Op::Get && body["code"].is_null();
    let Some(body) = answer_where(run, seen) else { return false };
    *body = json!({ "status": 404, "code": "absent", "outcome": "refused", "retryable": false,
        "at": body["at"] });
    true
}

fn a_grant_without_a_steal(run: &mut Run) -> bool {
    let stolen = |_: &Event, body: &Value| body["took_over"].is_object();
    let Some(body) = answer_where(run, stolen) else { return false };
    body["took_over"] = Value::Null;
    true
}

fn another_result(run: &mut Run) -> bool {
    let done = |_: &Event, body: &Value| body["payload"].is_object();
    let Some(body) = answer_where(run, done) else { return false };
    body["payload"]["body"] = "bm9uZQ==".into();
    true
}

const CHANGES: [(&str, Change); 7] = [
    ("a longer lease", a_longer_lease),
    ("an old token", an_old_token),
    ("a release without the lease", a_release_without_the_lease),
    ("another holder", another_holder),
    ("a forgotten record", a_forgotten_record),
    ("a grant without a steal", a_grant_without_a_steal),
    ("another result", another_result),
];

#[test]
fn both_checkers_find_a_single_changed_answer() {
    for (what, change) in CHANGES {
        let (mut made, mut by_replay, mut by_search) = (0, 0, 0);
        for seed in 0..HISTORIES {
            let mut run = Run::history(seed);
            if change(&mut run) {
                made += 1;
                by_replay += usize::from(!replay::replay(&run.events).violations.is_empty());
                by_search += usize::from(!search::search(&run.events).violations.is_empty());
            }
        }
        eprintln!("{what}: {by_replay} by the replay, {by_search} by the search, of {made}");
        assert!(made > 20, "{what} was tried {made} times");
        // Some changes make no wrong history. An unknown acquire may have held the record that the
        // changed release released. An unknown release may explain a record that is missing.
        assert!(by_replay * 10 >= made * 9 && by_search * 10 >= made * 9, "{what}");
    }
}

/// The listing may be older than the answers before it, but not different from the log.
#[test]
fn the_replay_finds_a_wrong_record_in_a_listing() {
    let (mut made, mut found) = (0, 0);
    for seed in 0..HISTORIES {
        let mut run = Run::history(seed);
        let shown = |event: &Event, body: &Value| event.op == Op::List && body["code"].is_null();
        let Some(body) = any_answer_where(&mut run, shown) else { continue };
        body["token"] = (body["token"].as_u64().unwrap() + 1).into();
        made += 1;
        found += usize::from(!replay::replay(&run.events).violations.is_empty());
    }
    assert!(made > 20 && found * 10 >= made * 9, "{found} of {made}");
}

#[test]
fn both_checkers_find_a_refused_request_that_took_effect() {
    let mut found = 0;
    for seed in 0..HISTORIES {
        let mut run = Run::history(seed);
        let granted = |body: &Value| body["outcome"] == "acquired" && body["resumed"] == false;
        for (place, body) in run.hidden.clone() {
            let mark = run.events[place].op.mark().map(str::to_owned);
            let seen = run.events.iter().filter(|event| event.op != Op::List);
            let shows = seen.filter_map(|event| event.outcome.body()).any(|body| {
                body["holder"].as_str() == mark.as_deref()
                    || body["took_over"]["holder"].as_str() == mark.as_deref()
            });
            if granted(&body) && shows {
                run.events[place].outcome = Outcome::Refused("no_leader".to_owned());
                assert!(!replay::replay(&run.events).violations.is_empty(), "seed {seed}");
                assert!(!search::search(&run.events).violations.is_empty(), "seed {seed}");
                found += 1;
            }
        }
    }
    assert!(found > 10, "{found}");
}
