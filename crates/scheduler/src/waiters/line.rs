//! The order of the waiters of one record. Only [`Line::dismiss_holder`] and [`Line::handles`] take
//! longer as the line grows.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;

use tenure_state_machine::{Acquire, Attempt, Holder, Token};

use crate::proposal::Reservation;

/// How many acquirers a result wakes at once, so that requests for other records are hardly delayed.
/// Each one that leaves wakes one more.
const WAKE_AT_ONCE: usize = 64;

/// The part of a holder's name that all requests of one process share. Middleware appends " | " and a
/// description of the request.
pub(super) fn process_of(holder: &Holder) -> &str {
    holder.as_str().split_once(" | ").map_or(holder.as_str(), |(process, _)| process)
}

/// Where an acquirer stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    /// No waiter with the same limit is before it.
    First,
    /// Another one is.
    Later,
    /// The waiter's attempt has a proposal that is not decided yet.
    Proposed,
    /// A newer request of its attempt has replaced it.
    Superseded,
    /// The waiter gets no turn: its attempt was withdrawn, or its holder may be frozen.
    Dismissed,
}

/// What a watcher observes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Watcher {
    /// The watcher must see the record absent between two holders.
    OfState,
    /// The watcher compares tokens.
    OfHolder,
}

/// Acquirers are sorted by their limits first, because a slot is only for limits above its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Rank {
    pub(super) limit: u16,
    /// In order of arrival.
    pub(super) position: u64,
}

#[derive(Debug)]
pub(super) struct Acquirer<W> {
    pub(super) acquire: Acquire,
    /// Tells the requests of one attempt apart.
    pub(super) serial: u64,
    pub(super) arrived_ms: u64,
    pub(super) is_dismissed: bool,
    /// Set while it sleeps: the term in which its attempt holds no slot, and so may follow a release.
    pub(super) sleeps_in: Option<u64>,
    pub(super) handle: W,
}

impl<W: Clone> Acquirer<W> {
    fn dismiss(&mut self) -> W {
        self.is_dismissed = true;
        self.handle.clone()
    }
}

#[derive(Debug)]
pub(super) struct Line<W> {
    /// Boxed, because a map allocates room for eleven, and most lines have one.
    acquirers: BTreeMap<Rank, Box<Acquirer<W>>>,
    ranks: HashMap<Attempt, Rank>,
    /// The slot of each proposal. It outlasts its request.
    reserved: HashMap<Attempt, u8>,
    pub(super) watchers: BTreeMap<(Watcher, u64), W>,
    /// The result that acquirers are being woken for, and the last one that was woken.
    shared: Option<(Token, Rank)>,
}

impl<W: Clone> Line<W> {
    pub(super) fn new() -> Self {
        let (acquirers, ranks, reserved, watchers) = Default::default();
        Self { acquirers, ranks, reserved, watchers, shared: None }
    }

    pub(super) fn has_acquirers(&self) -> bool {
        !self.acquirers.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.acquirers.is_empty() && self.watchers.is_empty() && self.reserved.is_empty()
    }

    pub(super) fn of(&self, attempt: &Attempt) -> Option<&Acquirer<W>> {
        self.acquirers.get(self.ranks.get(attempt)?).map(AsRef::as_ref)
    }

    pub(super) fn get_mut(&mut self, rank: Rank) -> Option<&mut Acquirer<W>> {
        self.acquirers.get_mut(&rank).map(AsMut::as_mut)
    }

    pub(super) fn handles(&self) -> impl Iterator<Item = &W> {
        self.acquirers.values().map(|it| &it.handle).chain(self.watchers.values())
    }

    pub(super) fn insert(&mut self, rank: Rank, acquirer: Acquirer<W>) {
        self.ranks.insert(acquirer.acquire.attempt.clone(), rank);
        self.acquirers.insert(rank, Box::new(acquirer));
        assert_eq!(self.ranks.len(), self.acquirers.len(), "a position belongs to one attempt");
    }

    /// Removes the request with which an attempt waits, and returns its position.
    pub(super) fn supersede(&mut self, attempt: &Attempt, woken: &mut Vec<W>) -> Option<u64> {
        let rank = *self.ranks.get(attempt)?;
        let older = self.remove(rank, woken)?;
        woken.push(older.handle);
        Some(rank.position)
    }

    pub(super) fn remove(&mut self, rank: Rank, woken: &mut Vec<W>) -> Option<Acquirer<W>> {
        let was_first = self.first_of(rank.limit).is_none_or(|(first, _)| rank <= first);
        let removed = self.acquirers.remove(&rank)?;
        self.ranks.remove(&removed.acquire.attempt);
        if was_first {
            self.wake_first(woken);
        }
        if let Some((token, after)) = self.shared {
            self.wake_for_result(token, after, 1, woken);
        }
        Some(*removed)
    }

