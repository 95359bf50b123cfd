//! The memtables: recent changes of records, in memory above the state's database.
//!
//! Most records are acquired, completed and read again within a short time. So apply collects changes
//! in the *active* memtable, where a record that changed ten times counts once. A full memtable
//! becomes *immutable*. The flusher writes it to the database as one sorted batch, together with
//! the log id of the last entry in it. After the flush its changes stay in memory for a while,
//! because the records that changed last are read most. A crash loses the memtables but no data:
//! the state has no write-ahead log, and the node applies the lost entries again from the Raft log.
//! The leader also flushes before each purge, by default every second.

use std::collections::hash_map::Entry;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use tenure_state_machine::{Name, Record};

use crate::budget::Budget;
use crate::disk::{Batch, Database, Family};

use super::catalog::Catalog;
use super::key::{Key, NameMap};
use super::read_cache::{ENTRY_BYTES, ReadCache};
use super::stored::{Indexed, Summary, deadline_key, read_record, seal_record};

/// The active memtable is full at this size, in bytes. It then holds some thousand records: enough
/// that most are completed before the flush, and few enough that the flush hardly slows others.
/// With 8 MiB, a flush stalls requests for 40 ms at the p99.
pub(super) const MEMTABLE_BYTES: usize = 2 * 1024 * 1024;

/// Each range deletion slows later searches of the index, so it must replace this many keys. Property
/// tests have only a few records.
const RANGE_KEYS: usize = if cfg!(test) { 2 } else { 256 };

/// A changed record.
#[derive(Debug, Clone)]
pub(crate) struct Changed {
    /// The record before the first change in this memtable, which the database's indexes still have.
    pub(crate) previous: Option<Indexed>,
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
    /// The deadline of the last record that it purges. Purges go by deadline, so the state has no record
    /// with an earlier one.
    purged_ms: u64,
}

impl Default for Memtable {
    fn default() -> Self {
        Self { changes: Changes::default(), bytes: 0, first_ms: u64::MAX, purged_ms: 0 }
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
            Entry::Occupied(changed) => {
                debug_assert_eq!(
                    change.previous.map(|previous| previous.deadline_ms),
                    changed.get().now.as_ref().map(|record| record.deadline_ms()),
                    "exact index: a change does not follow the one before it"
                );
                changed.into_mut().now = change.now;
            }
            Entry::Vacant(entry) => drop(entry.insert(change)),
        }
    }

    /// Records whose deadline has passed at `clock_ms`. Scans all changes,
    /// unless `first_ms` shows that none is due.
    fn due(&self, clock_ms: u64) -> impl Iterator<Item = (&Key, &Record)> {
        let changes = (self.first_ms <= clock_ms).then_some(&self.changes);
        let records = changes
            .into_iter()
            .flatten()
            .filter_map(|(name, changed)| changed.now.as_ref().map(|record| (name, &**record)));
        records.filter(move |(_, record)| record.deadline_ms() <= clock_ms)
    }
}

/// The changes that may not be in the database yet. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct Unflushed {
    active: Arc<Memtable>,
    immutable: Option<Arc<Memtable>>,
}

impl Unflushed {
    /// The newest change of the record.
    pub(super) fn get(&self, name: &Key) -> Option<&Changed> {
        let immutable =
            || self.immutable.as_ref().and_then(|immutable| immutable.changes.get(name));
        self.active.changes.get(name).or_else(immutable)
    }

    /// Records whose deadline has passed at `clock_ms`.
    pub(super) fn due(&self, clock_ms: u64) -> impl Iterator<Item = (&Key, &Record)> {
        let immutable = self.immutable.iter().flat_map(move |immutable| immutable.due(clock_ms));
        let immutable = immutable.filter(|(name, _)| !self.active.changes.contains_key(*name));
        self.active.due(clock_ms).chain(immutable)
    }
}

/// All memtables above one database, and its read cache. The newest change of a record wins.
#[derive(Debug, Default)]
pub(crate) struct Memtables {
    pub(super) unflushed: Unflushed,
    /// Changes that were flushed, in two halves. When the newer one is full, a *round* ends: the older
    /// one is dropped.
    newer: Changes,
    newer_bytes: usize,
    older: Changes,
    pub(super) rounds: u64,
    budget: Budget,
    /// Records without a change in any of the fields above.
    read_cache: ReadCache,
}

