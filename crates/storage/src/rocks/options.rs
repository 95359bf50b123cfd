//! The options of both databases. The crate's documentation has the measurements behind them.

use std::io;

use rocksdb::{
    BlockBasedOptions, BlockBasedTablePinningTier as Pinning, ColumnFamilyDescriptor,
    DBCompressionType, DBRecoveryMode, LogLevel, Options,
};

use super::{RocksDisk, error};
use crate::budget::Budget;
use crate::disk::{Family, Layout};

const MIB: u64 = 1024 * 1024;
/// A record of this size is stored beside the tables, in a *blob file*. It compresses well enough
/// alone, and compactions do not rewrite it there.
const BLOB_BYTES: u64 = 2048;
/// The minimum size of a record in a blob file before cluster version 7.
const UNPACKED_BLOB_BYTES: u64 = 128;
/// Results share blocks, and so their compression. Filters and indexes are read in parts, so that
/// they need not fit into memory. Parts of the default 4 KiB take longer to find than to probe.
const PACKED_TABLES: &str = "{block_size=16384;metadata_block_size=16384;\
                             index_type=kTwoLevelIndexSearch;partition_filters=true;}";
/// RocksDB flushes its memtables when its write-ahead log has this size.
const WAL_BYTES: u64 = 256 * MIB;
/// The number of files of RocksDB's own info log, and the size of each.
const INFO_LOGS: usize = 2;
const INFO_LOG_BYTES: usize = 4 * 1024 * 1024;
/// With less free space, no compaction starts by itself: a failed write stops the node.
pub(super) const PAUSE_BELOW: u64 = 64 * MIB;

/// The options that change while a database is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Shape {
    memtable: u64,
    is_paused: bool,
    is_packed: bool,
}

impl Shape {
    /// A compaction writes up to some tens of memtables before it deletes anything. So memtables,
    /// levels and files shrink with the free space.
    pub(super) fn new(layout: Layout, budget: Budget, free: u64, is_packed: bool) -> Self {
        let most = match layout {
            Layout::Log => budget.log_memtable(),
            Layout::State => budget.state_memtable(),
        };
        let memtable = (1 << (free / 64).max(4 * MIB).ilog2()).min(most as u64);
        Self { memtable, is_paused: free < PAUSE_BELOW, is_packed }
    }

    /// This shape, without automatic compactions if `is_paused`.
    pub(super) fn paused_if(self, is_paused: bool) -> Self {
        Self { is_paused: self.is_paused || is_paused, ..self }
    }

    pub(super) fn is_paused(self) -> bool {
        self.is_paused
    }

    /// The options as RocksDB names them.
    pub(super) fn of(self, family: Family) -> Vec<(&'static str, String)> {
        let file = (self.memtable / 2).clamp(4 * MIB, 32 * MIB);
        let mut options = vec![
            ("write_buffer_size", self.memtable.to_string()),
            ("max_bytes_for_level_base", (2 * self.memtable).to_string()),
            ("target_file_size_base", file.to_string()),
            ("max_compaction_bytes", (16 * file).to_string()),
            ("disable_auto_compactions", self.is_paused.to_string()),
        ];
        if self.is_packed && family == Family::Records {
            options.push(("min_blob_size", BLOB_BYTES.to_string()));
            options.push(("block_based_table_factory", PACKED_TABLES.to_owned()));
        }
        options
    }
}

