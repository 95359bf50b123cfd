//! How the storage divides its memory.

pub(crate) const MIB: usize = 1024 * 1024;
/// The storage's share of a node's default budget.
const DEFAULT_BYTES: usize = 1472 * MIB;
/// The memory of one disk read outside of the block cache: the largest result, first as it is stored
/// and then as it is decoded.
pub(crate) const READ_BYTES: usize = MIB;

/// The memory of all caches, filters and memtables, in bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Budget(pub(crate) usize);

impl Default for Budget {
    fn default() -> Self {
        Self(DEFAULT_BYTES)
    }
}

impl Budget {
    /// Durable log entries, for followers that are a little behind.
    pub(crate) fn log_tail(self) -> usize {
        (self.0 / 16).min(64 * MIB)
    }

    /// Each half of the changes that were flushed lately.
    pub(crate) fn recent_changes(self) -> usize {
        (self.0 / 32).min(8 * MIB)
    }

    /// Each half of the records that were read lately.
    pub(crate) fn recent_reads(self) -> usize {
        (self.0 / 32).min(16 * MIB)
    }

    /// The concurrent disk reads of requests. The size of a record is known only after its read, so
    /// each counts as [`READ_BYTES`]. With fewer than 24, a cloud volume would be mostly idle.
    pub(crate) fn readers(self) -> usize {
        (self.0 / 12 / READ_BYTES).clamp(24, 128)
    }
}

#[cfg(feature = "rocksdb")]
impl Budget {
    /// A memtable of RocksDB in the state. Larger ones save compactions.
    pub(crate) fn state_memtable(self) -> usize {
        (self.0 / 16).min(256 * MIB)
    }

    pub(crate) fn log_memtable(self) -> usize {
        self.state_memtable().min(64 * MIB)
    }

    /// Filters, indexes and blocks get the rest. Each family has two memtables during a flush.
    pub(crate) fn block_cache(self) -> usize {
        let memtables = 4 * self.state_memtable() + 2 * self.log_memtable();
        let recent = self.log_tail() + 2 * (self.recent_changes() + self.recent_reads());
        (self.0 - memtables - recent).saturating_sub(self.readers() * READ_BYTES)
    }
}
