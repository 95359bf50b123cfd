//! [`Compactor`] for RocksDB.

use std::io;
use std::sync::atomic::Ordering;

use rocksdb::{BottommostLevelCompaction, CompactOptions, FlushOptions, LiveFile};

use super::options::{PAUSE_BELOW, Shape};
use super::space::Free;
use super::{Rocks, error, free_bytes};
use crate::disk::compactor::{Blob, Compactor, Rewrite, Slice, Usage};
use crate::disk::{Database as _, Family};

impl Compactor for Rocks {
    fn configure(&self, is_packed: bool) -> io::Result<()> {
        self.configure_for(Free::of(self.db.path())?.for_sizing(), is_packed)
    }

    fn usage(&self) -> io::Result<Usage> {
        let mut usage = Usage { free: free_bytes(self.db.path())?, ..Usage::default() };
        for &family in self.layout.families() {
            let of = |name| self.property(family, name);
            usage.bytes += of("live-sst-files-size")? + of("live-blob-file-size")?;
            usage.blob_garbage += of("live-blob-file-garbage-size")?;
            usage.unflushed += of("cur-size-all-mem-tables")?;
            usage.compaction_debt += of("estimate-pending-compaction-bytes")?;
            if family == Family::Records {
                let mut entries =
                    of("num-entries-active-mem-table")? + of("num-entries-imm-mem-tables")?;
                usage.tombstones =
                    of("num-deletes-active-mem-table")? + of("num-deletes-imm-mem-tables")?;
                let tables = self.tables(family)?;
                usage.level_zero = level_zero(&tables);
                let (counted, uncounted): (Vec<_>, Vec<_>) =
                    tables.into_iter().partition(|table| table.num_entries > 0);
                entries += counted.iter().map(|table| table.num_entries).sum::<u64>();
                usage.tombstones += counted.iter().map(|table| table.num_deletions).sum::<u64>();
                if let Some(like) = counted.iter().max_by_key(|table| (table.level, table.size)) {
                    let bytes: u64 = uncounted.iter().map(|table| table.size as u64).sum();
                    entries += bytes / (like.size as u64 / like.num_entries).max(1);
                }
                usage.is_sampled = !uncounted.is_empty();
                usage.versions = entries.saturating_sub(usage.tombstones);
            }
        }
        Ok(usage)
    }

    fn blobs(&self) -> io::Result<Vec<Blob>> {
        self.live_blobs()
    }

    fn flush(&self) -> io::Result<()> {
        let families = self.layout.families().iter().map(|family| self.handle(*family));
        let families = families.collect::<io::Result<Vec<_>>>()?;
        self.db.flush_cfs_opt(&families, &FlushOptions::default()).map_err(error)
    }

    fn slices(&self, family: Family, bytes: u64) -> io::Result<Vec<Slice>> {
        let mut tables = self.tables(family)?;
        let last_level = tables.iter().map(|table| table.level).max().filter(|level| *level > 0);
        tables.retain(|table| Some(table.level) == last_level);
        tables.sort_by(|one, other| one.start_key.cmp(&other.start_key));
        let from = |first| Slice { family, first, last: None, has_tombstones: false };
        let (mut slices, mut slice, mut size) = (Vec::new(), from(None), 0);
        for table in tables {
            if size >= bytes {
                let next = slice.last.as_ref().map(|last| [last, &[0][..]].concat());
                slices.push(std::mem::replace(&mut slice, from(next)));
                size = 0;
            }
            size += table.size as u64;
            slice.has_tombstones |= table.num_deletions > 0;
            slice.last = table.end_key;
        }
        slices.push(Slice { last: None, ..slice });
        Ok(slices)
    }

    fn compact(&self, slice: &Slice, rewrite: Rewrite) -> io::Result<()> {
        let mut options = CompactOptions::default();
        if rewrite != Rewrite::Changed || slice.has_tombstones {
            options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        }
        let cutoff = match rewrite {
            Rewrite::All { blobs_through } if slice.family == Family::Records => {
                self.blob_share(blobs_through)?
            }
            Rewrite::All { .. } | Rewrite::Changed => None,
        };
        cutoff.map(|share| self.set_cutoff(share)).transpose()?;
        let (first, last) = (slice.first.as_ref(), slice.last.as_ref());
        self.db.compact_range_cf_opt(self.handle(slice.family)?, first, last, &options);
        cutoff.map(|_| self.set_cutoff(0.0)).transpose()?;
        // RocksDB's C interface does not report how a compaction has ended.
        self.check()
    }

    fn delete_obsolete(&self) -> io::Result<()> {
        // Enabling scans the directory. The calls are counted, so a checkpoint keeps its files.
        self.db
            .disable_file_deletions()
            .and_then(|()| self.db.enable_file_deletions())
            .map_err(error)
    }

    fn drop_tables(&self, family: Family, last: &[u8]) -> io::Result<()> {
        self.db.delete_file_in_range_cf(self.handle(family)?, &[][..], last).map_err(error)
    }
}

/// The bytes of the tables that have not been compacted yet.
fn level_zero(tables: &[LiveFile]) -> u64 {
    tables.iter().filter(|table| table.level == 0).map(|table| table.size as u64).sum()
}

