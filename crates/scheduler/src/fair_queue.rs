//! Self-clocked fair queueing: keys get equal shares by weight.
//!
//! The items of one key keep their order, unless the oldest is *late*: it would probably miss its
//! deadline. Then the newest goes first. In a plain FIFO queue, overload would make every item late, and
//! all the capacity would be wasted.

use std::collections::{BTreeMap, VecDeque};

/// The virtual time at which a queue's first item is due, and a serial number that breaks ties.
type Turn = (usize, u64);

#[derive(Debug)]
pub(crate) struct FairQueue<K, T> {
    /// Items with their weights. No queue is empty.
    queues: BTreeMap<K, VecDeque<(usize, T)>>,
    /// One for each queue.
    turns: BTreeMap<Turn, K>,
    now: usize,
    serial: u64,
    /// The weight of all items.
    pub(crate) weight: usize,
}

impl<K: Copy + Ord, T> FairQueue<K, T> {
    pub(crate) fn new() -> Self {
        Self { queues: BTreeMap::new(), turns: BTreeMap::new(), now: 0, serial: 0, weight: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    pub(crate) fn oldest(&self, key: K) -> Option<&T> {
        self.queues.get(&key)?.front().map(|(_, item)| item)
    }

    pub(crate) fn push(&mut self, key: K, weight: usize, item: T) {
        self.weight += weight;
        let queue = self.queues.entry(key).or_default();
        queue.push_back((weight, item));
        if queue.len() == 1 {
            self.schedule(key, weight);
        }
        self.debug_assert_invariants();
    }

    fn debug_assert_invariants(&self) {
        debug_assert_eq!(self.turns.len(), self.queues.len(), "one turn per queue");
        debug_assert!(
            !self.is_empty() || self.weight == 0,
            "zero when idle: weight {}",
            self.weight
        );
    }

    fn schedule(&mut self, key: K, weight: usize) {
        self.serial += 1;
        self.turns.insert((self.now + weight, self.serial), key);
    }

    pub(crate) fn next_turn(&self, may_go: impl Fn(K) -> bool) -> Option<Turn> {
        self.turns.iter().find(|(_, key)| may_go(**key)).map(|(turn, _)| *turn)
    }

    /// Takes the item of this turn, if it weighs no more than `room`. That is the key's oldest item,
    /// unless its newest `overtakes` that one.
    pub(crate) fn pop(
        &mut self,
        turn: Turn,
        room: usize,
        overtakes: impl Fn(&T, &T) -> bool,
    ) -> Option<(usize, T)> {
        let key = *self.turns.get(&turn)?;
        let queue = self.queues.get_mut(&key)?;
        let fits = |(weight, _): &mut (usize, T)| *weight <= room;
        let is_newest = overtakes(&queue.back()?.1, &queue.front()?.1);
        let (weight, item) = match is_newest {
            true => queue.pop_back_if(fits)?,
            false => queue.pop_front_if(fits)?,
        };
        self.turns.remove(&turn);
        self.now = self.now.max(turn.0);
        self.weight -= weight;
        match queue.front() {
            // The turn was priced by the oldest item, which is still there.
            Some(_) if is_newest => self.schedule(key, weight),
            Some(&(next, _)) => self.schedule(key, next),
            None => drop(self.queues.remove(&key)),
        }
        self.debug_assert_invariants();
        Some((weight, item))
    }

    /// Removes items from the front of each queue. A key with items left keeps its turn.
    pub(crate) fn remove_oldest(
        &mut self,
        must_go: impl Fn(&T) -> bool,
        mut removed: impl FnMut(T),
    ) {
        self.queues.retain(|_, queue| {
            while let Some((weight, item)) = queue.pop_front_if(|(_, item)| must_go(item)) {
                self.weight -= weight;
                removed(item);
            }
            !queue.is_empty()
        });
        self.turns.retain(|_, key| self.queues.contains_key(key));
        self.debug_assert_invariants();
    }
}
