//! The load that the campaign and the simulator share: random requests for a few keys. It is plain
//! data. The caller sends the requests, and reports their outcomes.
//!
//! Only a few keys are in use at a time. A key is replaced after a number of requests, or after a
//! few unknown outcomes, because the checkers' work grows quickly with these. One key is used for
//! longer than the others.

use std::ops::Range;

use rand::{Rng, RngExt as _};
use serde_json::Value;
use tenure_state_machine::limits::BODY_BYTES;
use tenure_state_machine::{Command, Name, Payload};

use crate::history::{Event, Op, Outcome, command_of, listed};
use crate::padding::{padded, without_padding};

/// The scope of all records.
pub const SCOPE: &str = "run";
/// Keys in use at a time.
const KEYS: usize = 4;
/// One draw in this number is a batch.
const BATCH_EVERY: u32 = 15;
/// Most commands in a batch.
const BATCH: usize = 5;
/// One payload in this number is large.
const LARGE_EVERY: u32 = 12;

/// How often each request is drawn, in relative weights, and with which times in milliseconds.
#[derive(Debug, Clone)]
pub struct Mix {
    acquire: u32,
    complete: u32,
    release: u32,
    abandon: u32,
    extend: u32,
    get: u32,
    wait: u32,
    list: u32,
    lease_ms: Range<u64>,
    ttl_ms: Range<u64>,
    wait_ms: u64,
}

impl Mix {
    /// All requests, with short leases and ttls.
    pub const MIXED: Self = Self {
        acquire: 45,
        complete: 5,
        release: 5,
        abandon: 4,
        extend: 9,
        get: 19,
        wait: 3,
        list: 3,
        lease_ms: 20..600,
        ttl_ms: 100..1500,
        wait_ms: 200,
    };
    /// Many grants and releases.
    pub const GRANTS: Self = Self { release: 30, ttl_ms: 20..600, wait_ms: 50, ..Self::MIXED };
    /// Leases that expire while others wait for them.
    pub const EXPIRIES: Self = Self {
        acquire: 55,
        complete: 3,
        release: 3,
        lease_ms: 10..400,
        wait_ms: 600,
        ..Self::MIXED
    };
    /// Many completions, with leases and ttls of seconds.
    pub const COMPLETIONS: Self =
        Self { complete: 12, lease_ms: 500..4000, ttl_ms: 2000..9000, ..Self::MIXED };

    fn draw(&self, rng: &mut impl Rng) -> Kind {
        let kinds = [
            (Kind::Acquire, self.acquire),
            (Kind::Complete, self.complete),
            (Kind::Release, self.release),
            (Kind::Abandon, self.abandon),
            (Kind::Extend, self.extend),
            (Kind::Get, self.get),
            (Kind::Wait, self.wait),
            (Kind::List, self.list),
        ];
        let mut drawn = rng.random_range(0..kinds.iter().map(|(_, weight)| weight).sum::<u32>());
        for (kind, weight) in kinds {
            if drawn < weight {
                return kind;
            }
            drawn -= weight;
        }
        Kind::Acquire
    }
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Acquire,
    Complete,
    Release,
    Abandon,
    Extend,
    Get,
    Wait,
    List,
}

/// When a key is replaced by a new one.
#[derive(Debug, Clone, Copy)]
pub struct KeyLimits {
    /// Requests for a key.
    pub requests: u64,
    /// Requests for the one key that is used longer.
    pub long_requests: u64,
    /// Writes with an unknown outcome. Writes in flight count, too.
    pub unknown: u64,
}

/// A process of the history. After an unknown outcome its caller goes on as another one.
#[derive(Debug)]
pub struct Process {
    /// The process's number.
    pub number: u64,
    marks: u64,
}

impl Process {
    /// The process with this number.
    #[must_use]
    pub fn new(number: u64) -> Self {
        Self { number, marks: 0 }
    }