impl RocksDisk {
    pub(super) fn options(&self, layout: Layout) -> io::Result<Options> {
        let mut options = Options::default();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        options.set_keep_log_file_num(INFO_LOGS);
        options.set_max_log_file_size(INFO_LOG_BYTES);
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        options.set_max_background_jobs(i32::try_from(cores / 2).unwrap_or(2).clamp(2, 4));
        match layout {
            Layout::Log => {
                options.set_max_open_files(self.open_files / 8);
                // The default mode stops at a flipped bit, and silently drops the acknowledged
                // entries after it.
                options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
                options.set_max_total_wal_size(WAL_BYTES);
            }
            Layout::State => {
                // Acquires probe all tables at random, and each closed one is a disk read. The default
                // of 64 shards closes some long before the limit.
                options.set_max_open_files(self.open_files / 8 * 5);
                options.set_table_cache_num_shard_bits(3);
                // Flushes all families together. Otherwise records and indexes could be of
                // different moments.
                options.set_atomic_flush(true);
                // The last reader of a file would delete it, on a request thread.
                options.set_avoid_unnecessary_blocking_io(true);
                // Names must not outlive their tables. The manifest has the first and the last name
                // of each, so it is written anew at each change. The info log has some, too.
                options.set_log_level(LogLevel::Warn);
                options.set_manifest_preallocation_size(0);
                let rewritten = "max_manifest_file_size=1;max_manifest_space_amp_pct=0";
                options = options.get_options_from_string(rewritten).map_err(error)?;
            }
        }
        // Keeps RocksDB from retrying after an error. A failed sync must never be retried: the
        // kernel has dropped the unwritten pages, so the second sync would succeed without them.
        options.get_options_from_string("max_bgerror_resume_count=0").map_err(error)
    }

    fn family(&self, family: Family, shape: Shape) -> io::Result<ColumnFamilyDescriptor> {
        let text = shape.of(family).into_iter().map(|(name, value)| format!("{name}={value};"));
        let mut text: String = text.collect();
        if matches!(family, Family::Records | Family::Deadlines) {
            // Our batches are sorted, so each insert searches from the one before it, not from the
            // top of the skip list. That search is most of what a purge costs.
            text += "memtable_insert_with_hint_prefix_extractor=capped:1;";
            text += "compression=kLZ4Compression;";
        }
        let mut options = Options::default().get_options_from_string(text).map_err(error)?;
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(&self.cache);
        table.set_cache_index_and_filter_blocks(true);
        match family {
            Family::Records => {
                options.set_max_bytes_for_level_multiplier(6.0);
                options.set_enable_blob_files(true);
                options.set_min_blob_size(UNPACKED_BLOB_BYTES);
                options.set_blob_file_size(32 * MIB);
                options.set_blob_compression_type(DBCompressionType::Lz4);
                options.set_blob_cache(&self.cache);
                options.set_blob_compaction_readahead_size(32 * 1024);
                // Only a sweep moves blobs: the oldest ones are the next to expire.
                options.set_enable_blob_gc(true);
                options.set_blob_gc_age_cutoff(0.0);
                // Most acquires ask for a record that does not exist. Each false positive is a disk
                // read on every member, and there is a filter for each level.
                table.set_bloom_filter(14.0, false);
                table.set_partition_pinning_tier(Pinning::FlushAndSimilar);
                // The filter of an unpacked table is too large to be read for one record.
                table.set_unpartitioned_pinning_tier(Pinning::All);
                options.set_memtable_prefix_bloom_ratio(0.02);
                options.set_memtable_whole_key_filtering(true);
            }
            // A scan of the lease index steps over all tombstones that are not compacted yet.
            Family::Meta => options.set_level_zero_file_num_compaction_trigger(2),
            // Its tables do not overlap, so they move down without a rewrite. Only there can they be
            // deleted whole.
            Family::Logs => options.set_level_zero_file_num_compaction_trigger(1),
            Family::Deadlines => {}
        }
        options.set_block_based_table_factory(&table);
        Ok(ColumnFamilyDescriptor::new(family.name(), options))
    }

    pub(super) fn families(&self, shapes: &Shapes) -> io::Result<Vec<ColumnFamilyDescriptor>> {
        shapes.iter().map(|(family, shape)| self.family(*family, *shape)).collect()
    }

    /// The layout of the records is known only when the database is open. A compaction before that
    /// would unpack them.
    pub(super) fn first_shapes(&self, layout: Layout, free: u64) -> Shapes {
        let shape = Shape::new(layout, self.budget, free, false);
        let of = |&family| (family, shape.paused_if(family == Family::Records));
        layout.families().iter().map(of).collect()
    }
}

/// The current shape of each family.
pub(super) type Shapes = Vec<(Family, Shape)>;
