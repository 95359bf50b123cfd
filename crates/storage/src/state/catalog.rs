//! The catalog of a state: an index of the records in progress, and totals of all records.
//!
//! It exists from cluster version 7 on. Each node builds its own from the records, in the order of
//! names. apply does not depend on it.
//!
//! - The catalog covers exactly the stored records up to its position. Records, index, totals
//!   and position change in one batch, under the lock of the flusher.
//! - A covered record has its [`Summary`] in the deadline index, so a purge need not read it.

use std::io;
use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};
use tenure_state_machine::{ClusterVersion, Name, Record};

use super::records::{self, PAGE_BYTES};
use super::stored::{Summary, deadline_key, lease_key, seal_record};
use super::{Shared, meta};
use crate::disk::{Batch, Database, Durability, Family};

/// From this version on a state has a catalog, and packs results into its tables.
pub(crate) const SINCE: ClusterVersion = ClusterVersion(7);
const KEY: &[u8] = b"catalog";
/// Most records that one batch adds to the catalog.
pub(super) const STEP_RECORDS: usize = 1000;

/// THE FORMAT ON DISK.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Catalog {
    /// The last stored name that is covered. None if all are.
    through: Option<Vec<u8>>,
    pub(crate) live: Total,
    pub(crate) leases: u64,
    /// An estimate of the deleted records that are still on disk.
    pub(super) dead: Total,
    /// Blob files up to this number may have results that belong into tables.
    pub(super) unpacked_through: u64,
}

/// A number of records, and their size before compression.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Total {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
}

impl Total {
    fn add(&mut self, summary: Summary) {
        self.records += 1;
        self.bytes += u64::from(summary.bytes);
    }
}

impl Catalog {
    /// A catalog that covers nothing yet.
    pub(super) fn begin() -> Self {
        Self { through: Some(Vec::new()), ..Self::default() }
    }

    pub(crate) fn read(db: &dyn Database) -> io::Result<Option<Self>> {
        meta::read(db, KEY)
    }

    pub(super) fn write(&self, batch: &mut Batch) -> io::Result<()> {
        meta::put(batch, KEY, self)
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.through.is_none()
    }

    pub(crate) fn covers(&self, name: &Name) -> bool {
        self.through.as_deref().is_none_or(|through| name.as_stored() <= through)
    }

    /// Replaces a record that was `before`. Returns the summary of the new one.
    pub(super) fn replace(
        &mut self,
        name: &Name,
        before: Option<Summary>,
        now: Option<&Record>,
        batch: &mut Batch,
    ) -> io::Result<Option<Summary>> {
        let summary = now.map(|record| Summary::of(name, record));
        if let Some(before) = before {
            self.live.records = self.live.records.saturating_sub(1);
            self.live.bytes = self.live.bytes.saturating_sub(before.bytes.into());
            self.leases = self.leases.saturating_sub(before.is_lease.into());
            // Heartbeats must not count, or a state with one running job would never seem idle.
            if !before.is_lease || now.is_none() {
                self.dead.add(before);
            }
        }
        summary.into_iter().for_each(|summary| self.live.add(summary));
        let is_lease = |summary: Option<Summary>| summary.is_some_and(|it| it.is_lease);
        if let Some(lease) = now.filter(|_| is_lease(summary)) {
            self.leases += 1;
            batch.put(Family::Meta, lease_key(name.as_stored()), seal_record(lease)?);
        } else if is_lease(before) {
            batch.delete(Family::Meta, lease_key(name.as_stored()));
        }
        Ok(summary)
    }

    /// Covers the next records. Returns the batch for that, without the catalog itself.
    fn advance(&mut self, db: &dyn Database, limit: usize) -> io::Result<Batch> {
        let (mut batch, mut count, mut bytes) = (Batch::default(), 0, 0);
        let Some(mut from) = self.through.take() else { return Ok(batch) };
        from.push(0);
        records::visit(db, Family::Records, &from, &mut || {}, &mut |key, value| {
            let (name, record) = records::read(key, value)?;
            let summary = Summary::encode(self.replace(&name, None, Some(&record), &mut batch)?);
            batch.put(Family::Deadlines, deadline_key(record.deadline_ms(), &name), summary);
            (count, bytes) = (count + 1, bytes + value.len());
            if count < limit && bytes < PAGE_BYTES {
                return Ok(ControlFlow::Continue(()));
            }
            self.through = Some(key.to_vec());
            Ok(ControlFlow::Break(()))
        })?;
        Ok(batch)
    }
}

impl Shared {
    /// Whether the cluster version asks for a catalog that is not complete yet.
    pub(super) fn lacks_catalog(&self) -> bool {
        let live = self.live.read();
        live.meta.counters.version >= SINCE && live.tree.reader().complete_catalog().is_none()
    }

    /// Adds the next records to the catalog. Blocks.
    pub(super) fn extend_catalog(&self, limit: usize) -> io::Result<()> {
        // A dry run fills the page cache, so that the flusher does not wait for the disk.
        let reader = self.live.read().tree.reader();
        if let Some(mut catalog) = reader.catalog() {
            self.check_read(catalog.advance(reader.db(), limit))?;
        }
        let _flushed = self.flush()?;
        let reader = self.live.read().tree.reader();
        let Some(mut catalog) = reader.catalog().filter(|catalog| !catalog.is_complete()) else {
            return Ok(());
        };
        let mut batch = self.check_read(catalog.advance(reader.db(), limit))?;
        if catalog.is_complete() {
            let blobs = reader.db().compactor().map(|db| db.blobs()).transpose()?;
            catalog.unpacked_through = blobs.iter().flatten().last().map_or(0, |blob| blob.number);
        }
        catalog.write(&mut batch)?;
        let written = reader.db().write(batch, Durability::Buffered);
        self.fail.guard_state("the state could not be written", written)?;
        reader.set_catalog(Some(catalog));
        Ok(())
    }
}
