//! A bounded map whose entries expire.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;
use std::time::Duration;

#[derive(Debug)]
pub(crate) struct Recent<K, V> {
    values: HashMap<K, (V, Duration)>,
    /// Each insertion with its expiry, oldest first.
    order: VecDeque<(K, Duration)>,
    lifetime: Duration,
    max: usize,
}

impl<K: Clone + Eq + Hash, V> Recent<K, V> {
    pub(crate) fn new(lifetime: Duration, max: usize) -> Self {
        Self { values: HashMap::new(), order: VecDeque::new(), lifetime, max }
    }

    /// If the map is full, its oldest entry is dropped.
    pub(crate) fn insert(&mut self, key: K, value: V, now: Duration) {
        let expiry = now + self.lifetime;
        self.order.push_back((key.clone(), expiry));
        self.values.insert(key, (value, expiry));
        self.expire(now);
    }

    pub(crate) fn remove(&mut self, key: &K, now: Duration) -> Option<V> {
        self.expire(now);
        self.values.remove(key).map(|(value, _)| value)
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        self.values.contains_key(key)
    }

    /// Drops what has expired. Returns whether entries remain.
    pub(crate) fn expire(&mut self, now: Duration) -> bool {
        loop {
            let is_full = self.order.len() > self.max;
            let due = self.order.pop_front_if(|(_, expiry)| is_full || *expiry <= now);
            let Some((key, expiry)) = due else { return !self.values.is_empty() };
            // A key that was inserted again has a later expiry.
            if self.values.get(&key).is_some_and(|(_, latest)| *latest == expiry) {
                self.values.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_lasts_from_its_last_insertion_and_the_oldest_makes_room() {
        let [start, later, end] = [0, 6, 12].map(Duration::from_secs);
        let mut recent = Recent::new(Duration::from_secs(10), 3);
        recent.insert("a", 1, start);
        recent.insert("b", 2, start);
        recent.insert("a", 3, later);
        assert!(recent.expire(end) && recent.contains(&"a"));
        assert_eq!(recent.remove(&"b", end), None);
        for key in ["c", "d", "e"] {
            recent.insert(key, 4, end);
        }
        assert_eq!((recent.remove(&"a", end), recent.remove(&"c", end)), (None, Some(4)));
    }
}
