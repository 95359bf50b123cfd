//! The first checker: replays the answers of each key in log order on the real state machine.
//!
//! It trusts the log index and slot in `at`, and requires each answer to be exactly what the state
//! machine answers. A request with an unknown outcome has no place in the log: it was applied at
//! some point after its start, or never. So the checker keeps a set of states that the record may
//! be in. Before each answer it adds the states that unknown requests may have made by then. Then
//! it keeps those in which the state machine gives this answer. If there are none, the answer is a
//! violation.
//!
//! The cluster time of an unknown request must be guessed, and the token of an unknown acquire too.
//! The token is one that an answer shows, or the next free one. These times are tried:
//!
//! 1. the time of the previous command or read, and each deadline of the record between that time
//!    and the next answer;
//! 2. each time at which the request would write a time or a deadline that some answer shows;
//! 3. for each answer, the earliest time at which the request's lease or ttl would end after it;
//! 4. the same for each other unknown request, and the last moment before each deadline, at which
//!    a renewal keeps the record for a later one.
//!
//! The earliest times are enough: all constraints are minimum or maximum distances between two
//! times, and such constraints have a smallest solution if they have any. Times 3 and 4 are many,
//! so they are tried only if the others explain nothing. A time that depends on a second unknown
//! request, whose time depends on a third, is not tried: such a history would be called wrong. The
//! tests' random histories have no such case. Requests that do not change the record add no state,
//! so the set stays small.
//!
//! A history does not show the cluster version, which an upgrade raises at an unknown time. So a
//! state also branches at each command whose effect depends on the version.

use std::collections::BTreeSet;

use serde_json::Value;
use tenure_api::frame::{Decided, Waited};
use tenure_api::{Listed, Response, View};
use tenure_state_machine::limits::{TOKEN_MAX, TTL_DEFAULT_MS};
use tenure_state_machine::{
    At, Attempt, ClusterVersion, Command, Counters, Entry, MemoryStore, Name, Record, State,
    Store as _, apply, time, visible,
};

use super::kind::{self, RecordState};
use super::{Judgement, Kind, Violation, by_key};
use crate::history::{Event, Op, command_of, listed};
use crate::log::{self, Answered, answered};

/// The checker's name in verdicts.
const CHECKER: &str = "replay";
/// The replay of a key gives up if its record has more possible states.
const MAX_STATES: usize = 20_000;
/// The replay of a key gives up if more of its requests have an unknown outcome.
const MAX_UNKNOWN: usize = 64;
/// Stands for the smallest token that the cluster may grant next.
const NEXT_TOKEN: u64 = 0;
/// Members of a problem that are for people.
const PROSE: [&str; 3] = ["type", "title", "detail"];

/// Replays the log of each key, and checks that the log order agrees with real time.
#[must_use]
pub fn replay(events: &[Event]) -> Judgement {
    let mut judgement = Judgement::default();
    for text in log::log_order_agrees_with_real_time(events) {
        judgement.violations.push(Violation {
            checker: CHECKER,
            kind: Kind::StaleRead,
            key: None,
            text,
            witnesses: Vec::new(),
        });
    }
    for (key, events) in by_key(events) {
        let mut run = Replay::of(key, &events, Times::Shown).run();
        for more in [Times::UntilAnswer, Times::UntilUnknown] {
            if let Err(Stop::Impossible { .. }) = run {
                run = Replay::of(key, &events, more).run();
            }
        }
        match run {
            Ok(()) => {}
            Err(Stop::Impossible { answer, states }) => {
                judgement.violations.push(violation(key, &events, answer, &states));
            }
            Err(Stop::TooMuch) => judgement.undecided.push(format!("{CHECKER}: {key}: too many")),
        }
    }
    judgement
}