    /// A new mark: see [`Op`].
    pub fn mark(&mut self) -> String {
        self.marks += 1;
        format!("p{}-{}", self.number, self.marks)
    }

    /// A new attempt, if the process has made a mark since the last one.
    #[must_use]
    pub fn attempt(&self) -> String {
        format!("attempt {}-{}", self.number, self.marks)
    }

    /// An acquire with a random lease and ttl, in milliseconds.
    pub fn acquire(
        &mut self,
        attempt: impl Into<String>,
        lease_ms: Range<u64>,
        ttl_ms: Range<u64>,
        rng: &mut impl Rng,
    ) -> Op {
        let (lease_ms, ttl_ms) = (rng.random_range(lease_ms), rng.random_range(ttl_ms));
        Op::Acquire { attempt: attempt.into(), mark: self.mark(), lease_ms, ttl_ms }
    }
}

/// Makes the events of requests that `process` has sent together. In a history a process has only
/// one request in flight, so each request but the first gets a new process. So does the caller,
/// after an unknown outcome.
pub fn events(
    process: &mut Process,
    requests: &[Request],
    outcomes: &[Outcome],
    (started, ended): (u64, u64),
    mut new_process: impl FnMut() -> u64,
) -> Vec<Event> {
    let mut events = Vec::with_capacity(requests.len());
    for (Request { key, op, .. }, outcome) in requests.iter().zip(outcomes) {
        let process = if events.is_empty() { process.number } else { new_process() };
        let (key, op, outcome) = (key.clone(), op.clone(), outcome.clone());
        events.push(Event { process, key, op, started, ended, outcome });
    }
    if outcomes.iter().any(Outcome::is_unknown) {
        process.number = new_process();
    }
    events
}

/// A request for one record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The key.
    pub key: String,
    /// The operation.
    pub op: Op,
    /// How long an acquire waits for the record, in milliseconds.
    pub wait_ms: u64,
    /// The size of the payload of a complete. If it is smaller than the mark, the payload is the
    /// mark.
    pub payload_bytes: usize,
}

impl Request {
    /// A request without a wait, and with a small payload.
    pub fn new(key: impl Into<String>, op: Op) -> Self {
        Self { key: key.into(), op, wait_ms: 0, payload_bytes: 0 }
    }

    /// The text of the payload, if it is a complete.
    #[must_use]
    pub fn payload(&self) -> Option<String> {
        let Op::Complete { mark, .. } = &self.op else { return None };
        Some(padded(mark, self.payload_bytes))
    }

    /// The state machine's command, or `None` for a read.
    ///
    /// # Panics
    /// When the key, the token, the attempt or the mark is not valid.
    #[must_use]
    pub fn command(&self) -> Option<Command> {
        let mut command = command_of(&self.op, Name::new(SCOPE, self.key.as_str()).unwrap())?;
        if let (Command::Complete(complete), Some(text)) = (&mut command, self.payload()) {
            let payload = Payload::new(None, text.into_bytes(), Default::default());
            complete.payload = Some(payload.unwrap().into());
        }
        Some(command)
    }

    /// The body of an answer as the checkers need it: a payload without its padding, and only this
    /// key's record of a listing.
    #[must_use]
    pub fn answer(&self, body: Value) -> Value {
        match self.op {
            Op::List => listed(&body, &self.key),
            Op::Acquire { .. }
            | Op::Complete { .. }
            | Op::Release { .. }
            | Op::Abandon { .. }
            | Op::Extend { .. }
            | Op::Get
            | Op::Wait { .. } => without_padding(body),
        }
    }
}

/// A key in use.
#[derive(Debug, Clone, Default)]
struct Slot {
    key: String,
    requests: u64,
    /// Writes with an unknown outcome.
    unknown: u64,
    /// Writes in flight.
    writing: u64,
    /// The tokens that answers have shown, the latest last.
    tokens: Vec<u64>,
    /// The attempt of the last acquire.
    attempt: String,
}

