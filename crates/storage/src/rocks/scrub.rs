//! Rewrites the files of a database without what was deleted.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::Duration;

use rocksdb::{BottommostLevelCompaction, CompactOptions};

use super::{OLD_BLOBS, Rocks, error};
use crate::disk::{Database as _, Family, Layout};

/// How often, and after which pause, it is checked whether readers have let go of the old files.
const CHECKS: usize = 200;
const PAUSE: Duration = Duration::from_millis(25);

impl Rocks {
    /// See [`Database::scrub`](crate::disk::Database::scrub). RocksDB does not report how a
    /// compaction has ended, so only the absence of the old files counts.
    pub(super) fn rewrite(&self) -> io::Result<bool> {
        let families = self.layout.families().iter().map(|family| self.handle(*family));
        let families = families.collect::<io::Result<Vec<_>>>()?;
        let (mut old, has_blobs) = match self.layout {
            Layout::Log => (self.files(&[".log"])?, false),
            Layout::State => (self.files(&["MANIFEST-"])?, true),
        };
        self.db.flush_cfs_opt(&families, &rocksdb::FlushOptions::default()).map_err(error)?;
        old.extend(self.files(&[".sst", ".blob"])?);
        if has_blobs {
            self.set_old_blobs(1.0)?;
        }
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        // The last family has no names. So the last manifest lists no earlier table that has any.
        for family in &families {
            self.db.compact_range_cf_opt(*family, None::<&[u8]>, None::<&[u8]>, &options);
        }
        if has_blobs {
            self.set_old_blobs(OLD_BLOBS)?;
        }
        self.check()?;
        for _ in 0..CHECKS {
            if !old.iter().any(|file| file.exists()) {
                return Ok(true);
            }
            sleep(PAUSE);
        }
        Ok(false)
    }

    /// Sets the share of the blob files that compactions rewrite.
    fn set_old_blobs(&self, share: f64) -> io::Result<()> {
        let share = share.to_string();
        let option = [("blob_garbage_collection_age_cutoff", share.as_str())];
        self.db.set_options_cf(self.handle(Family::Records)?, &option).map_err(error)
    }

    /// The files whose names contain one of these texts.
    fn files(&self, kinds: &[&str]) -> io::Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(self.db.path())? {
            let entry = entry?;
            if kinds.iter().any(|kind| entry.file_name().to_string_lossy().contains(kind)) {
                files.push(entry.path());
            }
        }
        Ok(files)
    }
}
