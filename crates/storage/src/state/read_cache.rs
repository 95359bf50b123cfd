//! A cache of records that were read from the state's database.
//!
//! A request reads its record several times: when it arrives, after its read index, and when its
//! entry is applied. Most requests ask for a record that does not exist, which is slow to find out
//! in the database. And a result that was read once is often read again.
//!
//! - A stale record is never returned. A change of the record is in the memtables, which
//!   reads look at first. The cached record is gone before that change is: changes leave memory in
//!   rounds, and each change stays for two of them. Each round also drops the cache's older half,
//!   and the newer half becomes the older one. A read moves a cached record back to the newer half,
//!   but only when no change of it is in memory.

use parking_lot::Mutex;

use super::key::{Key, NameMap};
use super::stored::Stored;
use crate::budget::Budget;

/// Approximate memory of an entry of a map, in bytes, without its name and its record.
pub(super) const ENTRY_BYTES: usize = 160;

/// The cache, in two halves. A record that is read again moves to the newer half and so stays.
#[derive(Debug, Default)]
pub(super) struct ReadCache(Mutex<Halves>);

#[derive(Debug, Default)]
struct Halves {
    newer: NameMap<Stored>,
    newer_bytes: usize,
    older: NameMap<Stored>,
    budget: Budget,
}

impl ReadCache {
    pub(super) fn new(budget: Budget) -> Self {
        Self(Mutex::new(Halves { budget, ..Halves::default() }))
    }

    /// What the database holds, if it is cached. Only for names without a change in memory.
    pub(super) fn get(&self, name: &Key) -> Option<Stored> {
        let mut halves = self.0.lock();
        if let Some(stored) = halves.newer.get(name) {
            return Some(stored.clone());
        }
        let (name, stored) = halves.older.remove_entry(name)?;
        halves.insert(name, stored.clone());
        Some(stored)
    }

    /// Caches a record. It must be the current one, under the lock on the state.
    pub(super) fn insert(&self, name: &Key, stored: &Stored) {
        let mut halves = self.0.lock();
        halves.insert(name.clone(), stored.clone());
    }

    /// Drops the older half. Call this whenever flushed changes are dropped from memory.
    pub(super) fn age(&mut self) {
        self.0.get_mut().age();
    }
}

impl Halves {
    fn insert(&mut self, name: Key, stored: Stored) {
        let record_bytes = stored.as_ref().map_or(0, |record| record.size());
        self.newer_bytes += record_bytes + name.as_stored().len() + ENTRY_BYTES;
        self.newer.insert(name, stored);
        if self.newer_bytes > self.budget.recent_reads() {
            self.age();
        }
    }

    fn age(&mut self) {
        self.newer_bytes = 0;
        // The next half will have about the same size, so it keeps the table of the oldest one.
        self.older.clear();
        std::mem::swap(&mut self.older, &mut self.newer);
    }
}
