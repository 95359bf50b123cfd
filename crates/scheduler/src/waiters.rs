//! The requests that wait for a record. A record has one line, which the slots of its semaphore share.
//!
//! *Acquirers* want a slot, and have a position in order of arrival. *Watchers* only observe the record.
//! A waiter must read the record after it has joined, so that it misses no change.

mod line;
pub(crate) mod step;

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use tenure_state_machine::{Acquire, Attempt, Command, Name, Record, State, Token, time};

use self::line::{Acquirer, Line, Rank, process_of};
pub use self::line::{Turn, Watcher};
use crate::proposal::Reservation;
use crate::recent::Recent;

/// How long an attempt keeps its position without a request.
const KEPT: Duration = Duration::from_secs(10);
/// Maximum positions that are kept without a request.
const KEPT_POSITIONS: usize = 16_384;

/// All waiters of one node.
#[derive(Debug)]
pub struct Waiters<W> {
    /// By the name of the first slot.
    lines: HashMap<Name, Line<W>>,
    kept: Recent<(Name, Attempt), u64>,
    /// The slots that were handed over to requests that have not looked since, by their serial numbers.
    handed_over: BTreeMap<u64, u8>,
    last_serial: u64,
    count: usize,
    woken: Vec<W>,
}

/// Names one request of an acquirer.
#[derive(Debug)]
pub struct AcquirerId {
    name: Name,
    rank: Rank,
    serial: u64,
}

/// Names a watcher.
#[derive(Debug)]
pub struct WatcherId(Name, (Watcher, u64));

impl<W: Clone> Waiters<W> {
    pub(crate) fn new() -> Self {
        Self {
            lines: HashMap::new(),
            kept: Recent::new(KEPT, KEPT_POSITIONS),
            handed_over: BTreeMap::new(),
            last_serial: 0,
            count: 0,
            woken: Vec::new(),
        }
    }

    /// The number of acquirers and watchers.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Takes the waiters that must look at their records and turns again.
    pub fn woken(&mut self) -> Vec<W> {
        std::mem::take(&mut self.woken)
    }

    /// Whether anybody waits to acquire this record.
    #[must_use]
    pub fn has_acquirers(&self, name: &Name) -> bool {
        self.lines.get(name).is_some_and(Line::has_acquirers)
    }

    /// The handle of the request with which this attempt already waits.
    #[must_use]
    pub fn handle_of(&self, acquire: &Acquire) -> Option<&W> {
        self.lines.get(&acquire.name)?.of(&acquire.attempt).map(|it| &it.handle)
    }

    /// Takes the last position for one of `limit` slots, or the position that the attempt already has.
    /// An earlier request of the attempt is superseded. `arrived_ms` is cluster time.
    pub fn join(
        &mut self,
        acquire: &Acquire,
        limit: u16,
        handle: W,
        arrived_ms: u64,
        now: Duration,
    ) -> AcquirerId {
        let (name, serial) = (acquire.name.clone(), self.next_serial());
        let line = self.lines.entry(name.clone()).or_insert_with(Line::new);
        let superseded = line.supersede(&acquire.attempt, &mut self.woken);
        self.count += usize::from(superseded.is_none());
        let kept = || self.kept.remove(&(name.clone(), acquire.attempt.clone()), now);
        let rank = Rank { limit, position: superseded.or_else(kept).unwrap_or(serial) };
        let acquirer = Acquirer {
            acquire: acquire.clone(),
            serial,
            arrived_ms,
            is_dismissed: false,
            sleeps_in: None,
            handle,
        };
        line.insert(rank, acquirer);
        AcquirerId { name, rank, serial }
    }

    /// Removes an acquirer. If its attempt `may_return`, that keeps its position for a while.
    pub(crate) fn leave(&mut self, id: &AcquirerId, may_return: bool, now: Duration) {
        self.handed_over.remove(&id.serial);
        let Some(left) = self.with_own(id, |line, woken| line.remove(id.rank, woken)) else {
            return;
        };
        self.uncount(1);
        if may_return {
            self.kept.insert((id.name.clone(), left.acquire.attempt), id.rank.position, now);
        }
    }

    /// Where an acquirer stands.
    pub(crate) fn turn(&mut self, id: &AcquirerId) -> Turn {
        self.with_own(id, |line, _| Some(line.turn(id.rank))).unwrap_or(Turn::Superseded)
    }

    /// Reserves the first of the `free` slots for which it is this acquirer's turn. The slots were read in
    /// `term`. An urgent acquirer does not wait for its turn, and lets the log decide a race.
    pub(crate) fn reserve(
        &mut self,
        id: &AcquirerId,
        free: &[u8],
        is_urgent: bool,
        term: u64,
    ) -> Option<Reservation> {
        self.with_own(id, |line, woken| {
            let reservation = line.reserve(id.rank, line.choose(id.rank, free, is_urgent)?, term);
            // Another slot may be free.
            line.wake_first(woken);
            reservation
        })
    }

