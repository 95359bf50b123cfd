//! The requests that wait for a record. A record has one queue, which the slots of its semaphore
//! share.
//!
//! There are two kinds of waiters. *Acquirers* want a slot, and have a position in order of arrival.
//! *Watchers* only observe the record.
//!
//! - **W1** A waiter reads the record after it has registered, so it misses no change. It is answered
//!   by a read only after a read index, or a log entry that is newer than its request.
//! - **W2** A change of a record wakes only the first acquirer of each limit, and all watchers. A
//!   result is for all acquirers. It wakes them in groups, so that requests for other records are
//!   hardly delayed.
//! - **W3** A waiter whose request is dropped leaves its queue at once, and is granted nothing.
//! - **W4** A position belongs to the attempt, and is kept for [`KEPT`] after its request. If an
//!   attempt is sent again while it waits, the new request replaces the old one.
//! - **W5** A waiter keeps its position as long as this node leads, even while no majority answers
//!   the leader or its acquire is shed. During that time only the first acquirer retries.
//! - **W6** An attempt reserves one slot while its acquire is proposed, and only in the term in which
//!   it has read all slots. So it never gets two.
//! - **W7** The first acquirer's acquire follows a release or an abandon in the same log entry. Not
//!   while a `wait` watches the record, because that waits to see the record absent.
//! - **W8** If a lease runs out, its holder may be frozen. Its other waiters must then send their
//!   requests again before they get a turn, unless nobody else waits.

mod line;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_state_machine::{Acquire, Attempt, Command, Name, Record, State, Token, time};
use tenure_storage::{Changes, Observer};
use tokio::sync::Notify;

use self::line::{Line, Rank, Signal, Waiter, Watcher};
use crate::leader::cluster_time::LeaderTime;
use crate::leader::propose::ProposalCaller;
use crate::leader::recent::Recent;
use crate::request::budget::overloaded;
use crate::request::shares::{Owner, Share, Shares};
use crate::request::undecided::Undecided;

/// How long an attempt keeps its position without a request.
const KEPT: Duration = Duration::from_secs(10);
/// Maximum positions that are kept without a request.
const KEPT_POSITIONS: usize = 1 << 14;
/// How many acquirers a result wakes at once. Each one that leaves wakes one more.
const WAKE_AT_ONCE: usize = 64;

/// All waiters of one node.
#[derive(Debug)]
pub(crate) struct Waiters {
    table: Mutex<Table>,
    count: AtomicUsize,
    max: usize,
    shares: Shares,
    time: Arc<LeaderTime>,
}

#[derive(Debug)]
struct Table {
    /// By the name of the first slot.
    queues: HashMap<Name, Line>,
    kept: Recent<(Name, Attempt), u64>,
    last_position: u64,
}

/// Makes the acquire that follows a release (W7).
pub(crate) trait Successor: Send {
    /// The acquire of the slot `name`, and its caller. None if it may not be proposed now.
    fn propose(
        self: Box<Self>,
        name: &Name,
        reservation: Reservation,
    ) -> Option<(Command, Box<dyn ProposalCaller>)>;
}

impl fmt::Debug for dyn Successor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Successor")
    }
}

/// Where an acquirer stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// No waiter with the same limit is before it.
    First,
    Later,
    /// An earlier request of its attempt has a proposal that is not decided yet (W6).
    Proposed,
    /// A newer request of its attempt has replaced it (W4).
    Superseded,
    /// It gets no turn: its attempt was withdrawn, or its holder may be frozen (W8).
    Dismissed,
}

impl Waiters {
    pub(crate) fn new(max: usize, time: Arc<LeaderTime>) -> Arc<Self> {
        let kept = Recent::new(KEPT, KEPT_POSITIONS);
        let table = Mutex::new(Table { queues: HashMap::new(), kept, last_position: 0 });
        Arc::new(Self { table, count: AtomicUsize::new(0), max, shares: Shares::new(max), time })
    }

    /// The number of waiters.
    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    pub(crate) fn has_acquirers(&self, name: &Name) -> bool {
        self.count() > 0 && self.with_line(name, |line| line.has_acquirers()) == Some(true)
    }

