//! Purging the log, and freeing the space of purged entries.
//!
//! On a real disk, a purge only moves the index at which reads begin. The tables of the log hold
//! consecutive entries, so they are deleted whole later. A range deletion would overlap all of them,
//! and make RocksDB rewrite the entries that stay.

use std::io;

use super::memory::Memory;
use super::stored::{self, PURGED, key};
use super::{LogStore, Shared, barrier, change_entries};
use crate::disk::compactor::{Rewrite, Slice};
use crate::disk::{Batch, Family};
use crate::encoded;
use crate::types::LogId;

pub(super) fn mark(batch: &mut Batch, upto: LogId) -> io::Result<()> {
    batch.put(Family::Meta, PURGED, stored::seal(&encoded::LogId::from(upto))?);
    Ok(())
}

fn delete(batch: &mut Batch, memory: &Memory) {
    if memory.first() > 0 {
        batch.delete_range(Family::Logs, key(0), key(memory.first()));
    }
}

impl Shared {
    /// Purges the log from memory, and returns the batch that does the same on disk.
    pub(super) fn purge(&self, memory: &mut Memory, upto: LogId) -> io::Result<Batch> {
        let mut batch = Batch::default();
        change_entries(memory, &mut batch, |memory| memory.purge(upto))?;
        mark(&mut batch, upto)?;
        if self.db.compactor().is_none() {
            delete(&mut batch, memory);
        }
        Ok(batch)
    }
}

impl LogStore {
    /// Deletes the tables that have only purged entries. Writes no table.
    pub(crate) async fn drop_purged_tables(&self) -> io::Result<()> {
        let (purged, submitted) = {
            let memory = self.shared.memory.read();
            (memory.purged, memory.submitted)
        };
        let Some(last) = purged.map(|purged| key(purged.index)) else { return Ok(()) };
        // After a crash, the log would begin with entries that are gone.
        self.shared.durable(submitted).await?;
        let log = self.clone();
        let drop_tables =
            move || log.compactor().map_or(Ok(()), |db| db.drop_tables(Family::Logs, &last));
        self.shared.workers.run(drop_tables).await
    }

    /// Deletes each purged entry, so that the next compaction drops it. Durable when it returns.
    pub(crate) async fn delete_purged(&self) -> io::Result<()> {
        self.write_through(|memory| {
            let mut batch = barrier();
            delete(&mut batch, memory);
            Ok(batch)
        })
        .await
    }

    /// Frees the space of all purged entries, also in the write-ahead log.
    pub(crate) async fn compact_purged(&self) -> io::Result<()> {
        self.delete_purged().await?;
        let (log, last) = (self.clone(), Some(key(self.bounds().0)));
        let compact = move || {
            let Some(db) = log.compactor() else { return Ok(()) };
            db.flush()?;
            let purged = Slice { family: Family::Logs, first: None, last, has_tombstones: false };
            db.compact(&purged, Rewrite::Changed)
        };
        self.shared.workers.run(compact).await
    }
}