impl Rocks {
    fn configure_for(&self, free: u64, is_packed: bool) -> io::Result<()> {
        let wanted = Shape::new(self.layout, self.budget, free, is_packed);
        for (family, shape) in &mut *self.shapes.lock() {
            let is_records = *family == Family::Records;
            let wanted = wanted.paused_if(is_records && !self.level_zero_fits(free)?);
            if *shape != wanted && shape.of(*family) != wanted.of(*family) {
                let is_relocating = is_records && self.is_relocating.load(Ordering::Relaxed);
                self.set(*family, &wanted.paused_if(is_relocating).of(*family))?;
                if is_records && wanted.is_paused() && !shape.is_paused() {
                    tracing::warn!(free, "compactions pause until the disk has more free space");
                }
            }
            *shape = wanted;
        }
        Ok(())
    }

    /// One compaction rewrites all of level 0, whose tables are large if they were written before other
    /// data has filled the disk. The memtables are first flushed to that level.
    fn level_zero_fits(&self, free: u64) -> io::Result<bool> {
        let unflushed = self.property(Family::Records, "cur-size-all-mem-tables")?;
        Ok(level_zero(&self.tables(Family::Records)?) + 2 * unflushed + PAUSE_BELOW <= free)
    }

    pub(super) fn property(&self, family: Family, name: &str) -> io::Result<u64> {
        let value = self.db.property_int_value_cf(self.handle(family)?, &format!("rocksdb.{name}"));
        value.map_err(error)?.ok_or_else(|| io::Error::other(format!("RocksDB has no {name}")))
    }

    fn tables(&self, family: Family) -> io::Result<Vec<LiveFile>> {
        let mut tables = self.db.live_files().map_err(error)?;
        tables.retain(|table| table.column_family_name == family.name());
        Ok(tables)
    }

    fn set(&self, family: Family, options: &[(&str, String)]) -> io::Result<()> {
        let options: Vec<_> = options.iter().map(|(name, value)| (*name, &**value)).collect();
        self.db.set_options_cf(self.handle(family)?, &options).map_err(error)
    }

    /// Makes compactions of the records move the values of this share of the blob files, oldest first.
    /// Each compaction applies the share anew, so a second one would move further files, however
    /// large they are. Automatic compactions therefore pause until the share is 0 again.
    fn set_cutoff(&self, share: f64) -> io::Result<()> {
        let shapes = self.shapes.lock();
        let is_relocating = share > 0.0;
        self.is_relocating.store(is_relocating, Ordering::Relaxed);
        let is_paused = is_relocating
            || shapes.iter().any(|(family, shape)| *family == Family::Records && shape.is_paused());
        let options = [
            ("blob_garbage_collection_age_cutoff", share.to_string()),
            ("disable_auto_compactions", is_paused.to_string()),
        ];
        self.set(Family::Records, &options)
    }

    /// The share of the blob files with a number up to `through`, if there are any. RocksDB rounds
    /// it down to whole files.
    fn blob_share(&self, through: u64) -> io::Result<Option<f64>> {
        let (mut old, mut all) = (0.0, 0.0_f64);
        for blob in self.live_blobs()? {
            old += f64::from(blob.number <= through);
            all += 1.0;
        }
        Ok((old > 0.0).then(|| ((old + 0.5) / all).min(1.0)))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use rocksdb::{DB, WaitForCompactOptions};

    use super::*;
    use crate::disk::{Batch, Database, Durability, Layout};
    use crate::rocks::RocksDisk;

    fn open(path: &Path) -> Arc<Rocks> {
        let disk = RocksDisk::new(1000);
        let options = disk.options(Layout::State).unwrap();
        let shapes = disk.first_shapes(Layout::State, u64::MAX);
        let db = DB::open_cf_descriptors(&options, path, disk.families(&shapes).unwrap());
        disk.database(db.unwrap(), Layout::State, shapes, 0)
    }

    /// Writes five tables and blob files. The tables overlap, so they cannot move down without a rewrite.
    fn write_level_zero(rocks: &Rocks) {
        for number in 1..=5 {
            let mut batch = Batch::default();
            batch.put(Family::Records, [0_u8], vec![number]);
            batch.put(Family::Records, [number], vec![number; 5000]);
            Database::write(rocks, batch, Durability::Buffered).unwrap();
            rocks.flush().unwrap();
        }
    }

    fn settled_tables(rocks: &Rocks) -> usize {
        rocks.db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
        rocks.tables(Family::Records).unwrap().len()
    }

    #[test]
    fn no_automatic_compaction_moves_blobs_during_a_relocation() {
        let path = tempfile::tempdir().unwrap();
        let rocks = open(path.path());
        rocks.configure(false).unwrap();
        rocks.set_cutoff(0.5).unwrap();
        // Maintenance changes the options at any time.
        rocks.configure(true).unwrap();
        write_level_zero(&rocks);
        assert_eq!(settled_tables(&rocks), 5);
        let blobs = rocks.blobs().unwrap();
        assert_eq!(blobs.len(), 5);

        rocks.set_cutoff(0.0).unwrap();
        assert_eq!(settled_tables(&rocks), 1);
        assert_eq!(rocks.blobs().unwrap(), blobs);
    }

    #[test]
    fn level_zero_is_compacted_only_if_its_copy_fits_on_the_disk() {
        let path = tempfile::tempdir().unwrap();
        let rocks = open(path.path());
        write_level_zero(&rocks);
        let level_zero = rocks.usage().unwrap().level_zero;
        rocks.configure_for(PAUSE_BELOW + level_zero - 1, true).unwrap();
        assert_eq!(settled_tables(&rocks), 5);
        rocks.configure_for(2 * PAUSE_BELOW, true).unwrap();
        assert_eq!(settled_tables(&rocks), 1);
    }
}
