//! The memtables: recent changes of records, in memory above the state's database.
//!
//! Most records are acquired, completed and read again within a short time. So apply collects changes
//! in the *active* memtable, where a record that changed ten times counts once. A full memtable
//! becomes *immutable*. The flusher writes it to the database as one sorted batch, together with
//! the log id of the last entry in it. After the flush its changes stay in memory for a while,
//! because the records that changed last are read most. A crash loses the memtables but no data:
//! the state has no write-ahead log, and the node applies the lost entries again from the Raft log.

use std::collections::hash_map::Entry;
use std::io;
use std::sync::Arc;

use tenure_state_machine::{Name, Record, codec};

use crate::disk::{Batch, Family};

use super::Meta;
use super::key::{Key, NameMap};
use super::read_cache::{ENTRY_BYTES, ReadCache};
use super::stored::{VERSION, deadline_key};

/// The active memtable is full at this size, in bytes. It then holds some thousand records: enough
/// that most are completed before the flush, and few enough that the flush hardly slows others.
/// With 8 MiB, a flush stalls requests for 40 ms at the p99.
pub(super) const MEMTABLE_BYTES: usize = 2 * 1024 * 1024;
/// Flushed changes stay in two maps. When the newer one has this many bytes, the older one is dropped.
const HALF_BYTES: usize = 8 * 1024 * 1024;

/// A changed record: its new value, and its deadline before the change.
#[derive(Debug, Clone)]
pub(crate) struct Changed {
    /// The deadline before the first change in this memtable, in milliseconds; none if there was no
    /// record. The deadline index in the database still has it.
    pub(crate) previous_ms: Option<u64>,
    /// The record now; none if it was removed.
    pub(crate) now: Option<Arc<Record>>,
}

pub(crate) type Changes = NameMap<Changed>;

/// Changes that are not in the database yet. Apply adds them in *steps*: batches of log entries.
#[derive(Debug, Clone)]
pub(crate) struct Memtable {
    pub(crate) changes: Changes,
    /// Approximate memory of the changes.
    bytes: usize,
    /// A lower bound of all deadlines in it, in milliseconds.
    first_ms: u64,
}

impl Default for Memtable {
    fn default() -> Self {
        Self { changes: Changes::default(), bytes: 0, first_ms: u64::MAX }
    }
}

impl Memtable {
    fn merge(&mut self, name: Key, change: Changed) {
        let (now_bytes, now_ms) = match &change.now {
            Some(record) => (record.size(), record.deadline_ms()),
            None => (0, u64::MAX),
        };
        self.bytes += now_bytes + name.as_stored().len() + ENTRY_BYTES;
        self.first_ms = self.first_ms.min(now_ms);
        match self.changes.entry(name) {
            Entry::Occupied(changed) => changed.into_mut().now = change.now,
            Entry::Vacant(entry) => drop(entry.insert(change)),
        }
    }

    /// Records whose deadline has passed at `clock_ms`, with their deadlines. Scans all changes,
    /// unless `first_ms` shows that none is due.
    fn due(&self, clock_ms: u64) -> impl Iterator<Item = (u64, &Key)> {
        let changes = (self.first_ms <= clock_ms).then_some(&self.changes);
        let deadlines = changes.into_iter().flatten().filter_map(|(name, changed)| {
            changed.now.as_ref().map(|record| (record.deadline_ms(), name))
        });
        deadlines.filter(move |(deadline_ms, _)| *deadline_ms <= clock_ms)
    }
}

/// All memtables above one database, and its read cache. The newest change of a record wins.
#[derive(Debug, Default)]
pub(crate) struct Memtables {
    active: Memtable,
    immutable: Option<Arc<Memtable>>,
    /// Changes that were flushed, in two halves.
    newer: Changes,
    newer_bytes: usize,
    older: Changes,
    /// Records without a change in any of the fields above.
    read_cache: ReadCache,
}

impl Memtables {
    /// The record, if it is in memory. `Some(None)` means that there is no such record.
    pub(crate) fn get(&self, name: &Key) -> Option<Option<Arc<Record>>> {
        let flushed = || self.newer.get(name).or_else(|| self.older.get(name));
        match self.unflushed(name).or_else(flushed) {
            Some(changed) => Some(changed.now.clone()),
            None => self.read_cache.get(name),
        }
    }

