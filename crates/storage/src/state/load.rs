//! Filling the database of a state that no node uses yet.

use std::io;
use std::path::Path;
use std::sync::Arc;

use tenure_state_machine::{Name, Record, codec};

use crate::disk::{Batch, Database, Disk, Durability, Family, Layout};

use super::Meta;
use super::stored::{VERSION, deadline_key};

/// Records are written in batches of this size, in bytes.
const BATCH_BYTES: usize = 4 * 1024 * 1024;

/// Writes records to the first tree of a new state.
#[derive(Debug)]
pub(crate) struct Loader {
    db: Arc<dyn Database>,
    batch: Batch,
}

impl Loader {
    /// Creates the state in `dir`, the directory of its trees.
    pub(crate) fn new(disk: &Arc<dyn Disk>, dir: &Path) -> io::Result<Self> {
        Ok(Self { db: disk.open(&dir.join("1"), Layout::State)?, batch: Batch::default() })
    }

    /// Adds a record. Each name may come once.
    pub(crate) fn put(&mut self, name: &Name, record: &Record) -> io::Result<()> {
        let sealed = codec::seal(VERSION, record).map_err(io::Error::other)?;
        self.batch.put(Family::Records, name.as_stored(), sealed);
        self.batch.put(Family::Deadlines, deadline_key(record.deadline_ms(), name), Vec::new());
        if self.batch.bytes < BATCH_BYTES {
            return Ok(());
        }
        self.db.write(std::mem::take(&mut self.batch), Durability::Buffered)
    }

    /// Adds the rest of the state, makes all of it durable, and puts a checkpoint into the new
    /// directory `to`.
    pub(crate) fn finish(mut self, meta: &Meta, to: &Path) -> io::Result<()> {
        meta.write(&mut self.batch)?;
        meta.write_tables(&Meta::default(), &mut self.batch)?;
        self.db.write(self.batch, Durability::Buffered)?;
        self.db.checkpoint(to)
    }
}
