//! The LSM tree of the state: one database, and the memtables above it. An installed snapshot
//! replaces it by a new tree, which has the next number.
//!
//! - A change in memory overrides the database. It leaves memory only after it was flushed.
//! - Searches for due records start at `lower_bound` in the database's deadline index. Each
//!   index key before it belongs to a record with an unflushed change. A search moves the bound
//!   forward, unless a flush has ended since its view began. A flush moves the bound back if it
//!   writes an earlier deadline.
//! - The directory of a replaced tree is removed when its last reader is dropped.

use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_state_machine::Name;

use crate::disk::{Cached, Database, Directory, Disk, Family, Layout};

use super::catalog::Catalog;
use super::expiry::Expiries;
use super::key::Key;
use super::memtables::{Changed, Changes, Memtable, Memtables, Unflushed};
use super::records::visit;
use super::stored::{Indexed, Stored, Summary, name_in_key, read_record, unseal_record};

#[derive(Debug)]
pub(crate) struct Tree {
    /// The name of its directory. A newer tree has a larger number.
    pub(super) number: u64,
    files: Arc<Files>,
    memtables: Memtables,
}

/// The fields are dropped in this order: closing the database writes to its directory.
#[derive(Debug)]
struct Files {
    db: Arc<dyn Database>,
    dir: Directory,
    /// The database's. It changes under the lock of the flusher.
    catalog: Mutex<Option<Catalog>>,
    lower_bound: Mutex<LowerBound>,
    expiries: Expiries,
}

/// The first key that a search for due records reads. Without it each search would step over
/// the tombstones of all purged or renewed records that are not compacted yet.
#[derive(Debug, Default)]
struct LowerBound {
    key: Vec<u8>,
    flushes: u64,
}

impl LowerBound {
    /// Moves to the first key that a search has found. The search began after so many `flushes`.
    fn advance(&mut self, flushes: u64, first: Option<Vec<u8>>) {
        if self.flushes == flushes {
            // Every key but those with the largest possible deadline is before this one.
            self.key = first.unwrap_or_else(|| u64::MAX.to_be_bytes().to_vec());
        }
    }
}

/// A tree's database, for reads that continue while the tree changes or is replaced.
#[derive(Debug, Clone)]
pub(crate) struct Reader {
    files: Arc<Files>,
}

/// The state before a step of apply, without a lock. A flush writes only what the view has anyway, so
/// it is right until the step is merged.
#[derive(Debug)]
pub(crate) struct View {
    pub(super) reader: Reader,
    pub(super) unflushed: Unflushed,
    flushes: u64,
}

/// The number of a tree, and the round of its memtables.
#[derive(Debug, Clone, Copy)]
pub(super) struct Epoch(u64, u64);

impl Tree {
    /// Opens the tree `number` in `dir`, and creates it if it does not exist.
    pub(crate) fn open(disk: &Arc<dyn Disk>, dir: &Path, number: u64) -> io::Result<Self> {
        let dir = dir.join(number.to_string());
        let db = disk.open(&dir, Layout::State)?;
        let dir = Directory::new(Arc::clone(disk), dir);
        let catalog = Catalog::read(&*db)?;
        db.compactor().map(|db| db.configure(catalog.is_some())).transpose()?;
        let (catalog, expiries) = (Mutex::new(catalog), Expiries::default());
        let files = Files { db, dir, catalog, lower_bound: Mutex::default(), expiries };
        Ok(Self { number, files: Arc::new(files), memtables: Memtables::new(disk.budget()) })
    }

    /// Keeps the database open until the reader is dropped.
    pub(crate) fn reader(&self) -> Reader {
        Reader { files: Arc::clone(&self.files) }
    }

    pub(crate) fn view(&self) -> View {
        let flushes = self.files.lower_bound.lock().flushes;
        View { reader: self.reader(), unflushed: self.memtables.unflushed.clone(), flushes }
    }

    /// The record, if it is in memory. `Some(None)` means that there is no such record.
    pub(crate) fn get_in_memory(&self, name: &Key) -> Option<Stored> {
        self.memtables.get(name)
    }

    /// The record, if it is in the memtables or in the database's own memory.
    pub(super) fn get_cached(&self, name: &Key) -> Option<Stored> {
        self.get_in_memory(name).or_else(|| {
            let stored = known(self.files.db.cached(name.as_stored()))?;
            self.memtables.cache_read(name, &stored);
            Some(stored)
        })
    }

    pub(super) fn epoch(&self) -> Epoch {
        Epoch(self.number, self.memtables.rounds)
    }