    /// The newest change of the record that may not be in the database yet.
    pub(crate) fn unflushed(&self, name: &Key) -> Option<&Changed> {
        let immutable =
            || self.immutable.as_ref().and_then(|immutable| immutable.changes.get(name));
        self.active.changes.get(name).or_else(immutable)
    }

    /// Records with an unflushed change whose deadline has passed at `clock_ms`, with their
    /// deadlines.
    pub(crate) fn due(&self, clock_ms: u64) -> impl Iterator<Item = (u64, &Key)> {
        let immutable = self.immutable.iter().flat_map(move |immutable| immutable.due(clock_ms));
        let immutable = immutable.filter(|(_, name)| !self.active.changes.contains_key(*name));
        self.active.due(clock_ms).chain(immutable)
    }

    /// Caches a record that was read from the database. There must be no change of it in memory.
    pub(crate) fn cache_read(&self, name: &Key, stored: &Option<Arc<Record>>) {
        self.read_cache.insert(name, stored);
    }

    /// Adds the changes of a step.
    pub(crate) fn merge(&mut self, changes: impl IntoIterator<Item = (impl Into<Key>, Changed)>) {
        for (name, change) in changes {
            self.active.merge(name.into(), change);
        }
    }

    /// Size of the active memtable in bytes.
    pub(crate) fn active_bytes(&self) -> usize {
        self.active.bytes
    }

    /// Makes the active memtable immutable, starts a new one, and returns the immutable one. The
    /// flush of the one before it must be finished.
    pub(crate) fn freeze(&mut self) -> Arc<Memtable> {
        debug_assert!(self.immutable.is_none(), "one memtable is written at a time");
        let next = Memtable { changes: sized_like(&self.active.changes), ..Memtable::default() };
        let immutable = Arc::new(std::mem::replace(&mut self.active, next));
        self.immutable = Some(Arc::clone(&immutable));
        immutable
    }

    /// Call this when the immutable memtable is in the database. Returns a lower bound of its
    /// deadlines, in milliseconds, and the old changes that leave memory. They may take long to
    /// drop: do that without a lock.
    pub(crate) fn finish_flush(&mut self) -> (u64, Changes) {
        let immutable = self.immutable.take().map(Arc::unwrap_or_clone).unwrap_or_default();
        self.newer_bytes += immutable.bytes;
        self.newer.extend(immutable.changes);
        if self.newer_bytes <= HALF_BYTES {
            return (immutable.first_ms, Changes::default());
        }
        self.newer_bytes = 0;
        self.read_cache.age();
        let next = sized_like(&self.newer);
        let newer = std::mem::replace(&mut self.newer, next);
        (immutable.first_ms, std::mem::replace(&mut self.older, newer))
    }

    /// Drops all that is also in the database.
    #[cfg(test)]
    pub(crate) fn drop_flushed(&mut self) {
        (self.newer, self.older, self.read_cache) = Default::default();
    }
}

/// An empty map to follow `full`. It will get about as many changes.
fn sized_like(full: &Changes) -> Changes {
    Changes::with_capacity_and_hasher(full.len(), Default::default())
}

/// The batch that writes an immutable memtable to the database, in the order of keys.
pub(crate) fn batch(immutable: &Memtable, meta: &Meta) -> io::Result<Batch> {
    let mut sorted: Vec<(&Name, &Changed)> =
        immutable.changes.iter().map(|(key, changed)| (&**key, changed)).collect();
    sorted.sort_unstable_by_key(|(name, _)| *name);
    let mut batch = Batch::default();
    // Keys of the deadline index, and whether each is added or deleted.
    let mut index_keys = Vec::with_capacity(sorted.len());
    for (name, changed) in sorted {
        let now_ms = changed.now.as_ref().map(|record| record.deadline_ms());
        match &changed.now {
            Some(record) => {
                let sealed = codec::seal(VERSION, &**record).map_err(io::Error::other)?;
                batch.put(Family::Records, name.as_stored(), sealed);
            }
            None if changed.previous_ms.is_some() => {
                batch.delete(Family::Records, name.as_stored());
            }
            None => {}
        }
        if changed.previous_ms != now_ms {
            index_keys.extend(changed.previous_ms.map(|ms| (deadline_key(ms, name), false)));
            index_keys.extend(now_ms.map(|ms| (deadline_key(ms, name), true)));
        }
    }
    index_keys.sort_unstable();
    for (key, added) in index_keys {
        if added {
            batch.put(Family::Deadlines, key, Vec::new());
        } else {
            batch.delete(Family::Deadlines, key);
        }
    }
    meta.write(&mut batch)?;
    Ok(batch)
}