    /// The first acquirer of this limit that may get a turn.
    fn first_of(&self, limit: u16) -> Option<(Rank, &W)> {
        let all = Rank { limit, position: 0 }..=Rank { limit, position: u64::MAX };
        let mut present = self.acquirers.range(all).filter(|(_, it)| !it.is_dismissed);
        let (rank, first) =
            present.find(|(_, it)| !self.reserved.contains_key(&it.acquire.attempt))?;
        Some((*rank, &first.handle))
    }

    /// The first acquirer of each limit that includes this slot.
    fn firsts(&self, slot: u8) -> impl Iterator<Item = (Rank, &W)> {
        let above = |limit: &u16| {
            let next = self.acquirers.range(Rank { limit: limit + 1, position: 0 }..).next();
            next.map(|(rank, _)| rank.limit)
        };
        std::iter::successors(above(&slot.into()), above).filter_map(|limit| self.first_of(limit))
    }

    /// Whose turn it is for a slot. Nobody's while it is reserved.
    pub(super) fn next_for(&self, slot: u8) -> Option<Rank> {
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
            Some(it) if it.is_dismissed => Turn::Dismissed,
            Some(it) if self.reserved.contains_key(&it.acquire.attempt) => Turn::Proposed,
            Some(_) if self.first_of(rank.limit).is_some_and(|(it, _)| it == rank) => Turn::First,
            Some(_) => Turn::Later,
        }
    }

    /// The slot that an acquirer may reserve now.
    pub(super) fn choose(&self, rank: Rank, free: &[u8], is_urgent: bool) -> Option<u8> {
        let mut slots = free.iter().copied();
        match self.turn(rank) {
            Turn::First | Turn::Later if is_urgent => {
                slots.find(|slot| !self.is_reserved(*slot)).or(free.first().copied())
            }
            Turn::First => slots.find(|slot| self.next_for(*slot) == Some(rank)),
            Turn::Later | Turn::Proposed | Turn::Superseded | Turn::Dismissed => None,
        }
    }

    pub(super) fn reserve(&mut self, rank: Rank, slot: u8, term: u64) -> Option<Reservation> {
        let Acquire { name, attempt, .. } = &self.acquirers.get(&rank)?.acquire;
        let earlier = self.reserved.insert(attempt.clone(), slot);
        assert!(earlier.is_none(), "one slot per attempt");
        Some(Reservation { name: name.slot(slot), attempt: attempt.clone(), term })
    }

    pub(super) fn unreserve(&mut self, attempt: &Attempt, woken: &mut Vec<W>) {
        self.reserved.remove(attempt);
        woken.extend(self.of(attempt).map(|it| it.handle.clone()));
        self.wake_first(woken);
    }

    pub(super) fn dismiss(&mut self, attempt: &Attempt, woken: &mut Vec<W>) {
        let rank = self.ranks.get(attempt).copied();
        woken.extend(rank.and_then(|rank| self.get_mut(rank)).map(Acquirer::dismiss));
    }

    /// Dismisses the requests that `process` has sent before `since_ms`, if others wait.
    pub(super) fn dismiss_holder(&mut self, process: &str, since_ms: u64, woken: &mut Vec<W>) {
        let is_suspect = |it: &Acquirer<W>| {
            process_of(&it.acquire.holder) == process && it.arrived_ms < since_ms
        };
        if !self.acquirers.values().all(|it| is_suspect(it)) {
            let suspects = self.acquirers.values_mut().filter(|it| is_suspect(it));
            woken.extend(suspects.map(|it| it.dismiss()));
        }
    }

    pub(super) fn wake_first(&self, woken: &mut Vec<W>) {
        woken.extend(self.firsts(0).map(|(_, handle)| handle.clone()));
    }

    /// Wakes the first acquirers, unless that was done for this result.
    pub(super) fn share(&mut self, token: Token, woken: &mut Vec<W>) {
        if self.shared.is_none_or(|(shared, _)| shared != token) {
            self.wake_for_result(token, Rank::default(), WAKE_AT_ONCE, woken);
        }
    }

    fn wake_for_result(&mut self, token: Token, after: Rank, count: usize, woken: &mut Vec<W>) {
        for (rank, it) in
            self.acquirers.range((Bound::Excluded(after), Bound::Unbounded)).take(count)
        {
            woken.push(it.handle.clone());
            self.shared = Some((token, *rank));
        }
    }
}