impl Memtables {
    /// The record, if it is in memory. `Some(None)` means that there is no such record.
    pub(crate) fn get(&self, name: &Key) -> Option<Option<Arc<Record>>> {
        let flushed = || self.newer.get(name).or_else(|| self.older.get(name));
        match self.unflushed.get(name).or_else(flushed) {
            Some(changed) => Some(changed.now.clone()),
            None => self.read_cache.get(name),
        }
    }

    pub(super) fn new(budget: Budget) -> Self {
        Self { budget, read_cache: ReadCache::new(budget), ..Self::default() }
    }

    /// Caches a record that was read from the database. There must be no change of it in memory.
    pub(crate) fn cache_read(&self, name: &Key, stored: &Option<Arc<Record>>) {
        self.read_cache.insert(name, stored);
    }

    /// Adds the changes of a step.
    pub(crate) fn merge(&mut self, changes: impl IntoIterator<Item = (impl Into<Key>, Changed)>) {
        // The step has dropped its view, so nothing is copied.
        let active = Arc::make_mut(&mut self.unflushed.active);
        for (name, change) in changes {
            active.merge(name.into(), change);
        }
    }

    /// Notes the deadline of the last record that a merged step has purged.
    pub(super) fn purged(&mut self, deadline_ms: u64) {
        if deadline_ms > self.unflushed.active.purged_ms {
            Arc::make_mut(&mut self.unflushed.active).purged_ms = deadline_ms;
        }
    }

    /// Size of the active memtable in bytes.
    pub(crate) fn active_bytes(&self) -> usize {
        self.unflushed.active.bytes
    }

    /// Makes the active memtable immutable, starts a new one, and returns the immutable one. The
    /// flush of the one before it must be finished.
    pub(crate) fn freeze(&mut self) -> Arc<Memtable> {
        let Unflushed { active, immutable } = &mut self.unflushed;
        debug_assert!(immutable.is_none(), "one memtable is written at a time");
        let next = Memtable { changes: sized_like(&active.changes), ..Memtable::default() };
        Arc::clone(immutable.insert(std::mem::replace(active, Arc::new(next))))
    }