fn violation(key: &str, events: &[&Event], wrong: &Event, states: &[PossibleState]) -> Violation {
    let record_states: Vec<RecordState> = states.iter().map(PossibleState::record_state).collect();
    let body = wrong.outcome.body();
    let index = body.and_then(|body| body["at"]["index"].as_u64());
    let index_of =
        |event: &Event| event.outcome.body().and_then(|body| body["at"]["index"].as_u64());
    let before = events.iter().filter(|event| match index_of(event) {
        Some(before) => Some(before) <= index,
        None => event.outcome.is_unknown() && event.started < wrong.ended,
    });
    let mut witnesses: Vec<Event> =
        before.filter(|event| **event != wrong).map(|event| (*event).clone()).collect();
    witnesses.sort_by_key(|event| index_of(event).unwrap_or(u64::MAX));
    witnesses.push(wrong.clone());
    let expected = states.first().and_then(|possible| {
        let answered = answered(std::slice::from_ref(wrong));
        Some(possible.answer(&Name::new("s", key).ok()?, answered.first()?).pop()?.1)
    });
    Violation {
        checker: CHECKER,
        kind: kind::classify(events, wrong, &record_states),
        key: Some(key.to_owned()),
        text: format!("the log says {}, not {wrong:?}", expected.unwrap_or_default()),
        witnesses,
    }
}

/// Which cluster times are tried for unknown requests. The numbers are those of the module's list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Times {
    /// 1 and 2.
    Shown,
    /// 1 to 3.
    UntilAnswer,
    /// All.
    UntilUnknown,
}

/// Why a replay ended early.
enum Stop<'a> {
    /// None of the record's possible states gives this answer.
    Impossible {
        answer: &'a Event,
        states: Vec<PossibleState>,
    },
    TooMuch,
}

/// A state that a record may be in.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct PossibleState {
    record: Option<Record>,
    /// The cluster clock at the last applied command or read.
    clock_ms: u64,
    /// The largest token that this record has had.
    last_token: u64,
    /// The cluster has at least this version.
    version: ClusterVersion,
    /// The unknown requests that were applied, one bit for each.
    applied: u64,
    /// An unknown acquire made the current grant, and no answer has come since.
    is_unseen_grant: bool,
    /// The attempt that held the record before that grant.
    previous_attempt: Option<Attempt>,
}

impl PossibleState {
    fn record_state(&self) -> RecordState {
        match &self.record {
            None => RecordState::Absent,
            Some(Record { token, state: State::InProgress { .. }, .. }) => {
                RecordState::InProgress { token: token.get() }
            }
            Some(Record { token, state: State::Complete { .. }, .. }) => {
                RecordState::Complete { token: token.get() }
            }
        }
    }

    /// Applies a command, and again after an upgrade if that gives another record.
    fn apply(&self, command: &Command, now_ms: u64, token: u64) -> Vec<(Self, Decided)> {
        let mut versions = vec![self.version, ClusterVersion::NEWEST];
        versions.dedup();
        let apply = |version| self.apply_under(version, command, now_ms, token);
        let mut results: Vec<_> = versions.into_iter().map(apply).collect();
        results.dedup_by(|upgraded, before| upgraded.0.record == before.0.record);
        results
    }

    /// A new grant gets `token`, or the next one if `token` is too small.
    fn apply_under(
        &self,
        version: ClusterVersion,
        command: &Command,
        now_ms: u64,
        token: u64,
    ) -> (Self, Decided) {
        let name = command.name().unwrap();
        let mut store = MemoryStore::default();
        let seen = visible(self.record.as_ref(), now_ms);
        store.replace(name, None, seen.cloned()).unwrap();
        let last_token = self.last_token.max(token.saturating_sub(1));
        let mut counters =
            Counters { clock_ms: now_ms, last_token, version, ..Counters::default() };
        let entry = Entry { stamp_ms: now_ms, commands: vec![command.clone()] };
        let answer = apply(&mut counters, &mut store, &entry).unwrap().answers.remove(0);
        let is_granted = counters.last_token > last_token;
        let last_token = if is_granted { counters.last_token } else { self.last_token };
        let record = store.get(name).unwrap().map(|record| (*record).clone());
        let at = At { index: 0, slot: None, term: 0, now_ms, via: None };
        let after = Self { record, clock_ms: now_ms, last_token, version, ..self.clone() };
        (after, Decided { answer, at })
    }

