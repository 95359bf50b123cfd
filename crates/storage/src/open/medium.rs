//! The choice between a real disk and a simulated one.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::OpenError;
#[cfg(feature = "rocksdb")]
use crate::budget::Budget;
use crate::damage::DamageMarker;
use crate::data_dir::{DirLock, KEPT, beside};
use crate::disk;
#[cfg(feature = "rocksdb")]
use crate::rocks::RocksDisk;
use crate::simulated::SimulatedDisk;
use crate::work::{Delay, Workers};

/// The default number of files that are open at once.
#[cfg(feature = "rocksdb")]
const OPEN_FILES: usize = 1000;

/// Where data directories are stored, and how work that waits for the disk runs.
#[derive(Debug, Clone)]
pub struct Disk {
    pub(super) files: Arc<dyn disk::Disk>,
    pub(super) workers: Workers,
}

impl Disk {
    /// RocksDB on the machine's file system, with about 1000 files open at once.
    #[cfg(feature = "rocksdb")]
    #[must_use]
    pub fn real() -> Self {
        Self::real_within(OPEN_FILES, Budget::default().0)
    }

    /// Like [`Disk::real`], with this much memory for all caches, filters and memtables, and about this
    /// many files open at once. The smallest useful number is 80. Further files are closed, and opened
    /// again when they are read.
    #[cfg(feature = "rocksdb")]
    #[must_use]
    pub fn real_within(open_files: usize, memory_bytes: usize) -> Self {
        let files = Arc::new(RocksDisk::within(open_files, Budget(memory_bytes)));
        Self { files, workers: Workers::default() }
    }

    /// A disk in memory.
    #[must_use]
    pub fn simulated(disk: &SimulatedDisk) -> Self {
        Self { files: Arc::new(disk.clone()), workers: Workers::default() }
    }

    /// A disk in memory, in simulated time. Whatever waits for the disk sleeps for as long as
    /// `delay` returns. This work runs in tasks of the runtime in which a data directory is opened.
    /// If the runtime ends, unfinished work is lost, as in a crash.
    #[must_use]
    pub fn simulated_in_time(
        disk: &SimulatedDisk,
        delay: impl Fn() -> Duration + Send + Sync + 'static,
    ) -> Self {
        Self::simulated_with_delays(disk, delay, || Duration::ZERO)
    }

    /// Like [`Disk::simulated_in_time`]. Reads of records, and all other work on the tables that a
    /// caller waits for, also sleep for as long as `tables` returns.
    #[must_use]
    pub fn simulated_with_delays(
        disk: &SimulatedDisk,
        delay: impl Fn() -> Duration + Send + Sync + 'static,
        tables: impl Fn() -> Duration + Send + Sync + 'static,
    ) -> Self {
        let background: Delay = Arc::new(delay);
        let common = Arc::clone(&background);
        let blocking = Arc::new(move || common() + tables());
        Self { files: Arc::new(disk.clone()), workers: Workers::Tasks { background, blocking } }
    }

    #[cfg(test)]
    pub(crate) fn of(files: Arc<dyn disk::Disk>) -> Self {
        Self { files, workers: Workers::default() }
    }

    pub(crate) fn files(&self) -> Arc<dyn disk::Disk> {
        Arc::clone(&self.files)
    }

    /// Locks a data directory for this process.
    pub(crate) fn lock(&self, dir: &Path) -> Result<DirLock, OpenError> {
        let lock = self.files.lock(dir).map_err(|source| {
            let (busy, dir) = (source.kind() == io::ErrorKind::ResourceBusy, dir.to_owned());
            if busy { OpenError::InUse { dir } } else { OpenError::Unusable { dir, source } }
        });
        Ok(DirLock(lock?.into()))
    }

    /// The old data directories that recoveries have kept beside `dir`. A parent that cannot be listed
    /// counts as having none.
    #[must_use]
    pub fn recovery_copies(&self, dir: &Path) -> Vec<PathBuf> {
        let start = beside(&self.files.resolve(dir), KEPT);
        let (Some(parent), Some(start)) = (start.parent(), start.file_name()) else {
            return Vec::new();
        };
        let names = self.files.list(parent).unwrap_or_default().into_iter();
        names
            .filter(|name| name.starts_with(&*start.to_string_lossy()))
            .map(|name| parent.join(name))
            .collect()
    }

    /// The damage that a node has found in the data directory `dir`, in this run or an earlier one.
    #[must_use]
    pub fn known_damage(&self, dir: &Path) -> Option<String> {
        DamageMarker::new(self.files(), dir).read()
    }

    /// Free space in the file system of `dir`, in bytes. With fewer than 1024 free inodes, it is at
    /// most a MiB per inode.
    ///
    /// # Errors
    /// If the file system returns an error.
    pub fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.files.free_bytes(dir)
    }

    /// The free inodes in the file system of `dir`, if they limit [`Disk::free_bytes`].
    #[must_use]
    pub fn scarce_inodes(&self, dir: &Path) -> Option<u64> {
        self.files.scarce_inodes(dir)
    }
}
