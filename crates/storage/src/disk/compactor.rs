//! What a real database offers to control the space that it takes.

use std::io;

use super::Family;

/// All methods block.
pub(crate) trait Compactor {
    /// Sizes memtables and compactions for the free space. With `is_packed`, new files get the layout
    /// of cluster version 7. The records of a state are not compacted before the first call.
    fn configure(&self, is_packed: bool) -> io::Result<()>;
    fn usage(&self) -> io::Result<Usage>;
    /// The blob files that the current tables refer to, oldest first. The directory also has replaced
    /// and unfinished ones.
    fn blobs(&self) -> io::Result<Vec<Blob>>;
    /// Writes the memtables to tables. A log's write-ahead log begins anew.
    fn flush(&self) -> io::Result<()>;
    /// Divides all keys of a family into ranges of about `bytes` each.
    fn slices(&self, family: Family, bytes: u64) -> io::Result<Vec<Slice>>;
    /// Compacts a range down to the last level, which drops what was deleted in it.
    fn compact(&self, slice: &Slice, rewrite: Rewrite) -> io::Result<()>;
    /// Deletes the replaced files that nothing uses any more. An idle RocksDB does not look for them.
    fn delete_obsolete(&self) -> io::Result<()>;
    /// Deletes compacted tables that have no key after `last`. Other keys up to it stay, and deleted
    /// ones may come back.
    fn drop_tables(&self, family: Family, last: &[u8]) -> io::Result<()>;
}

/// The space of a database, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    /// All tables and blob files.
    pub(crate) bytes: u64,
    /// Dead values in blob files, as far as compactions have found them.
    pub(crate) blob_garbage: u64,
    pub(crate) unflushed: u64,
    /// The tables of records that no compaction has read yet. The next one rewrites all of them.
    pub(crate) level_zero: u64,
    pub(crate) compaction_debt: u64,
    /// Free space in its file system.
    pub(crate) free: u64,
    /// The number of stored versions of records, dead ones included.
    pub(crate) versions: u64,
    /// The number of stored deletions of records.
    pub(crate) tombstones: u64,
    /// Whether both numbers are extrapolated. After a start, RocksDB counts a few tables at a time.
    pub(crate) is_sampled: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Blob {
    pub(crate) number: u64,
    pub(crate) bytes: u64,
}

/// A range of keys. Both ends are inclusive. A missing one is unbounded.
#[derive(Debug, Clone)]
#[cfg_attr(not(feature = "rocksdb"), expect(dead_code, reason = "a real disk reads it"))]
pub(crate) struct Slice {
    pub(crate) family: Family,
    pub(crate) first: Option<Vec<u8>>,
    pub(crate) last: Option<Vec<u8>>,
    /// Whether tombstones have reached the last level without a compaction.
    pub(crate) has_tombstones: bool,
}

/// What a compaction writes anew.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rewrite {
    /// The tables that later writes overlap.
    Changed,
    /// All tables, and the live values of the blob files up to this number.
    All { blobs_through: u64 },
}

/// The number of a blob file. Later files have larger numbers.
pub(crate) fn blob_number(file: &str) -> Option<u64> {
    file.strip_suffix(".blob")?.parse().ok()
}

/// Whether this is a table or a blob file. They never change, so checkpoints link them.
pub(crate) fn is_data(file: &str) -> bool {
    file.ends_with(".sst") || file.ends_with(".blob")
}