    /// Each state after an answered request, with the answer that the state machine gives.
    fn answer(&self, name: &Name, a: &Answered<'_>) -> Vec<(Self, Value)> {
        let token = a.body["token"].as_u64().filter(|token| (1..=TOKEN_MAX).contains(token));
        let Some(command) = command_of(&a.event.op, name.clone()) else {
            let after = Self { clock_ms: a.now_ms, ..self.clone() };
            let at = At { index: 0, slot: None, term: 0, now_ms: a.now_ms, via: None };
            return vec![(after, comparable(read(&a.event.op, name, self.record.as_ref(), at)))];
        };
        let results = self.apply(&command, a.now_ms, token.unwrap_or(NEXT_TOKEN));
        let body = |decided| comparable(body_of(&Response::decided(&decided)));
        results.into_iter().map(|(after, decided)| (after, body(decided))).collect()
    }

    /// Notes an unseen grant. `self` is the state after an unknown request, `before` the state
    /// before it. `None` if an earlier unseen grant in `before` was not needed: the same state is
    /// also reached without it.
    fn with_unseen_grant(self, before: &Self) -> Option<Self> {
        if self.record.is_none() {
            return Some(Self { is_unseen_grant: false, previous_attempt: None, ..self });
        }
        if self.token() <= before.token() {
            return Some(self);
        }
        // Without the earlier grant, this attempt would still hold the record. It would resume, and
        // get no new token. So the earlier grant is needed.
        let would_resume = self.attempt() == before.previous_attempt.as_ref();
        if before.is_unseen_grant && !would_resume {
            return None;
        }
        let previous_attempt = before.attempt().cloned();
        Some(Self { is_unseen_grant: true, previous_attempt, ..self })
    }

    fn attempt(&self) -> Option<&Attempt> {
        match self.record.as_ref().map(|record| &record.state)? {
            State::InProgress { attempt, .. } => Some(attempt),
            State::Complete { .. } => None,
        }
    }

    fn token(&self) -> Option<u64> {
        self.record.as_ref().map(|record| record.token.get())
    }

    /// The deadlines of the record, in cluster time.
    fn deadlines(&self) -> Vec<u64> {
        match self.record.as_ref().map(|record| &record.state) {
            None => Vec::new(),
            Some(State::InProgress { lease_until_ms, ttl_until_ms, .. }) => {
                vec![*lease_until_ms, *ttl_until_ms]
            }
            Some(State::Complete { expires_ms, .. }) => vec![*expires_ms],
        }
    }

    /// The ttl that a renewal restarts, and that a complete without one inherits.
    fn ttl_ms(&self) -> Option<u64> {
        match &self.record.as_ref()?.state {
            State::InProgress { ttl_ms, .. } => Some(*ttl_ms),
            State::Complete { .. } => None,
        }
    }

    /// Whether both records look the same to every request from `now_ms` on.
    fn looks_like(&self, other: &Self, now_ms: u64) -> bool {
        visible(self.record.as_ref(), now_ms) == visible(other.record.as_ref(), now_ms)
    }
}

/// The answer to a read of a record.
pub(super) fn read(op: &Op, name: &Name, record: Option<&Record>, at: At) -> Value {
    let record = visible(record, at.now_ms);
    let view = record.map(View::from);
    match op {
        Op::Wait { .. } => body_of(&Response::waited(&waited(record, at.now_ms), at)),
        Op::List => {
            let key = name.key();
            let records: Vec<Listed> =
                view.into_iter().map(|view| Listed { key: key.to_owned(), view }).collect();
            listed(&body_of(&Response::list(name.scope(), &records, None, at)), key)
        }
        Op::Get
        | Op::Acquire { .. }
        | Op::Complete { .. }
        | Op::Release { .. }
        | Op::Abandon { .. }
        | Op::Extend { .. } => body_of(&Response::record(view.as_ref(), at)),
    }
}

fn waited(record: Option<&Record>, now_ms: u64) -> Waited {
    let Some(record) = record else { return Waited::Absent };
    match &record.state {
        State::Complete { completed_ms, expires_ms, payload } => {
            Waited::Complete(tenure_state_machine::Replay {
                token: record.token,
                payload: payload.clone(),
                completed_ms: *completed_ms,
                expires_ms: *expires_ms,
            })
        }
        State::InProgress { lease_until_ms, .. } => match time::left(*lease_until_ms, now_ms) {
            0 => Waited::LeaseExpired,
            retry_after_ms => Waited::TimedOut { retry_after_ms },
        },
    }
}

