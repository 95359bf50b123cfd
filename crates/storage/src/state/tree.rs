//! The LSM tree of the state: one database, and the memtables above it. An installed snapshot
//! replaces it by a new tree, which has the next number.
//!
//! - **ST1** A change in memory overrides the database. It leaves memory only after it was flushed.
//! - **ST2** Searches for due records start at `lower_bound` in the database's deadline index. Each
//!   index key before it belongs to a record with an unflushed change. A search moves the bound
//!   forward, and no change leaves memory during the search. A flush moves the bound back if it
//!   writes an earlier deadline.
//! - SA6: The directory of a replaced tree is removed when its last reader is dropped.

use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_state_machine::{Name, Record};

use crate::disk::{Database, Directory, Disk, Family, Layout};

use super::key::Key;
use super::memtables::{Changed, Changes, Memtable, Memtables};
use super::stored::{name_in_key, unseal_record};

#[derive(Debug)]
pub(crate) struct Tree {
    /// The name of its directory. A newer tree has a larger number.
    pub(super) number: u64,
    files: Arc<Files>,
    memtables: Memtables,
    /// The first key that a search for due records reads (ST2). Without it each search would step
    /// over the tombstones of all purged records that are not compacted yet.
    lower_bound: Mutex<Vec<u8>>,
}

/// The fields are dropped in this order: closing the database writes to its directory.
#[derive(Debug)]
struct Files {
    db: Arc<dyn Database>,
    dir: Directory,
}

/// A tree's database, for reads that continue while the tree changes or is replaced
/// (SA6).
#[derive(Debug)]
pub(crate) struct Reader {
    files: Arc<Files>,
    lower_bound: Vec<u8>,
}

impl Tree {
    /// Opens the tree `number` in `dir`, and creates it if it does not exist.
    pub(crate) fn open(disk: &Arc<dyn Disk>, dir: &Path, number: u64) -> io::Result<Self> {
        let dir = dir.join(number.to_string());
        let db = disk.open(&dir, Layout::State)?;
        let dir = Directory::new(Arc::clone(disk), dir);
        let files = Arc::new(Files { db, dir });
        Ok(Self { number, files, memtables: Memtables::default(), lower_bound: Mutex::default() })
    }

    /// Keeps the database open until the reader is dropped.
    pub(crate) fn reader(&self) -> Reader {
        Reader { files: Arc::clone(&self.files), lower_bound: self.lower_bound() }
    }

    fn lower_bound(&self) -> Vec<u8> {
        self.lower_bound.lock().clone()
    }

    /// The record, if it is in memory. `Some(None)` means that there is no such record.
    pub(crate) fn get_in_memory(&self, name: &Key) -> Option<Option<Arc<Record>>> {
        self.memtables.get(name)
    }

    /// The record from memory or else from the database (ST1).
    pub(crate) fn get(&self, name: &Name) -> io::Result<Option<Arc<Record>>> {
        self.get_in_memory(&name.into()).map_or_else(|| self.get_in_database(name), Ok)
    }

    /// Like [`Tree::get`], but caches a record that it reads from the database.
    pub(crate) fn get_and_cache(&self, name: &Name) -> io::Result<Option<Arc<Record>>> {
        let key = Key::from(name);
        if let Some(record) = self.get_in_memory(&key) {
            return Ok(record);
        }
        let stored = self.get_in_database(name)?;
        self.memtables.cache_read(&key, &stored);
        Ok(stored)
    }

    fn get_in_database(&self, name: &Name) -> io::Result<Option<Arc<Record>>> {
        unseal(self.files.db.get(Family::Records, name.as_stored())?)
    }

    /// Reads many records from the database, which costs less than one read for each.
    pub(crate) fn get_all_in_database(
        &self,
        names: &[Key],
    ) -> io::Result<Vec<Option<Arc<Record>>>> {
        let keys: Vec<&[u8]> = names.iter().map(|name| name.as_stored()).collect();
        self.files.db.get_all(Family::Records, &keys)?.into_iter().map(unseal).collect()
    }

    /// The first `limit` records whose deadline has passed at `clock_ms`, with their deadlines, in
    /// the order of purging. Skips records that the current step `has_changed`.
    pub(crate) fn due(
        &self,
        clock_ms: u64,
        limit: usize,
        has_changed: &dyn Fn(&Name) -> bool,
    ) -> io::Result<Vec<(u64, Name)>> {
        let mut due = self.due_in_database(clock_ms, limit, has_changed)?;
        let unflushed = self.memtables.due(clock_ms).filter(|(_, name)| !has_changed(name));
        due.extend(unflushed.map(|(deadline_ms, name)| (deadline_ms, Name::clone(name))));
        due.sort_unstable();
        due.truncate(limit);
        Ok(due)
    }