    /// Takes the last position in the queue, or the one that the attempt already has (W4).
    pub(crate) fn queue_up(
        self: &Arc<Self>,
        Acquire { name, attempt, holder, .. }: &Acquire,
        limit: u16,
        arrived_ms: u64,
        owner: Owner,
    ) -> Result<Place, Undecided> {
        let Table { queues, kept, last_position } = &mut *self.table.lock();
        let (older, share) = match queues.get_mut(name).and_then(|line| line.supersede(attempt)) {
            Some((position, share)) => (Some(position), share),
            None => (None, self.add(owner)?),
        };
        let position = older.or_else(|| kept.remove(&(name.clone(), attempt.clone())));
        *last_position += 1;
        let rank = Rank { limit, position: position.unwrap_or(*last_position) };
        let waiter = Waiter::new(attempt.clone(), holder.clone(), arrived_ms, share);
        let signal = Arc::clone(&waiter.signal);
        queues.entry(name.clone()).or_default().insert(rank, waiter);
        Ok(Place { waiters: Arc::clone(self), name: name.clone(), rank, signal, is_kept: true })
    }

    /// Registers a watcher that must see the record between two holders.
    pub(crate) fn watch(self: &Arc<Self>, name: &Name, owner: Owner) -> Result<Watch, Undecided> {
        self.register(name, Watcher::OfState, owner)
    }

    /// Registers a watcher that compares tokens.
    pub(crate) fn watch_holder(
        self: &Arc<Self>,
        name: &Name,
        owner: Owner,
    ) -> Result<Watch, Undecided> {
        self.register(name, Watcher::OfHolder, owner)
    }

    fn register(
        self: &Arc<Self>,
        name: &Name,
        kind: Watcher,
        owner: Owner,
    ) -> Result<Watch, Undecided> {
        let Table { queues, last_position, .. } = &mut *self.table.lock();
        let _share = self.add(owner)?;
        *last_position += 1;
        let (name, id, wake) = (name.slot(0), (kind, *last_position), Arc::new(Notify::new()));
        queues.entry(name.clone()).or_default().watchers.insert(id, Arc::clone(&wake));
        Ok(Watch { waiters: Arc::clone(self), name, id, wake, _share })
    }

    /// Counts a waiter. The caller holds the lock.
    fn add(&self, owner: Owner) -> Result<Option<Share>, Undecided> {
        let share = if self.count() >= self.max {
            Some(self.shares.borrow(owner, 1).ok_or_else(too_many)?)
        } else {
            self.shares.charge(owner, 1)
        };
        self.count.fetch_add(1, Ordering::Relaxed);
        Ok(share)
    }

    /// Wakes all waiters: this node no longer leads, or any record or credential may have changed.
    pub(crate) fn wake_all(&self) {
        self.table.lock().queues.values().for_each(Line::wake_all);
    }

    /// Gives a withdrawn attempt no turn.
    pub(crate) fn dismiss_attempt(&self, name: &Name, attempt: &Attempt) {
        self.with_line(name, |line| line.dismiss(attempt));
    }

    /// W7: the acquire that should follow `command` in its entry, and its caller.
    pub(crate) fn successor(
        self: &Arc<Self>,
        command: &Command,
    ) -> Option<(Command, Box<dyn ProposalCaller>)> {
        let (Command::Release(ended) | Command::Abandon(ended)) = command else { return None };
        if self.count() == 0 {
            return None;
        }
        let (name, slot) = (ended.name.slot(0), ended.name.slot_number());
        let (attempt, successor, term) = self.with_line(&name, |line| line.call_next(slot))??;
        let reservation = Reservation { waiters: Arc::clone(self), name, attempt, slot, term };
        successor.propose(&ended.name, reservation)
    }

    /// Calls `then` with the queue of a record, if it has one. Removes the queue once it is empty.
    fn with_line<T>(&self, name: &Name, then: impl FnOnce(&mut Line) -> T) -> Option<T> {
        self.table.lock().with_line(name, then)
    }
}

impl Table {
    fn with_line<T>(&mut self, name: &Name, then: impl FnOnce(&mut Line) -> T) -> Option<T> {
        let line = self.queues.get_mut(name)?;
        let result = then(line);
        if line.is_empty() {
            self.queues.remove(name);
        }
        Some(result)
    }
}

fn too_many() -> Undecided {
    Undecided::Refused(overloaded("too many requests wait for records"))
}

impl Observer for Waiters {
    fn changed(&self, changes: &Changes<'_>) {
        self.time.applied(changes.applied.clock_ms);
        if self.count() == 0 {
            return;
        }
        let Some(names) = changes.names else { return self.wake_all() };
        let queues = &self.table.lock().queues;
        for line in names.iter().filter_map(|name| queues.get(&name.slot(0))) {
            line.wake_first();
            line.watchers.values().for_each(|wake| wake.notify_one());
        }
    }
}