fn body_of(response: &Response) -> Value {
    serde_json::from_slice(&response.body).unwrap_or_default()
}

/// An answer without `at` and without prose.
fn comparable(mut body: Value) -> Value {
    if let Some(members) = body.as_object_mut() {
        members.remove("at");
        for word in PROSE {
            members.remove(word);
        }
    }
    body
}

struct Replay<'a> {
    name: Name,
    answers: Vec<Answered<'a>>,
    unknown: Vec<Unknown>,
    /// The cluster times that an unknown request may have written into the record.
    moments: BTreeSet<u64>,
    times: Times,
}

/// A request whose outcome is unknown.
struct Unknown {
    command: Command,
    /// Milliseconds from its cluster time to the times that it writes into the record.
    spans: BTreeSet<u64>,
    /// The tokens that an acquire may have been granted. Other commands have [`NEXT_TOKEN`] alone.
    tokens: Vec<u64>,
    /// The index, in log order, of the first answer before which it may have been applied. All
    /// answers that ended before it started come earlier.
    from: usize,
}

impl<'a> Replay<'a> {
    fn of(key: &str, events: &[&'a Event], times: Times) -> Self {
        let name = Name::new("s", key).unwrap();
        let mut answers: Vec<Answered<'a>> =
            events.iter().flat_map(|event| answered(std::slice::from_ref(*event))).collect();
        answers.sort_by_key(|a| a.position);
        let moments = answers.iter().flat_map(|a| moments(a.body, a.now_ms));
        let after = answers.iter().filter(|_| times != Times::Shown).map(|a| a.now_ms + 1);
        let mut moments: BTreeSet<u64> = moments.chain(after).collect();
        let unknown = events.iter().filter(|event| event.outcome.is_unknown());
        let unknown = unknown.filter_map(|event| {
            let command = command_of(&event.op, name.clone())?;
            let ended_before = |a: &Answered<'_>| a.event.ended < event.started;
            let from = answers.iter().rposition(ended_before).map_or(0, |last| last + 1);
            let spans = match &event.op {
                Op::Acquire { lease_ms, ttl_ms, .. } => BTreeSet::from([0, *lease_ms, *ttl_ms]),
                Op::Complete { ttl_ms, .. } => ttl_ms.iter().copied().chain([0]).collect(),
                Op::Extend { lease_ms, .. } => BTreeSet::from([*lease_ms]),
                Op::Abandon { .. } => BTreeSet::from([TTL_DEFAULT_MS]),
                Op::Release { .. } | Op::Get | Op::Wait { .. } | Op::List => BTreeSet::new(),
            };
            let tokens = tokens(&event.op, &answers);
            Some(Unknown { command, spans, tokens, from })
        });
        let unknown: Vec<Unknown> = unknown.collect();
        if times == Times::UntilUnknown {
            let spans: BTreeSet<u64> = unknown.iter().flat_map(|u| u.spans.clone()).collect();
            let sent = moments
                .iter()
                .flat_map(|moment| spans.iter().map(move |s| (moment + 1).saturating_sub(*s)));
            moments.extend(sent.collect::<Vec<_>>());
        }
        Self { name, answers, unknown, moments, times }
    }

    fn run(&self) -> Result<(), Stop<'a>> {
        if self.unknown.len() > MAX_UNKNOWN {
            return Err(Stop::TooMuch);
        }
        let mut states = vec![PossibleState::default()];
        for (place, a) in self.answers.iter().enumerate() {
            self.add_unknown(&mut states, place, a.now_ms)?;
            let given = comparable(a.body.clone());
            let mut next = Vec::new();
            for state in &states {
                for (after, answer) in state.answer(&self.name, a) {
                    let after =
                        PossibleState { is_unseen_grant: false, previous_attempt: None, ..after };
                    let read_changes = a.position.is_read() && !after.looks_like(state, a.now_ms);
                    if answer == given && !read_changes && !next.contains(&after) {
                        next.push(after);
                    }
                }
            }
            if next.is_empty() {
                return Err(Stop::Impossible { answer: a.event, states });
            }
            states = next;
        }
        Ok(())
    }