/// Draws the requests of all processes of a run.
#[derive(Debug)]
pub struct Generator {
    mix: Mix,
    limits: KeyLimits,
    slots: [Slot; KEYS],
    /// Keys that were ever used.
    keys: u64,
}

impl Generator {
    /// A generator that has drawn nothing yet.
    #[must_use]
    pub fn new(mix: Mix, limits: KeyLimits) -> Self {
        Self { mix, limits, slots: Default::default(), keys: 0 }
    }

    /// A key that no other request has.
    pub fn new_key(&mut self) -> String {
        self.keys += 1;
        format!("key-{}", self.keys - 1)
    }

    /// All keys so far.
    pub fn keys(&self) -> impl Iterator<Item = String> + use<> {
        (0..self.keys).map(|number| format!("key-{number}"))
    }

    /// Draws the next request of a process: a single one, or the commands of one batch. The caller
    /// reports the outcome of each to [`Generator::learn`].
    pub fn draw(&mut self, process: &mut Process, rng: &mut impl Rng) -> Vec<Request> {
        if rng.random_range(0..BATCH_EVERY) > 0 {
            return vec![self.request(process, rng)];
        }
        let drawn = (0..rng.random_range(2..=BATCH)).map(|_| self.request(process, rng));
        let commands = drawn.filter(|request| !request.op.is_read());
        let batch: Vec<Request> =
            commands.map(|command| Request::new(command.key, command.op)).collect();
        if batch.is_empty() { vec![self.request(process, rng)] } else { batch }
    }

    /// A random request. It carries the latest token of the key, or sometimes an older one.
    fn request(&mut self, process: &mut Process, rng: &mut impl Rng) -> Request {
        let number = rng.random_range(0..KEYS);
        self.renew(number);
        let (mix, slot) = (&self.mix, &mut self.slots[number]);
        slot.requests += 1;
        let back = if rng.random_range(0..4) == 0 { 2 } else { 1 };
        let token = slot.tokens.len().checked_sub(back).map(|place| slot.tokens[place]);
        let kind = mix.draw(rng);
        let may_write = slot.unknown + slot.writing < self.limits.unknown;
        let op = match (kind, token) {
            (Kind::Wait, Some(_)) => Op::Wait { timeout_ms: rng.random_range(1..=mix.wait_ms) },
            (Kind::List, Some(_)) => Op::List,
            (Kind::Get, Some(_)) => Op::Get,
            _ if !may_write => Op::Get,
            (Kind::Complete, Some(token)) => {
                let ttl_ms = rng.random::<bool>().then_some(mix.ttl_ms.start);
                Op::Complete { token, mark: process.mark(), ttl_ms }
            }
            (Kind::Release, Some(token)) => Op::Release { token },
            (Kind::Abandon, Some(token)) => Op::Abandon { token },
            (Kind::Extend, Some(token)) => {
                Op::Extend { token, lease_ms: rng.random_range(mix.lease_ms.clone()) }
            }
            (Kind::Acquire, _) | (_, None) => {
                let again = !slot.attempt.is_empty() && rng.random_range(0..8) == 0;
                let attempt = if again { slot.attempt.clone() } else { process.attempt() };
                process.acquire(attempt, mix.lease_ms.clone(), mix.ttl_ms.clone(), rng)
            }
        };
        slot.writing += u64::from(!op.is_read());
        let waits = matches!(op, Op::Acquire { .. }) && rng.random_range(0..3) == 0;
        let wait_ms = if waits { rng.random_range(1..=mix.wait_ms) } else { 0 };
        let payload_bytes = payload_bytes(rng);
        Request { key: slot.key.clone(), op, wait_ms, payload_bytes }
    }

    /// Replaces a key that has reached one of its limits.
    fn renew(&mut self, number: usize) {
        let KeyLimits { requests, long_requests, unknown } = self.limits;
        let most = if number == 0 { long_requests } else { requests };
        let slot = &self.slots[number];
        if slot.key.is_empty() || slot.requests >= most || slot.unknown >= unknown {
            self.slots[number] = Slot { key: self.new_key(), ..Slot::default() };
        }
    }

