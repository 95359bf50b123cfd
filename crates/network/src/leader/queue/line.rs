//! The order of the waiters of one record. Only [`Line::dismiss_holder`] and [`Line::wake_all`] take
//! longer as the queue grows.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_state_machine::{Attempt, Holder, Token};
use tokio::sync::Notify;

use super::{Successor, Turn};
use crate::request::shares::Share;

/// Acquirers are sorted by their limits first, because a slot is only for limits above its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Rank {
    pub(super) limit: u16,
    /// In order of arrival.
    pub(super) position: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Watcher {
    OfState,
    OfHolder,
}

/// What an acquirer shares with its request.
#[derive(Debug, Default)]
pub(super) struct Signal {
    pub(super) wake: Notify,
    /// The slot for which its acquire has followed a release.
    pub(super) called_to: Mutex<Option<u8>>,
}

/// An acquire that may follow a release, and the term in which it may.
type Standby = (Box<dyn Successor>, u64);

#[derive(Debug)]
pub(super) struct Waiter {
    attempt: Attempt,
    holder: Holder,
    arrived_ms: u64,
    is_dismissed: bool,
    standby: Option<Standby>,
    share: Option<Share>,
    pub(super) signal: Arc<Signal>,
}

impl Waiter {
    pub(super) fn new(
        attempt: Attempt,
        holder: Holder,
        arrived_ms: u64,
        share: Option<Share>,
    ) -> Self {
        let signal = Arc::default();
        Self { attempt, holder, arrived_ms, is_dismissed: false, standby: None, share, signal }
    }

    fn wake(&self) {
        self.signal.wake.notify_one();
    }

    fn dismiss(&mut self) {
        self.is_dismissed = true;
        self.wake();
    }
}

#[derive(Debug, Default)]
pub(super) struct Line {
    acquirers: BTreeMap<Rank, Waiter>,
    ranks: HashMap<Attempt, Rank>,
    /// The slot of each proposal. It outlasts its request.
    reserved: HashMap<Attempt, u8>,
    pub(super) watchers: BTreeMap<(Watcher, u64), Arc<Notify>>,
    /// The result that acquirers are being woken for, and the last one that was woken.
    shared: Option<(Token, Rank)>,
}

impl Line {
    pub(super) fn has_acquirers(&self) -> bool {
        !self.acquirers.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.acquirers.is_empty() && self.watchers.is_empty() && self.reserved.is_empty()
    }

    pub(super) fn has(&self, rank: Rank, signal: &Arc<Signal>) -> bool {
        self.acquirers.get(&rank).is_some_and(|waiter| Arc::ptr_eq(&waiter.signal, signal))
    }

    pub(super) fn insert(&mut self, rank: Rank, waiter: Waiter) {
        self.ranks.insert(waiter.attempt.clone(), rank);
        self.acquirers.insert(rank, waiter);
    }

    /// Removes the request with which an attempt waits, and returns its position and its share.
    pub(super) fn supersede(&mut self, attempt: &Attempt) -> Option<(u64, Option<Share>)> {
        let rank = self.ranks.remove(attempt)?;
        let older = self.acquirers.remove(&rank)?;
        older.wake();
        // The new request may have another limit.
        self.first_of(rank.limit).inspect(|(_, first)| first.wake());
        Some((rank.position, older.share))
    }

    /// Removes an acquirer, unless it was superseded, and returns its attempt.
    pub(super) fn remove(&mut self, rank: Rank, signal: &Arc<Signal>) -> Option<Attempt> {
        if !self.has(rank, signal) {
            return None;
        }
        let was_first = self.first_of(rank.limit).is_none_or(|(first, _)| rank <= first);
        let attempt = self.acquirers.remove(&rank)?.attempt;
        self.ranks.remove(&attempt);
        if was_first {
            self.wake_first();
        }
        if let Some((token, after)) = self.shared {
            self.wake_for_result(token, after, 1);
        }
        Some(attempt)
    }

    /// The first acquirer of this limit that may get a turn.
    fn first_of(&self, limit: u16) -> Option<(Rank, &Waiter)> {
        let all = Rank { limit, position: 0 }..=Rank { limit, position: u64::MAX };
        let waits = |it: &Waiter| !it.is_dismissed && !self.reserved.contains_key(&it.attempt);
        self.acquirers.range(all).find(|(_, it)| waits(it)).map(|(rank, it)| (*rank, it))
    }

    /// The first acquirer of each limit that includes this slot.
    fn firsts(&self, slot: u8) -> impl Iterator<Item = (Rank, &Waiter)> {
        let above = |limit: &u16| {
            let next = self.acquirers.range(Rank { limit: limit + 1, position: 0 }..).next();
            next.map(|(rank, _)| rank.limit)
        };
        std::iter::successors(above(&slot.into()), above).filter_map(|limit| self.first_of(limit))
    }