#[cfg(test)]
mod tests {
    use tenure_state_machine::{Holder, State, Token};

    use super::*;
    use crate::disk::Change;

    fn name(i: usize) -> Key {
        Name::new("s", &format!("k{i}")).unwrap().into()
    }

    fn record(token: u64, expires_ms: u64) -> Option<Arc<Record>> {
        let state = State::Complete { completed_ms: 1, expires_ms, payload: None };
        let token = Token::new(token).unwrap();
        let holder = Holder::default();
        Some(Arc::new(Record { token, holder, fingerprint: None, acquired_ms: 1, state }))
    }

    fn change(
        memtables: &mut Memtables,
        i: usize,
        previous_ms: Option<u64>,
        now: Option<Arc<Record>>,
    ) {
        memtables.merge([(name(i), Changed { previous_ms, now })]);
    }

    /// Puts (true) and deletes (false) in each family, in the order of the batch.
    fn written(immutable: &Memtable) -> Vec<(bool, Family, Vec<u8>)> {
        let batch = batch(immutable, &Meta::default()).unwrap();
        let changes = batch.changes.into_iter().map(|change| match change {
            Change::Put(family, key, _) => (true, family, key),
            Change::Delete(family, key) => (false, family, key),
            Change::DeleteRange(..) => panic!("a memtable deletes key by key"),
        });
        changes.filter(|(_, family, _)| *family != Family::Meta).collect()
    }

    #[test]
    fn the_newest_change_of_a_record_wins() {
        let mut memtables = Memtables::default();
        assert!(memtables.freeze().changes.is_empty() && memtables.get(&name(1)).is_none());
        memtables.finish_flush();
        change(&mut memtables, 1, None, record(1, 5));
        assert_eq!(memtables.freeze().changes.len(), 1);
        change(&mut memtables, 1, Some(5), record(2, 5));
        change(&mut memtables, 2, Some(9), None);
        assert_eq!(memtables.get(&name(1)), Some(record(2, 5)));
        memtables.finish_flush();
        assert_eq!(memtables.get(&name(1)), Some(record(2, 5)));
        assert_eq!(memtables.get(&name(2)), Some(None), "the removal is in memory");
        assert_eq!((memtables.freeze().changes.len(), memtables.active_bytes()), (2, 0));
        memtables.finish_flush();
        assert_eq!(memtables.get(&name(1)), Some(record(2, 5)));
    }

    #[test]
    fn flushed_changes_stay_in_memory_until_as_many_were_flushed_after_them() {
        let mut memtables = Memtables::default();
        let mut i = 0;
        let mut fill = |memtables: &mut Memtables| {
            let first = i;
            while i == first || !memtables.newer.is_empty() {
                change(memtables, i, None, record(1, 5));
                i += 1;
                memtables.freeze();
                memtables.finish_flush();
            }
            first
        };
        let first = fill(&mut memtables);
        assert!(memtables.get(&name(first)).is_some() && memtables.newer.is_empty());
        let second = fill(&mut memtables);
        assert!(memtables.get(&name(first)).is_none() && memtables.get(&name(second)).is_some());
    }

    #[test]
    fn a_record_that_changed_often_is_written_once() {
        let mut memtables = Memtables::default();
        change(&mut memtables, 1, Some(5), record(1, 7));
        change(&mut memtables, 1, Some(7), record(1, 9));
        let index_key = |ms| deadline_key(ms, &name(1));
        let key = name(1).as_stored().to_vec();
        assert_eq!(
            written(&memtables.freeze()),
            [
                (true, Family::Records, key.clone()),
                (false, Family::Deadlines, index_key(5)),
                (true, Family::Deadlines, index_key(9)),
            ]
        );
        memtables.finish_flush();
        // The deadline is again the one that the index has.
        change(&mut memtables, 1, Some(9), record(1, 11));
        change(&mut memtables, 1, Some(11), record(2, 9));
        assert_eq!(written(&memtables.freeze()), [(true, Family::Records, key)]);
    }

    #[test]
    fn a_record_that_came_and_went_is_not_written_at_all() {
        let mut memtables = Memtables::default();
        change(&mut memtables, 1, None, record(1, 7));
        change(&mut memtables, 1, Some(7), None);
        assert_eq!(written(&memtables.freeze()), []);
    }
}