/// The registration of a watcher. Dropping it removes the watcher (W3).
#[derive(Debug)]
pub(crate) struct Watch {
    waiters: Arc<Waiters>,
    name: Name,
    id: (Watcher, u64),
    wake: Arc<Notify>,
    _share: Option<Share>,
}

impl Watch {
    /// Returns when the record may have changed.
    pub(crate) async fn woken(&self) {
        self.wake.notified().await;
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.waiters.with_line(&self.name, |line| line.watchers.remove(&self.id));
        self.waiters.count.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The place of one acquirer. Dropping it removes the acquirer (W3).
#[derive(Debug)]
pub(crate) struct Place {
    waiters: Arc<Waiters>,
    name: Name,
    rank: Rank,
    signal: Arc<Signal>,
    is_kept: bool,
}

impl Place {
    /// Returns when a slot or its turn may have changed.
    pub(crate) async fn woken(&self) {
        self.signal.wake.notified().await;
    }

    /// Calls `then` with the queue, unless a newer request has replaced this one.
    fn with_line<T>(&self, then: impl FnOnce(&mut Line) -> T) -> Option<T> {
        let own = |line: &mut Line| line.has(self.rank, &self.signal).then(|| then(line));
        self.waiters.with_line(&self.name, own)?
    }

    pub(crate) fn turn(&self) -> Turn {
        self.with_line(|line| line.turn(self.rank)).unwrap_or(Turn::Superseded)
    }

    /// Reserves the first of the `free` slots for which it is this acquirer's turn. An urgent
    /// acquirer does not wait for its turn, and lets the log decide a race.
    pub(crate) fn reserve(&self, free: &[u8], is_urgent: bool, term: u64) -> Option<Reservation> {
        let (attempt, slot) = self.with_line(|line| line.reserve(self.rank, free, is_urgent))??;
        let (waiters, name) = (Arc::clone(&self.waiters), self.name.clone());
        Some(Reservation { waiters, name, attempt, slot, term })
    }

    /// W7: lets the next release take this acquire along. It must hold no slot in `term`.
    pub(crate) fn stand_by(&self, successor: Box<dyn Successor>, term: u64) {
        self.with_line(|line| line.set_standby(self.rank, Some((successor, term))));
    }

    /// Ends [`Place::stand_by`]. Returns the slot, if a release has taken the acquire along.
    pub(crate) fn stand_down(&self) -> Option<u8> {
        self.with_line(|line| line.set_standby(self.rank, None));
        self.signal.called_to.lock().take()
    }

    /// W8: dismisses the waiters of this record's holder, if its lease has run out.
    pub(crate) fn suspect_holder_of(&self, record: &Record, now_ms: u64) {
        let State::InProgress { lease_until_ms, .. } = record.state else { return };
        // An abandoned lease ends where it began, and its holder was alive.
        let has_run_out =
            time::has_passed(lease_until_ms, now_ms) && lease_until_ms != record.acquired_ms;
        if has_run_out && !record.is_manual() && !record.holder.as_str().is_empty() {
            self.with_line(|line| line.dismiss_holder(&record.holder, lease_until_ms));
        }
    }

    /// Starts to wake all acquirers of this record, because `token` has completed it.
    pub(crate) fn share(&self, token: Token) {
        self.waiters.with_line(&self.name, |line| line.share(token, WAKE_AT_ONCE));
    }

    /// Gives up the position, because the attempt will not wait again.
    pub(crate) fn forget(&mut self) {
        self.is_kept = false;
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let table = &mut *self.waiters.table.lock();
        let left = table.with_line(&self.name, |line| line.remove(self.rank, &self.signal));
        let Some(attempt) = left.flatten() else { return };
        self.waiters.count.fetch_sub(1, Ordering::Relaxed);
        if self.is_kept {
            table.kept.insert((self.name.clone(), attempt), self.rank.position);
        }
    }
}

/// The slot for which an attempt's acquire is proposed (W6). Dropping it frees the slot for others.
#[derive(Debug)]
pub(crate) struct Reservation {
    waiters: Arc<Waiters>,
    name: Name,
    attempt: Attempt,
    pub(crate) slot: u8,
    term: u64,
}

impl Reservation {
    /// False if another leader may have given the attempt another slot since.
    pub(crate) fn is_current(&self) -> bool {
        self.waiters.time.present().is_some_and(|present| present.term == self.term)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.waiters.with_line(&self.name, |line| line.unreserve(&self.attempt));
    }
}
