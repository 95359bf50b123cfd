//! Everybody who sends requests in a run of `--locks`.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use rand::seq::IteratorRandom as _;
use rand::{random_range, random_ratio};
use tenure_api::extension::Extension;
use tenure_api::frame::{Ask, Reply};
use tenure_api::handshake::{Hello, Role};
use tenure_checkers::floors::Seen;
use tenure_client::{Client, LeaseHandle, LockError, new_acquire};
use tenure_state_machine::{Acquire, Answer, Command, Complete, Extend, Name, Token};
use tenure_transport::{Connection, DialTimeouts, Envelope, Memory, Sender, places};
use tokio::time::{sleep, timeout};

use crate::clock::ClientClock;
use crate::gray::ms;
use crate::gray::tap::{Request, Tap};
use crate::links::address;

/// The holder name of the process that never freezes or crashes, and whose acquires are not copied.
pub(super) const STEADY: &str = "steady";
/// The scope of the light user, whose acquires measure the leader's progress.
pub(super) const PROBES: &str = "probes";
/// The scope of the tenant with large results.
pub(super) const BULK: &str = "bulk";

/// The scope of each tenant's lock, the limits that its callers pass, and its callers per process.
const LOCKS: [(&str, Range<u16>, usize); 4] =
    [("mutex", 1..2, 2), ("quiet", 1..2, 1), ("semaphore", 3..4, 3), ("mixed", 1..4, 2)];

/// The counted events and the violations of a run.
#[derive(Default)]
pub(super) struct Notes {
    pub(super) seen: Seen,
    pub(super) wrong: Vec<String>,
}

pub(super) struct Users {
    ports: Arc<Memory>,
    tap: Tap,
    /// The token of the last block that has started in each slot.
    fences: Mutex<BTreeMap<Name, Token>>,
    pub(super) notes: Mutex<Notes>,
}

async fn pause(range_ms: Range<u64>) {
    sleep(ms(random_range(range_ms))).await;
}

fn new_name(scope: &str) -> Name {
    Name::new(scope, &rand::random::<u64>().to_string()).expect("it is short")
}

impl Users {
    pub(super) fn new(ports: Arc<Memory>, tap: Tap) -> Self {
        Self { ports, tap, fences: Mutex::default(), notes: Mutex::default() }
    }

    fn count(&self, event: &'static str) {
        self.notes.lock().seen.count(event, 1);
    }

    pub(super) fn client(&self, holder: &str) -> Client {
        let first: u64 = random_range(0..3);
        Client::builder()
            .endpoints((first..first + 3).map(|id| address(id % 3 + 1)))
            .holder(holder)
            .clock(Arc::new(ClientClock::default()))
            .dialler(self.ports.clone())
            .build()
            .expect("there are nodes")
    }

    /// Sends a request once, to any node.
    pub(super) async fn send(&self, ask: Ask, extension: Option<Extension>) -> Option<Answer> {
        let (hello, address) = (Hello::new(None, Role::Client), address(random_range(1..=3)));
        let dialled =
            Connection::dial(&*self.ports, &address, hello, DialTimeouts::default()).await;
        let mut envelope = Envelope::from(Sender::Own);
        envelope.extension = extension;
        let connection = dialled.ok()?;
        let asked = connection.exchange(places(&ask), || Some(ask), ms(70_000), envelope, None);
        let (frame, _) = asked.await.ok()??;
        if let Ok(Reply::Answer(decided)) = frame.reply { Some(decided.answer) } else { None }
    }

    /// Runs all callers of one process. Never returns.
    pub(super) async fn take_locks(&self, client: &Client, lease_ms: Range<u64>) {
        let mut callers = Vec::new();
        for (scope, limits, count) in &LOCKS {
            callers.extend((0..*count).map(|_| self.caller(client, scope, limits, &lease_ms)));
        }
        join_all(callers).await;
    }

    async fn caller(
        &self,
        client: &Client,
        scope: &str,
        limits: &Range<u16>,
        lease_ms: &Range<u64>,
    ) {
        loop {
            pause(1..200).await;
            let (limit, lease) = (random_range(limits.clone()), ms(random_range(lease_ms.clone())));
            let lock = client.lock(scope, "lock").limit(limit).lease(lease);
            let (lock, patience) = match random_range(0..12) {
                0 => (lock.timeout(Duration::ZERO), Duration::MAX),
                1 => (lock.timeout(ms(random_range(1..400))), Duration::MAX),
                // Soon enough to cross a grant that is on its way.
                2 => (lock, ms(random_range(1..10))),
                3 | 4 => (lock, ms(random_range(10..500))),
                _ => (lock, Duration::MAX),
            };
            match timeout(patience, lock.run(|held| self.block(held, limit))).await {
                Ok(Ok(())) if limit == 1 => self.count("blocks under a mutex"),
                Ok(Ok(())) => self.count("blocks under a semaphore"),
                Ok(Err(LockError::LeaseLost(_))) => self.count("lost locks"),
                Ok(Err(_)) => self.count("locks not acquired"),
                Err(_) => self.count("cancelled calls"),
            }
        }
    }