    /// Call this when the immutable memtable is in the database. Returns a lower bound of its
    /// deadlines, in milliseconds, and the old changes that leave memory. They may take long to
    /// drop: do that without a lock.
    pub(crate) fn finish_flush(&mut self) -> (u64, Changes) {
        let immutable = Arc::unwrap_or_clone(self.unflushed.immutable.take().unwrap_or_default());
        self.newer_bytes += immutable.bytes;
        self.newer.extend(immutable.changes);
        if self.newer_bytes <= self.budget.recent_changes() {
            return (immutable.first_ms, Changes::default());
        }
        self.newer_bytes = 0;
        self.rounds += 1;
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
pub(crate) fn batch(
    immutable: &Memtable,
    db: &dyn Database,
    mut catalog: Option<&mut Catalog>,
) -> io::Result<Batch> {
    let mut sorted: Vec<(&Name, &Changed)> =
        immutable.changes.iter().map(|(key, changed)| (&**key, changed)).collect();
    sorted.sort_unstable_by_key(|(name, _)| *name);
    let mut batch = Batch::default();
    let purged = purged_range(immutable);
    if !purged.is_empty() {
        let [from, to] = [purged.start, purged.end].map(|ms| ms.to_be_bytes().to_vec());
        batch.delete_range(Family::Deadlines, from, to);
    }
    // Keys of the deadline index, each with its value or none to delete it.
    let mut index = Vec::with_capacity(sorted.len());
    for (name, Changed { previous, now }) in sorted {
        match now {
            Some(record) => batch.put(Family::Records, name.as_stored(), seal_record(record)?),
            None if previous.is_some() => batch.delete(Family::Records, name.as_stored()),
            None => {}
        }
        let (mut before, mut summary) = (None, None);
        if let Some(catalog) = catalog.as_deref_mut().filter(|catalog| catalog.covers(name)) {
            before = match previous {
                // The catalog has reached this record between its purge and now.
                Some(Indexed { summary: None, .. }) => {
                    read_record(db, name)?.map(|record| Summary::of(name, &record))
                }
                _ => previous.and_then(|previous| previous.summary),
            };
            summary = catalog.replace(name, before, now.as_deref(), &mut batch)?;
        }
        let previous_ms = previous.map(|previous| previous.deadline_ms);
        let now_ms = now.as_ref().map(|record| record.deadline_ms());
        debug_assert!(
            now_ms.is_none_or(|ms| !purged.contains(&ms)),
            "exact index: a record remains in the purged range {purged:?}"
        );
        if previous_ms != now_ms {
            let stale_ms = previous_ms.filter(|ms| !purged.contains(ms));
            index.extend(stale_ms.map(|ms| (deadline_key(ms, name), None)));
        }
        if (previous_ms, before) != (now_ms, summary) {
            index.extend(now_ms.map(|ms| (deadline_key(ms, name), Some(Summary::encode(summary)))));
        }
    }
    index.sort_unstable();
    for (key, value) in index {
        match value {
            Some(value) => batch.put(Family::Deadlines, key, value),
            None => batch.delete(Family::Deadlines, key),
        }
    }
    catalog.map(|catalog| catalog.write(&mut batch)).transpose()?;
    Ok(batch)
}

/// The deadlines of which the index keeps no key, if one deletion of them all is worthwhile.
fn purged_range(immutable: &Memtable) -> Range<u64> {
    let previous = immutable.changes.values().filter_map(|changed| changed.previous);
    let gone = previous.map(|it| it.deadline_ms).filter(|ms| *ms < immutable.purged_ms);
    let (keys, first_ms) = gone.fold((0, u64::MAX), |(keys, first), ms| (keys + 1, ms.min(first)));
    if keys < RANGE_KEYS { 0..0 } else { first_ms..immutable.purged_ms }
}

#[cfg(test)]
mod tests {
    use tenure_state_machine::{Holder, State, Token};

    use super::*;
    use crate::disk::{Change, Disk as _, Layout};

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
        let previous = previous_ms.map(|deadline_ms| Indexed {
            deadline_ms,
            summary: None,
            lease_until_ms: None,
        });
        memtables.merge([(name(i), Changed { previous, now })]);
    }

    /// Puts (true) and deletes (false) in each family, in the order of the batch.
    fn written(immutable: &Memtable) -> Vec<(bool, Family, Vec<u8>)> {
        let db = crate::SimulatedDisk::default().open("state".as_ref(), Layout::State).unwrap();
        let batch = batch(immutable, &*db, None).unwrap();
        let changes = batch.changes.into_iter().map(|change| match change {
            Change::Put(family, key, _) => (true, family, key),
            Change::Delete(family, key) => (false, family, key),
            Change::DeleteRange(..) => panic!("nothing was purged"),
        });
        changes.collect()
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
    fn one_range_deletes_the_keys_before_the_last_purged_deadline() {
        let mut memtables = Memtables::default();
        change(&mut memtables, 1, Some(5), None);
        change(&mut memtables, 2, Some(6), record(1, 20));
        // Another record with this deadline may still be there.
        change(&mut memtables, 3, Some(7), None);
        memtables.purged(7);
        let db = crate::SimulatedDisk::default().open("state".as_ref(), Layout::State).unwrap();
        let deleted = batch(&memtables.freeze(), &*db, None).unwrap().changes.into_iter();
        let deleted = deleted.filter_map(|change| match change {
            Change::Delete(Family::Deadlines, key) => Some(vec![key]),
            Change::DeleteRange(_, from, to) => Some(vec![from, to]),
            Change::Put(..) | Change::Delete(..) => None,
        });
        let range = [5_u64, 7].map(|ms| ms.to_be_bytes().to_vec()).to_vec();
        assert_eq!(Vec::from_iter(deleted), [range, vec![deadline_key(7, &name(3))]]);
    }

    #[test]
    fn a_record_that_came_and_went_is_not_written_at_all() {
        let mut memtables = Memtables::default();
        change(&mut memtables, 1, None, record(1, 7));
        change(&mut memtables, 1, Some(7), None);
        assert_eq!(written(&memtables.freeze()), []);
    }
}