    /// Takes the outcome of a request that [`Generator::draw`] has returned.
    pub fn learn(&mut self, request: &Request, outcome: &Outcome) {
        let Some(slot) = self.slots.iter_mut().find(|slot| slot.key == request.key) else { return };
        if !request.op.is_read() {
            slot.writing -= 1;
            slot.unknown += u64::from(outcome.is_unknown());
        }
        if let Op::Acquire { attempt, .. } = &request.op {
            slot.attempt.clone_from(attempt);
        }
        let token = outcome
            .body()
            .and_then(|body| body["token"].as_u64().or_else(|| body["current_token"].as_u64()));
        if let Some(token) = token.filter(|token| slot.tokens.last() != Some(token)) {
            slot.tokens.push(token);
        }
    }
}

/// The size of the next payload. Mostly it is 0, which means that of the mark. The others are up to
/// the largest one that is allowed, each order of magnitude as often as the others.
pub fn payload_bytes(rng: &mut impl Rng) -> usize {
    if rng.random_range(0..LARGE_EVERY) > 0 {
        return 0;
    }
    let most = BODY_BYTES >> rng.random_range(0..10);
    rng.random_range(most / 2..=most)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng as _;
    use rand::rngs::StdRng;
    use serde_json::json;

    use super::*;

    const LIMITS: KeyLimits = KeyLimits { requests: 50, long_requests: 200, unknown: 3 };

    fn outcome(request: &Request, number: u64) -> Outcome {
        match number % 10 {
            0 => Outcome::Unknown("lost".to_owned()),
            _ if request.op.is_read() => Outcome::Answered(json!({ "code": "absent" })),
            _ => Outcome::Answered(json!({ "token": number })),
        }
    }

    #[test]
    fn every_kind_of_request_occurs_and_each_mark_once() {
        let (mut rng, mut process) = (StdRng::seed_from_u64(1), Process::new(7));
        let mut generator = Generator::new(Mix::MIXED, LIMITS);
        let (mut names, mut marks) = (BTreeSet::new(), BTreeSet::new());
        let (mut batches, mut largest) = (0, 0);
        for number in 1..5000 {
            let drawn = generator.draw(&mut process, &mut rng);
            batches += u32::from(drawn.len() > 1);
            for request in drawn {
                names.insert(request.op.name());
                largest = largest.max(request.payload_bytes);
                if let Some(mark) = request.op.mark() {
                    assert!(marks.insert(mark.to_owned()), "{mark}");
                }
                generator.learn(&request, &outcome(&request, number));
            }
        }
        let all = ["abandon", "acquire", "complete", "extend", "get", "list", "release", "wait"];
        assert!(names.into_iter().eq(all));
        assert!(batches > 100, "{batches}");
        assert!((BODY_BYTES / 2..=BODY_BYTES).contains(&largest), "{largest}");
    }

    #[test]
    fn a_key_gets_a_limited_number_of_unknown_writes() {
        let (mut rng, mut process) = (StdRng::seed_from_u64(2), Process::new(1));
        let mut generator = Generator::new(Mix::MIXED, LIMITS);
        let mut writes = std::collections::BTreeMap::<String, u64>::new();
        let mut in_flight = Vec::new();
        for number in 0..2000 {
            for request in generator.draw(&mut process, &mut rng) {
                let written = writes.entry(request.key.clone()).or_default();
                *written += u64::from(!request.op.is_read());
                assert!(*written <= LIMITS.unknown, "{}", request.key);
                in_flight.push(request);
            }
            if number % 7 == 0 {
                for request in in_flight.drain(..) {
                    generator.learn(&request, &Outcome::Unknown("lost".to_owned()));
                }
            }
        }
        assert!(writes.len() > 100, "{}", writes.len());
    }
}