    /// Adds the states that unknown requests may have made before answer number `place`.
    fn add_unknown(
        &self,
        states: &mut Vec<PossibleState>,
        place: usize,
        now_ms: u64,
    ) -> Result<(), Stop<'a>> {
        let mut next = 0;
        while let Some(state) = states.get(next).cloned() {
            next += 1;
            for (number, unknown) in self.unknown.iter().enumerate() {
                let bit = 1 << number;
                if unknown.from > place || state.applied & bit != 0 {
                    continue;
                }
                for clock_ms in self.clocks(unknown, &state, now_ms) {
                    let apply = |token: &u64| state.apply(&unknown.command, clock_ms, *token);
                    for (after, _) in unknown.tokens.iter().flat_map(apply) {
                        let after = PossibleState { applied: state.applied | bit, ..after };
                        let Some(after) = after.with_unseen_grant(&state) else { continue };
                        if !after.looks_like(&state, clock_ms) && !states.contains(&after) {
                            states.push(after);
                        }
                    }
                }
            }
            if states.len() > MAX_STATES {
                return Err(Stop::TooMuch);
            }
        }
        Ok(())
    }

    /// The cluster times to try for an unknown request, up to `to_ms`.
    fn clocks(&self, unknown: &Unknown, state: &PossibleState, to_ms: u64) -> BTreeSet<u64> {
        // The clock before the key's first answer is unknown. The search begins a minute earlier.
        let from_ms = match state.clock_ms {
            0 => to_ms.saturating_sub(60_000),
            clock_ms => clock_ms,
        };
        let early_ms = u64::from(self.times == Times::UntilUnknown);
        let turns = state.deadlines().into_iter().flat_map(|turn| [turn - early_ms, turn]);
        let turns = turns.filter(|turn| (from_ms..=to_ms).contains(turn));
        let spans = unknown.spans.iter().copied().chain(state.ttl_ms());
        let shown = spans.flat_map(|span| {
            let moments = self.moments.range(from_ms.saturating_add(span)..);
            moments.map(move |moment| moment - span).take_while(|moment| *moment <= to_ms)
        });
        shown.chain(turns).chain([from_ms]).collect()
    }
}

/// All cluster times that an answer shows, apart from `at`.
fn moments(body: &Value, now_ms: u64) -> Vec<u64> {
    let members = ["acquired_ms", "lease_until_ms", "ttl_until_ms", "completed_ms", "expires_ms"];
    let shown = members.iter().filter_map(|member| body[*member].as_u64());
    let retry = body["retry_after_ms"].as_u64().map(|left| now_ms + left);
    let stolen = body["took_over"]["acquired_ms"].as_u64();
    shown.chain(retry).chain(stolen).collect()
}

/// The tokens that an unknown acquire may have been granted: those that answers show together with
/// its mark. If there are none: the tokens of its attempt, those whose grant was not answered, and
/// one that no answer shows.
fn tokens(op: &Op, answers: &[Answered<'_>]) -> Vec<u64> {
    let Op::Acquire { attempt, mark, .. } = op else { return vec![NEXT_TOKEN] };
    let mut shown = BTreeSet::new();
    // An attempt that resumes gets the same token. After its grant has ended it gets a new one.
    let mut of_attempt = BTreeSet::new();
    let mut of_others = BTreeSet::new();
    let mut seen = BTreeSet::new();
    for a in answers {
        let token = a.body["token"].as_u64();
        seen.extend(token);
        seen.extend(a.body["current_token"].as_u64());
        if a.body["holder"] == mark.as_str() {
            shown.extend(token);
        }
        if a.body["took_over"]["holder"] == mark.as_str() {
            shown.extend(a.body["took_over"]["token"].as_u64());
        }
        if a.body["outcome"] == "acquired" {
            let same =
                matches!(&a.event.op, Op::Acquire { attempt: other, .. } if other == attempt);
            if same {
                of_attempt.extend(token);
            } else if a.body["resumed"] == false {
                of_others.extend(token);
            }
        }
    }
    if !shown.is_empty() {
        return shown.into_iter().collect();
    }
    let unaccounted: BTreeSet<u64> = seen.difference(&of_others).copied().collect();
    of_attempt.union(&unaccounted).copied().chain([NEXT_TOKEN]).collect()
}
