//! Self-clocked fair queueing: keys get equal shares by weight, and the items of one key keep their order.

use std::collections::{BTreeMap, VecDeque};

/// The virtual time at which a queue's first item is due, and a serial number that breaks ties.
type Turn = (usize, u64);

#[derive(Debug)]
pub(super) struct FairQueue<K, T> {
    /// Items with their weights. No queue is empty.
    queues: BTreeMap<K, VecDeque<(usize, T)>>,
    /// One for each queue.
    turns: BTreeMap<Turn, K>,
    now: usize,
    serial: u64,
    /// The weight of all items.
    pub(super) weight: usize,
}

impl<K: Copy + Ord, T> FairQueue<K, T> {
    pub(super) fn new() -> Self {
        Self { queues: BTreeMap::new(), turns: BTreeMap::new(), now: 0, serial: 0, weight: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    pub(super) fn first(&self, key: K) -> Option<&T> {
        self.queues.get(&key)?.front().map(|(_, item)| item)
    }

    pub(super) fn push(&mut self, key: K, weight: usize, item: T) {
        self.weight += weight;
        let queue = self.queues.entry(key).or_default();
        queue.push_back((weight, item));
        if queue.len() == 1 {
            self.schedule(key, weight);
        }
    }

    fn schedule(&mut self, key: K, weight: usize) {
        self.serial += 1;
        self.turns.insert((self.now + weight, self.serial), key);
    }

    pub(super) fn next_turn(&self, may_go: impl Fn(K) -> bool) -> Option<Turn> {
        self.turns.iter().find(|(_, key)| may_go(**key)).map(|(turn, _)| *turn)
    }

    /// Takes the item of this turn, if it weighs no more than `room`.
    pub(super) fn pop(&mut self, turn: Turn, room: usize) -> Option<(usize, T)> {
        let key = *self.turns.get(&turn)?;
        let queue = self.queues.get_mut(&key)?;
        let (weight, item) = queue.pop_front_if(|(weight, _)| *weight <= room)?;
        self.turns.remove(&turn);
        self.now = self.now.max(turn.0);
        self.weight -= weight;
        match queue.front() {
            Some(&(next, _)) => self.schedule(key, next),
            None => drop(self.queues.remove(&key)),
        }
        Some((weight, item))
    }

    /// Removes items from the front of each queue. A key with items left keeps its turn.
    pub(super) fn remove_oldest(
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
    }
}