    /// Whose turn it is for a slot. Nobody's while it is reserved.
    fn next_for(&self, slot: u8) -> Option<Rank> {
        if self.is_reserved(slot) {
            return None;
        }
        self.firsts(slot).map(|(rank, _)| rank).min_by_key(|rank| rank.position)
    }

    fn is_reserved(&self, slot: u8) -> bool {
        self.reserved.values().any(|reserved| *reserved == slot)
    }

    pub(super) fn turn(&self, rank: Rank) -> Turn {
        match self.acquirers.get(&rank) {
            None => Turn::Superseded,
            Some(waiter) if waiter.is_dismissed => Turn::Dismissed,
            Some(waiter) if self.reserved.contains_key(&waiter.attempt) => Turn::Proposed,
            Some(_) if self.first_of(rank.limit).is_some_and(|(it, _)| it == rank) => Turn::First,
            Some(_) => Turn::Later,
        }
    }

    pub(super) fn reserve(
        &mut self,
        rank: Rank,
        free: &[u8],
        is_urgent: bool,
    ) -> Option<(Attempt, u8)> {
        let mut slots = free.iter().copied();
        let slot = match self.turn(rank) {
            Turn::First | Turn::Later if is_urgent => {
                slots.find(|slot| !self.is_reserved(*slot)).or(free.first().copied())
            }
            Turn::First => slots.find(|slot| self.next_for(*slot) == Some(rank)),
            Turn::Later | Turn::Proposed | Turn::Superseded | Turn::Dismissed => None,
        }?;
        let attempt = self.acquirers.get(&rank)?.attempt.clone();
        self.reserved.insert(attempt.clone(), slot);
        // Another slot may be free.
        self.wake_first();
        Some((attempt, slot))
    }

    pub(super) fn unreserve(&mut self, attempt: &Attempt) {
        self.reserved.remove(attempt);
        self.ranks.get(attempt).and_then(|rank| self.acquirers.get(rank)).inspect(|it| it.wake());
        self.wake_first();
    }

    pub(super) fn set_standby(&mut self, rank: Rank, standby: Option<Standby>) {
        if let Some(waiter) = self.acquirers.get_mut(&rank) {
            waiter.standby = standby;
        }
    }

    /// Reserves a slot that is about to be free for the acquirer whose turn it is, if that stands by.
    pub(super) fn call_next(&mut self, slot: u8) -> Option<(Attempt, Box<dyn Successor>, u64)> {
        if self.watchers.keys().next().is_some_and(|(kind, _)| *kind == Watcher::OfState) {
            return None;
        }
        let rank = self.next_for(slot)?;
        let waiter = self.acquirers.get_mut(&rank)?;
        let (successor, term) = waiter.standby.take()?;
        *waiter.signal.called_to.lock() = Some(slot);
        self.reserved.insert(waiter.attempt.clone(), slot);
        Some((waiter.attempt.clone(), successor, term))
    }

    pub(super) fn dismiss(&mut self, attempt: &Attempt) {
        if let Some(waiter) = self.ranks.get(attempt).and_then(|it| self.acquirers.get_mut(it)) {
            waiter.dismiss();
        }
    }

    /// Dismisses the requests that `holder` has sent before `since_ms`, if others wait.
    pub(super) fn dismiss_holder(&mut self, holder: &Holder, since_ms: u64) {
        let is_suspect = |waiter: &Waiter| waiter.holder == *holder && waiter.arrived_ms < since_ms;
        if !self.acquirers.values().all(is_suspect) {
            self.acquirers.values_mut().filter(|it| is_suspect(it)).for_each(Waiter::dismiss);
        }
    }

    pub(super) fn wake_first(&self) {
        self.firsts(0).for_each(|(_, waiter)| waiter.wake());
    }

    pub(super) fn wake_all(&self) {
        self.acquirers.values().for_each(Waiter::wake);
        self.watchers.values().for_each(|wake| wake.notify_one());
    }

    /// Wakes the first `count` acquirers, unless that was done for this result.
    pub(super) fn share(&mut self, token: Token, count: usize) {
        if self.shared.is_none_or(|(shared, _)| shared != token) {
            self.wake_for_result(token, Rank::default(), count);
        }
    }

    fn wake_for_result(&mut self, token: Token, after: Rank, count: usize) {
        let next = self.acquirers.range((Bound::Excluded(after), Bound::Unbounded)).take(count);
        let last = next.inspect(|(_, waiter)| waiter.wake()).fold(after, |_, (rank, _)| *rank);
        self.shared = Some((token, last));
    }
}