    /// Whether all changes since then are still in memory: each stays until the next round has ended.
    pub(super) fn has_changes_since(&self, Epoch(number, rounds): Epoch) -> bool {
        number == self.number && self.memtables.rounds <= rounds + 1
    }

    /// The current record, given what was read in an epoch of which all changes are in memory.
    pub(crate) fn confirm(&self, name: &Key, read: Stored) -> Stored {
        self.get_in_memory(name).unwrap_or_else(|| {
            self.memtables.cache_read(name, &read);
            read
        })
    }

    /// Adds the changes of a step. Returns the size of the active memtable in bytes.
    pub(crate) fn merge(
        &mut self,
        changes: impl IntoIterator<Item = (impl Into<Key>, Changed)>,
    ) -> usize {
        self.memtables.merge(changes);
        self.memtables.active_bytes()
    }

    /// See [`Memtables::purged`].
    pub(crate) fn purged(&mut self, deadline_ms: u64) {
        self.memtables.purged(deadline_ms);
    }

    /// Makes the active memtable immutable and returns it: see [`Memtables::freeze`].
    pub(crate) fn freeze(&mut self) -> Arc<Memtable> {
        self.memtables.freeze()
    }

    /// Call this when the immutable memtable is in the database: see [`Memtables::finish_flush`].
    pub(crate) fn finish_flush(&mut self) -> Changes {
        let (first_ms, old) = self.memtables.finish_flush();
        let mut lower_bound = self.files.lower_bound.lock();
        lower_bound.flushes += 1;
        let first = first_ms.to_be_bytes();
        let is_before = first.as_slice() < lower_bound.key.as_slice();
        if is_before {
            lower_bound.key = first.to_vec();
        }
        old
    }

    /// Call this when the next tree has replaced this one.
    pub(super) fn retire(&self) {
        self.files.dir.retire();
    }

    /// Drops from memory all that is also in the database.
    #[cfg(test)]
    pub(crate) fn drop_flushed(&mut self) {
        self.memtables.drop_flushed();
    }
}

impl View {
    /// The record from memory or else from the database. Blocks.
    pub(super) fn get(&self, name: &Key) -> io::Result<Stored> {
        self.unflushed.get(name).map_or_else(|| self.reader.get(name), |it| Ok(it.now.clone()))
    }

    /// The first `limit` records whose deadline has passed at `clock_ms`, in the order of purging.
    /// Skips records that the current step `has_changed`. Blocks.
    pub(crate) fn due(
        &self,
        clock_ms: u64,
        limit: usize,
        has_changed: &dyn Fn(&Key) -> bool,
    ) -> io::Result<Vec<(Key, Indexed)>> {
        let mut due = self.due_in_database(clock_ms, limit, has_changed)?;
        let unflushed = self.unflushed.due(clock_ms).filter(|(name, _)| !has_changed(name));
        due.extend(unflushed.map(|(name, record)| (name.clone(), Indexed::of(name, record))));
        due.sort_unstable_by(|(a, at), (b, bt)| (at.deadline_ms, &**a).cmp(&(bt.deadline_ms, b)));
        due.truncate(limit);
        Ok(due)
    }

