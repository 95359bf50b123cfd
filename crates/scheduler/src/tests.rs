//! A shell for the tests. Requests and waiters are numbers.

mod admission;
mod flow;
mod forwards;
mod plan;
mod random;
mod step;
mod waiters;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tenure_state_machine::{
    Acquire, Answer, Attempt, Command, Complete, Counters, Extend, Holder, MemoryStore, Name,
    Payload, Record, Release, Store as _, Token, apply,
};

use crate::*;

const MB: usize = 1_000_000;

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn name(scope: &str) -> Name {
    Name::new(scope, "k").unwrap()
}

fn token(token: u64) -> Token {
    Token::new(token).unwrap()
}

fn attempt(scope: &str, attempt: u64) -> Acquire {
    Acquire {
        name: name(scope),
        attempt: Attempt::new(attempt.to_string()).unwrap(),
        holder: Holder::default(),
        lease_ms: 1000,
        ttl_ms: 5000,
        fingerprint: None,
        not_after_ms: None,
    }
}

fn acquire(scope: &str) -> Command {
    Command::Acquire(attempt(scope, 0))
}

fn extend(scope: &str) -> Command {
    Command::Extend(Extend { name: name(scope), token: token(1), lease_ms: 9, not_after_ms: None })
}

fn release(name: Name, token: Token) -> Command {
    Command::Release(Release { name, token, not_after_ms: None })
}

fn complete(scope: &str, number: u64, bytes: usize) -> Command {
    let payload = Some(Arc::new(Payload::new(None, vec![0; bytes], BTreeMap::new()).unwrap()));
    let (name, token) = (name(scope), token(number));
    Command::Complete(Complete { name, token, ttl_ms: None, payload, not_after_ms: None })
}

/// The real state machine.
#[derive(Default, Clone)]
struct Records(Counters, MemoryStore);

impl Records {
    fn apply(&mut self, stamp_ms: u64, commands: Vec<Command>) -> Vec<Answer> {
        self.0.version = tenure_state_machine::ClusterVersion::NEWEST;
        let entry = tenure_state_machine::Entry { stamp_ms, commands };
        apply(&mut self.0, &mut self.1, &entry).unwrap().answers
    }

    fn get(&mut self, name: &Name) -> Option<Record> {
        self.1.get(name).unwrap().as_deref().cloned()
    }

    /// The first slots of the record "a".
    fn slots(&mut self, count: u8) -> Vec<Option<Arc<Record>>> {
        (0..count).map(|slot| self.get(&name("a").slot(slot)).map(Arc::new)).collect()
    }
}

/// The requests whose callers have left, and the deadlines of those that have one.
#[derive(Default)]
struct Left(BTreeSet<u64>, BTreeMap<u64, Duration>);

impl Shell<u64, u64> for Left {
    fn deadline(&self, request: &u64) -> Duration {
        self.1.get(request).copied().unwrap_or(Duration::MAX)
    }

    fn may_hand_over(&self, _: &u64, _: &Command) -> bool {
        true
    }

    fn is_waiting(&self, request: &u64) -> bool {
        !self.0.contains(request)
    }

    fn claim(&self, proposal: &Proposal<u64>) -> bool {
        self.is_waiting(&proposal.request)
    }
}

/// The slots at the cluster time `ms`.
fn slots_at(records: &[Option<Arc<Record>>], term: u64, ms: u64) -> SlotsView<'_, Arc<Record>> {
    SlotsView { records, applied: Moment { term, ms }, present: Moment { term, ms } }
}

struct Leader {
    scheduler: Scheduler<u64, u64>,
    left: Left,
    term: Option<u64>,
    now: Duration,
    last_request: u64,
    in_flight: VecDeque<Entry<u64, u64>>,
    rejected: Vec<(u64, Rejection)>,
}

impl Leader {
    fn new() -> Self {
        let (left, in_flight, rejected) = Default::default();
        let (scheduler, now) = (Scheduler::new(ms(1000)), ms(5000));
        Self { scheduler, left, term: Some(1), now, last_request: 0, in_flight, rejected }
    }

    fn submit(&mut self, commands: Vec<Command>) -> u64 {
        self.submit_if(commands, None)
    }

    fn submit_if(&mut self, commands: Vec<Command>, precondition: Option<Precondition>) -> u64 {
        self.last_request += 1;
        let proposal =
            Proposal { commands, credential: None, precondition, request: self.last_request };
        self.scheduler.submit(proposal, self.now, &self.left);
        self.last_request
    }

    /// Sends an entry if one is due, and returns its requests and the waiters of its handovers.
    fn send(&mut self) -> Result<Vec<u64>, Wait> {
        let Ready { rejected, next } = self.scheduler.ready(self.term, self.now, &self.left);
        self.rejected.extend(rejected.into_iter().map(|(it, why)| (it.request, why)));
        match next {
            Next::Wait(wait) => Err(wait),
            Next::Send(entry) => {
                let numbers = entry.requests.iter();
                let requests = numbers
                    .map(|(_, Requester::Request(it) | Requester::Handover(it))| *it)
                    .collect();
                self.in_flight.push_back(entry);
                Ok(requests)
            }
        }
    }

    /// Like `send`, after any batch delay.
    fn flush(&mut self) -> Option<Vec<u64>> {
        self.send().map(Some).unwrap_or_else(|wait| {
            self.now = wait.until?;
            self.send().ok()
        })
    }

    /// Commits the oldest entry in flight.
    fn commit(&mut self) -> Vec<Command> {
        let entry = self.in_flight.pop_front().unwrap();
        self.scheduler.finish(entry.in_flight, true, self.now);
        entry.commands
    }

    /// Commits all that is queued, and returns the scope of each command.
    fn drain(&mut self) -> String {
        let entries = std::iter::from_fn(|| self.flush().map(|_| self.commit()));
        entries.flatten().map(|it| it.names()[0].scope().to_owned()).collect()
    }

    /// Adds a waiter for the record "a". Its handle is the number of its attempt.
    fn waiter(&mut self, number: u64, limit: u16) -> Waiter {
        let acquire = attempt("a", number);
        let id = self.scheduler.waiters.join(&acquire, limit, number, 0, self.now);
        Waiter::new(id, acquire, Moment { term: 1, ms: 0 }, false)
    }

    fn woken(&mut self) -> Vec<u64> {
        Vec::from_iter(BTreeSet::from_iter(self.scheduler.waiters.woken()))
    }
}