    /// Due records in the database, without those that have an unflushed change.
    fn due_in_database(
        &self,
        clock_ms: u64,
        limit: usize,
        has_changed: &dyn Fn(&Name) -> bool,
    ) -> io::Result<Vec<(u64, Name)>> {
        let (mut due, mut first) = (Vec::new(), None);
        scan_deadlines(&*self.files.db, &self.lower_bound(), &mut |key, deadline_ms| {
            let name = name_in_key(key)?;
            let is_due = deadline_ms <= clock_ms;
            // The memtables have its current deadline.
            if is_due && self.has_unflushed_change(&name) {
                return Ok(ControlFlow::Continue(()));
            }
            first.get_or_insert_with(|| key.to_vec());
            if !is_due || due.len() == limit {
                return Ok(ControlFlow::Break(()));
            }
            if !has_changed(&name) {
                due.push((deadline_ms, name));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        // Every key but those with the largest possible deadline is before this one.
        let first = first.unwrap_or_else(|| u64::MAX.to_be_bytes().to_vec());
        *self.lower_bound.lock() = first;
        Ok(due)
    }

    /// Whether the record has an unflushed change, so that its key in the index may be stale.
    fn has_unflushed_change(&self, name: &Name) -> bool {
        self.memtables.unflushed(&name.into()).is_some()
    }

    /// Adds the changes of a step. Returns the size of the active memtable in bytes.
    pub(crate) fn merge(
        &mut self,
        changes: impl IntoIterator<Item = (impl Into<Key>, Changed)>,
    ) -> usize {
        self.memtables.merge(changes);
        self.memtables.active_bytes()
    }

    /// Makes the active memtable immutable and returns it: see [`Memtables::freeze`].
    pub(crate) fn freeze(&mut self) -> Arc<Memtable> {
        self.memtables.freeze()
    }

    /// Call this when the immutable memtable is in the database: see [`Memtables::finish_flush`].
    pub(crate) fn finish_flush(&mut self) -> Changes {
        let (first_ms, old) = self.memtables.finish_flush();
        let lower_bound = self.lower_bound.get_mut();
        let first = first_ms.to_be_bytes();
        let is_before = first.as_slice() < lower_bound.as_slice();
        if is_before {
            *lower_bound = first.to_vec();
        }
        old
    }

    /// Call this when the next tree has replaced this one (SA6).
    pub(super) fn retire(&self) {
        self.files.dir.retire();
    }

    /// Drops from memory all that is also in the database.
    #[cfg(test)]
    pub(crate) fn drop_flushed(&mut self) {
        self.memtables.drop_flushed();
    }
}

impl Reader {
    pub(crate) fn db(&self) -> &dyn Database {
        &*self.files.db
    }

    /// The earliest deadline of all records, in milliseconds.
    pub(super) fn first_deadline_ms(&self) -> io::Result<Option<u64>> {
        let mut first = None;
        scan_deadlines(self.db(), &self.lower_bound, &mut |_, deadline_ms| {
            first = Some(deadline_ms);
            Ok(ControlFlow::Break(()))
        })?;
        Ok(first)
    }

    /// How many deadlines have passed at `clock_ms`, at most `limit`.
    pub(super) fn count_due(&self, clock_ms: u64, limit: u64) -> io::Result<u64> {
        let mut count = 0;
        scan_deadlines(self.db(), &self.lower_bound, &mut |_, deadline_ms| {
            if deadline_ms > clock_ms || count == limit {
                return Ok(ControlFlow::Break(()));
            }
            count += 1;
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(count)
    }
}

/// Called with a key of the deadline index and its deadline. Returns whether to continue.
type VisitDeadline<'a> = &'a mut dyn FnMut(&[u8], u64) -> io::Result<ControlFlow<()>>;

/// Visits the index keys from `from` on. The first error ends the scan.
fn scan_deadlines(db: &dyn Database, from: &[u8], visit: VisitDeadline<'_>) -> io::Result<()> {
    let mut failed = None;
    db.scan(Family::Deadlines, from, &mut |key, _| {
        let deadline_ms = key.first_chunk().map_or(u64::MAX, |bytes| u64::from_be_bytes(*bytes));
        visit(key, deadline_ms).unwrap_or_else(|error| {
            failed = Some(error);
            ControlFlow::Break(())
        })
    })?;
    failed.map_or(Ok(()), Err)
}

fn unseal(sealed: Option<Vec<u8>>) -> io::Result<Option<Arc<Record>>> {
    sealed.map(|sealed| unseal_record(&sealed).map(Arc::new)).transpose()
}
