//! [`Compactor`] for RocksDB.

use std::io;

use rocksdb::{BottommostLevelCompaction, CompactOptions, FlushOptions, LiveFile};

use super::options::Shape;
use super::{Rocks, error, free_bytes};
use crate::disk::compactor::{Blob, Compactor, Rewrite, Slice, Usage};
use crate::disk::{Database as _, Family};

impl Compactor for Rocks {
    fn configure(&self, is_packed: bool) -> io::Result<()> {
        let free = free_bytes(self.db.path())?;
        let wanted = Shape::new(self.layout, self.budget, free, is_packed);
        for (family, shape) in &mut *self.shapes.lock() {
            if *shape != wanted && shape.of(*family) != wanted.of(*family) {
                self.set(*family, &wanted.of(*family))?;
            }
            *shape = wanted;
        }
        Ok(())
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
                let (counted, uncounted): (Vec<_>, Vec<_>) =
                    self.tables(family)?.into_iter().partition(|table| table.num_entries > 0);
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
        let set_cutoff = |share: f64| {
            self.set(slice.family, &[("blob_garbage_collection_age_cutoff", share.to_string())])
        };
        cutoff.map(set_cutoff).transpose()?;
        let (first, last) = (slice.first.as_ref(), slice.last.as_ref());
        self.db.compact_range_cf_opt(self.handle(slice.family)?, first, last, &options);
        cutoff.map(|_| set_cutoff(0.0)).transpose()?;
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

impl Rocks {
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