    fn set_sleeping(&mut self, id: &AcquirerId, term: Option<u64>) {
        self.with_own(id, |line, _| line.get_mut(id.rank).map(|it| it.sleeps_in = term));
    }

    /// If the lease of this record has run out, its holder may be frozen. That holder's other waiters
    /// must then send their requests again before they get a turn, unless nobody else waits.
    pub(crate) fn suspect_holder_of(&mut self, name: &Name, record: &Record, now_ms: u64) {
        let State::InProgress { lease_until_ms, .. } = record.state else { return };
        // An abandoned lease ends where it began, and its holder was alive.
        let has_run_out =
            time::has_passed(lease_until_ms, now_ms) && lease_until_ms != record.acquired_ms;
        let process = process_of(&record.holder);
        if has_run_out && !record.is_manual() && !process.is_empty() {
            self.with(name, |line, woken| line.dismiss_holder(process, lease_until_ms, woken));
        }
    }

    /// Starts to wake all acquirers of this record, because `token` has completed it.
    pub(crate) fn share(&mut self, name: &Name, token: Token) {
        self.with(name, |line, woken| line.share(token, woken));
    }

    /// Adds a watcher, which is woken by each change of a slot.
    pub fn watch(&mut self, name: &Name, kind: Watcher, handle: W) -> WatcherId {
        let (name, key) = (name.slot(0), (kind, self.next_serial()));
        self.lines.entry(name.clone()).or_insert_with(Line::new).watchers.insert(key, handle);
        self.count += 1;
        WatcherId(name, key)
    }

    /// Removes a watcher.
    pub fn unwatch(&mut self, WatcherId(name, key): &WatcherId) {
        let removed = self.with(name, |line, _| line.watchers.remove(key)).flatten();
        self.uncount(usize::from(removed.is_some()));
    }

    /// Entries that have changed these records were applied.
    pub fn applied(&mut self, names: &[Name]) {
        for line in names.iter().filter_map(|name| self.lines.get(&name.slot(0))) {
            line.wake_first(&mut self.woken);
            self.woken.extend(line.watchers.values().cloned());
        }
    }

    /// The term, or any record or credential, may have changed.
    pub fn wake_all(&mut self) {
        self.woken.extend(self.lines.values().flat_map(Line::handles).cloned());
    }

    pub(crate) fn dismiss(&mut self, name: &Name, attempt: &Attempt) {
        self.with(name, |line, woken| line.dismiss(attempt, woken));
    }

    pub(crate) fn unreserve(&mut self, Reservation { name, attempt, .. }: &Reservation) {
        self.with(&name.slot(0), |line, woken| line.unreserve(attempt, woken));
    }

    /// Reserves a slot that is being released in `term` for the next waiter, if that sleeps and its
    /// acquire `is_allowed`. Returns the acquire, too.
    pub(crate) fn hand_over(
        &mut self,
        slot: &Name,
        term: u64,
        is_allowed: impl FnOnce(&W, &Command) -> bool,
    ) -> Option<(W, Command, Reservation)> {
        let line = self.lines.get_mut(&slot.slot(0))?;
        if line.watchers.keys().next().is_some_and(|(kind, _)| *kind == Watcher::OfState) {
            return None;
        }
        let rank = line.next_for(slot.slot_number())?;
        let next = line.get_mut(rank).filter(|next| next.sleeps_in == Some(term))?;
        let acquire = Command::Acquire(Acquire { name: slot.clone(), ..next.acquire.clone() });
        if !is_allowed(&next.handle, &acquire) {
            return None;
        }
        next.sleeps_in = None;
        self.handed_over.insert(next.serial, slot.slot_number());
        Some((next.handle.clone(), acquire, line.reserve(rank, slot.slot_number(), term)?))
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.lines.is_empty() && self.handed_over.is_empty()
    }

    fn uncount(&mut self, left: usize) {
        self.count -= left;
        debug_assert!(
            !self.lines.is_empty() || self.count == 0,
            "zero when idle: {} waiters",
            self.count
        );
    }

    fn next_serial(&mut self) -> u64 {
        self.last_serial += 1;
        self.last_serial
    }

    /// Changes the line of a record, if it has one, and removes the line once it is empty.
    fn with<T>(
        &mut self,
        name: &Name,
        change: impl FnOnce(&mut Line<W>, &mut Vec<W>) -> T,
    ) -> Option<T> {
        let line = self.lines.get_mut(name)?;
        let result = change(line, &mut self.woken);
        if line.is_empty() {
            self.lines.remove(name);
        }
        Some(result)
    }

    /// Changes a waiter's line, unless a newer request has superseded this one.
    fn with_own<T>(
        &mut self,
        id: &AcquirerId,
        change: impl FnOnce(&mut Line<W>, &mut Vec<W>) -> Option<T>,
    ) -> Option<T> {
        self.with(&id.name, |line, woken| {
            line.get_mut(id.rank).filter(|it| it.serial == id.serial)?;
            change(line, woken)
        })?
    }
}
