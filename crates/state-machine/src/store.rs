//! The store that apply needs, and an implementation in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use crate::name::Name;
use crate::record::Record;

/// Records by name, with an index of their deadlines.
pub trait Store {
    /// The store's I/O error. apply has no other errors.
    type Error;

    /// Reads a record as it is stored, even if it is purgeable.
    ///
    /// # Errors
    /// I/O errors of the store.
    fn get(&self, name: &Name) -> Result<Option<Arc<Record>>, Self::Error>;

    /// Replaces a record by `new`, or removes it if `new` is none. All changes except purges use
    /// this method. `old` must be the result of [`Store::get`]. The entry in the deadline index
    /// moves from the old deadline to the new one.
    ///
    /// # Errors
    /// I/O errors of the store.
    fn replace(
        &mut self,
        name: &Name,
        old: Option<&Record>,
        new: Option<Record>,
    ) -> Result<(), Self::Error>;

    /// At most `limit` records whose deadline has passed at `clock_ms`, each with its deadline. The
    /// oldest deadline comes first. Equal deadlines are sorted by stored name. The cost depends on
    /// the number of results, not on the size of the store.
    ///
    /// # Errors
    /// I/O errors of the store.
    fn first_due(&self, clock_ms: u64, limit: usize) -> Result<Vec<(u64, Name)>, Self::Error>;

    /// Removes a record. [`Store::first_due`] must have just returned it with this deadline. The
    /// record itself, which may be large, need not be read, because the index agrees with it.
    ///
    /// # Errors
    /// I/O errors of the store.
    fn purge(&mut self, name: &Name, deadline_ms: u64) -> Result<(), Self::Error>;
}

/// A store in memory, for tests and `replay`. It is the reference for other stores.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemoryStore {
    records: BTreeMap<Name, Arc<Record>>,
    deadlines: BTreeSet<(u64, Name)>,
}

impl MemoryStore {
    /// All records, in the order of stored names.
    pub fn records(&self) -> impl Iterator<Item = (&Name, &Record)> {
        self.records.iter().map(|(name, record)| (name, &**record))
    }

    /// The deadline index, in order.
    pub fn deadlines(&self) -> impl Iterator<Item = (u64, &Name)> {
        self.deadlines.iter().map(|(deadline_ms, name)| (*deadline_ms, name))
    }
}

impl Store for MemoryStore {
    type Error = Infallible;

    fn get(&self, name: &Name) -> Result<Option<Arc<Record>>, Infallible> {
        Ok(self.records.get(name).cloned())
    }

    fn replace(
        &mut self,
        name: &Name,
        old: Option<&Record>,
        new: Option<Record>,
    ) -> Result<(), Infallible> {
        if let Some(old) = old {
            self.deadlines.remove(&(old.deadline_ms(), name.clone()));
        }
        match new {
            Some(new) => {
                self.deadlines.insert((new.deadline_ms(), name.clone()));
                self.records.insert(name.clone(), Arc::new(new));
            }
            None => {
                self.records.remove(name);
            }
        }
        Ok(())
    }

    fn first_due(&self, clock_ms: u64, limit: usize) -> Result<Vec<(u64, Name)>, Infallible> {
        let due = self.deadlines.iter().take_while(|(deadline_ms, _)| *deadline_ms <= clock_ms);
        Ok(due.take(limit).cloned().collect())
    }

    fn purge(&mut self, name: &Name, deadline_ms: u64) -> Result<(), Infallible> {
        let record = self.records.remove(name);
        let indexed = self.deadlines.remove(&(deadline_ms, name.clone()));
        let agree = indexed && record.is_some_and(|record| record.deadline_ms() == deadline_ms);
        assert!(agree, "exact index: {name} is not due at {deadline_ms}");
        Ok(())
    }
}