    /// Checks that it is alone in a slot below its limit.
    async fn block(&self, held: LeaseHandle, limit: u16) -> Result<(), Infallible> {
        let (slot, token) = (held.name().slot(held.slot()), held.token());
        let before = self.fences.lock().insert(slot.clone(), token);
        // The client does not resume a block that has lost its lock.
        pause(if random_ratio(1, 8) { 100..400 } else { 1..100 }).await;
        let after = self.fences.lock()[&slot];
        if u16::from(held.slot()) >= limit || before >= Some(token) || after != token {
            self.notes.lock().wrong.push(format!(
                "at most N holders: {token} ran in {slot:?} with a limit of {limit}, \
                 where {before:?} had started before and {after} has started last"
            ));
        }
        Ok(())
    }

    /// Acquires one new record after the other.
    pub(super) async fn probe(&self) {
        let client = self.client(PROBES);
        loop {
            let acquire = Command::Acquire(new_acquire(new_name(PROBES)));
            drop(client.command(acquire, Duration::ZERO).await);
            pause(10..30).await;
        }
    }

    pub(super) async fn store_results(&self, client: &Client) {
        for _ in 0..3 {
            let (name, result) = (new_name(BULK), "x".repeat(random_range(10_000..50_000)));
            let action = |_| std::future::ready(Ok::<_, Infallible>(result));
            if client.once(BULK, name.key()).run(action).await.is_ok() {
                self.count("large results");
            }
        }
    }

    /// Repeats recent requests, as a gateway may. The original can still be open, or long over.
    pub(super) async fn copy_requests(self: &Arc<Self>) {
        let may_copy = |request: &&Request| {
            let Ask::Command { command, .. } = &request.ask else { return false };
            let is_exempt =
                |it: &Acquire| it.holder.as_str() == STEADY || it.name.scope() == PROBES;
            !command.acquire().is_some_and(is_exempt)
        };
        loop {
            pause(10..150).await;
            let (users, recent) = (Arc::clone(self), 1_usize << random_range(0..7));
            let recording = self.tap.lock();
            let requests = recording.requests.iter().rev().filter(may_copy).take(recent);
            if let Some(Request { ask, extension, .. }) = requests.choose(&mut rand::rng()).cloned()
            {
                self.count("late copies");
                let patience = ms(random_range(1..1000));
                tokio::spawn(async move { timeout(patience, users.send(ask, extension)).await });
            }
        }
    }

    /// An operator tries to complete slots, whether or not their leases have expired.
    pub(super) async fn complete_locks(&self) {
        loop {
            pause(100..600).await;
            let chosen = self.fences.lock().clone().into_iter().choose(&mut rand::rng());
            if let Some((name, token)) = chosen {
                self.complete_if_expired(name, token).await;
            }
        }
    }

    /// An operator completes an expired lease at about the time at which its holder renews it.
    pub(super) async fn complete_stuck_jobs(&self) {
        let send = |command| self.send(Ask::Command { command, wait_ms: 0 }, None);
        loop {
            pause(100..500).await;
            let name = new_name("jobs");
            let acquire = Command::Acquire(Acquire { lease_ms: 2, ..new_acquire(name.clone()) });
            let Some(Answer::Acquired { token, .. }) = send(acquire).await else { continue };
            let extend = Extend { name: name.clone(), token, lease_ms: 1000, not_after_ms: None };
            let heartbeat = async {
                pause(0..25).await;
                send(Command::Extend(extend)).await
            };
            tokio::join!(heartbeat, self.complete_if_expired(name, token));
        }
    }

    async fn complete_if_expired(&self, name: Name, token: Token) {
        // The result soon expires, so that a slot can be used again.
        let complete =
            Complete { name, token, ttl_ms: Some(50), payload: None, not_after_ms: None };
        let ask = Ask::Command { command: Command::Complete(complete), wait_ms: 0 };
        if let Some(Answer::InProgress { .. }) = self.send(ask, Some(Extension::IfExpired)).await {
            self.count("operator completes refused");
        }
    }
}