    /// Due records in the database, without those that have an unflushed change.
    fn due_in_database(
        &self,
        clock_ms: u64,
        limit: usize,
        has_changed: &dyn Fn(&Key) -> bool,
    ) -> io::Result<Vec<(Key, Indexed)>> {
        let (mut due, mut first) = (Vec::new(), None);
        self.reader.scan_deadlines(&mut |key, indexed| {
            let name = Key::from(name_in_key(key)?);
            let is_due = indexed.deadline_ms <= clock_ms;
            // The memtables have its current deadline.
            if is_due && self.has_unflushed_change(&name) {
                return Ok(ControlFlow::Continue(()));
            }
            first.get_or_insert_with(|| key.to_vec());
            if !is_due || due.len() == limit {
                return Ok(ControlFlow::Break(()));
            }
            if !has_changed(&name) {
                due.push((name, indexed));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        self.reader.files.lower_bound.lock().advance(self.flushes, first);
        Ok(due)
    }

    /// Whether the record has an unflushed change, so that its key in the index may be stale.
    fn has_unflushed_change(&self, name: &Key) -> bool {
        self.unflushed.get(name).is_some()
    }
}

impl Reader {
    pub(crate) fn db(&self) -> &dyn Database {
        &*self.files.db
    }

    pub(super) fn dir(&self) -> &Path {
        self.files.dir.path()
    }

    pub(super) fn configure(&self, is_packed: bool) -> io::Result<()> {
        self.db().compactor().map_or(Ok(()), |db| db.configure(is_packed))
    }

    pub(super) fn catalog(&self) -> Option<Catalog> {
        self.files.catalog.lock().clone()
    }

    pub(super) fn expiries(&self) -> &Expiries {
        &self.files.expiries
    }

    pub(super) fn complete_catalog(&self) -> Option<Catalog> {
        self.catalog().filter(Catalog::is_complete)
    }

    pub(super) fn set_catalog(&self, catalog: Option<Catalog>) {
        *self.files.catalog.lock() = catalog;
    }

    /// Blocks.
    pub(crate) fn get(&self, name: &Name) -> io::Result<Stored> {
        read_record(self.db(), name)
    }

    /// The record, if the database knows it without the disk.
    pub(super) fn cached(&self, name: &Name) -> Option<Stored> {
        known(self.db().cached(name.as_stored()))
    }

    /// The earliest deadline of all records, in milliseconds.
    pub(super) fn first_deadline_ms(&self) -> io::Result<Option<u64>> {
        let flushes = self.files.lower_bound.lock().flushes;
        let mut first = None;
        self.scan_deadlines(&mut |key, indexed| {
            first = Some((key.to_vec(), indexed.deadline_ms));
            Ok(ControlFlow::Break(()))
        })?;
        let (key, deadline_ms) = first.unzip();
        self.files.lower_bound.lock().advance(flushes, key);
        Ok(deadline_ms)
    }

    /// How many deadlines have passed at `clock_ms`, at most `limit`.
    pub(super) fn count_due(&self, clock_ms: u64, limit: u64) -> io::Result<u64> {
        let mut count = 0;
        self.scan_deadlines(&mut |_, indexed| {
            if indexed.deadline_ms > clock_ms || count == limit {
                return Ok(ControlFlow::Break(()));
            }
            count += 1;
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(count)
    }

    /// Visits the deadline index from its lower bound on.
    fn scan_deadlines(&self, each: VisitDeadline<'_>) -> io::Result<()> {
        self.scan_deadlines_as_of(&mut || {}, each)
    }

    /// Visits the deadline index as of the moment when `pinned` is called.
    pub(super) fn scan_deadlines_as_of(
        &self,
        pinned: &mut dyn FnMut(),
        each: VisitDeadline<'_>,
    ) -> io::Result<()> {
        let from = self.files.lower_bound.lock().key.clone();
        visit(self.db(), Family::Deadlines, &from, pinned, &mut |key, value| {
            let deadline_ms = key.first_chunk().map_or(u64::MAX, |it| u64::from_be_bytes(*it));
            each(
                key,
                Indexed { deadline_ms, summary: Summary::decode(value), lease_until_ms: None },
            )
        })
    }
}

/// Called with a key of the deadline index and its meaning. Returns whether to continue.
type VisitDeadline<'a> = &'a mut dyn FnMut(&[u8], Indexed) -> io::Result<ControlFlow<()>>;

/// A damaged record is unknown here. The read from disk reports it.
fn known(cached: Cached) -> Option<Stored> {
    match cached {
        Cached::Value(sealed) => Some(Some(Arc::new(unseal_record(&sealed).ok()?))),
        Cached::Absent => Some(None),
        Cached::Unknown => None,
    }
}

#[cfg(test)]
mod tests {
    use tenure_state_machine::{Holder, Record, State, Token};

    use super::*;
    use crate::SimulatedDisk;
    use crate::disk::Durability;
    use crate::state::memtables::batch;
    use crate::state::stored::deadline_key;

    /// While locks are only renewed, nothing is due, so no purge moves the bound.
    #[test]
    fn the_search_for_the_first_deadline_leaves_old_deadlines_behind() {
        let disk: Arc<dyn Disk> = Arc::new(SimulatedDisk::default());
        let mut tree = Tree::open(&disk, Path::new("state"), 1).unwrap();
        let (name, mut previous) = (Name::new("s", "k").unwrap(), None);
        for expires_ms in [100, 200, 50] {
            let state = State::Complete { completed_ms: 1, expires_ms, payload: None };
            let (token, holder) = (Token::new(1).unwrap(), Holder::default());
            let record = Record { token, holder, fingerprint: None, acquired_ms: 1, state };
            let previous = previous.replace(Indexed::of(&name, &record));
            tree.merge([(name.clone(), Changed { previous, now: Some(Arc::new(record)) })]);
            let reader = tree.reader();
            let batch = batch(&tree.freeze(), reader.db(), None).unwrap();
            reader.db().write(batch, Durability::Buffered).unwrap();
            tree.finish_flush();

            assert_eq!(reader.first_deadline_ms().unwrap(), Some(expires_ms));
            assert_eq!(tree.files.lower_bound.lock().key, deadline_key(expires_ms, &name));
        }
    }
}
