use std::path::Path;
use std::sync::LazyLock;

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DBCompressionType, DBRecoveryMode, DBWithThreadMode,
    IngestExternalFileOptions, IterateBounds, LogLevel, MultiThreaded, Options, ReadOptions, WriteOptions,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::store::space::reserve::Reserve;

/// Number of write buffers for logged cells: one is active while the others are flushed.
const WRITE_BUFFERS: usize = 3;
/// Maximum and minimum size of a write buffer for logged cells.
const WRITE_BUFFER_BYTES: usize = 16 << 20;
const MIN_WRITE_BUFFER_BYTES: usize = 2 << 20;
/// Default and minimum write buffer size of a record family. The default is divided among the devices.
const RECORD_BUFFER_BYTES: usize = 1 << 20;
const MIN_RECORD_BUFFER_BYTES: usize = 256 << 10;
/// Minimum capacity of a store's write queue.
const MIN_WRITE_QUEUE_BYTES: usize = 2 << 20;
/// Maximum number of open tables per node, and the minimum per device. Each open table holds its index and a file
/// descriptor.
const OPEN_TABLES: i32 = 512;
const MIN_OPEN_TABLES: i32 = 64;
/// Maximum number of open tables in the read-only instance that checks tables.
const READ_ONLY_OPEN_TABLES: i32 = 20;
/// Number of written bytes after which the kernel is asked to start writeback, which keeps later syncs short.
const WRITE_BACK_BYTES: u64 = 1 << 20;
/// Size limits for RocksDB's info logs and manifest, which keep an idle database directory small.
const INFO_LOG_BYTES: usize = 256 << 10;
const INFO_LOG_FILES: usize = 2;
const MANIFEST_BYTES: usize = 1 << 20;
const MANIFEST_PREALLOCATION_BYTES: usize = 64 << 10;
/// Maximum and minimum size of the block cache for cells. The kernel's page cache does the real caching; this cache
/// exists because RocksDB returns a value without copying only from a cached block. Pinned blocks can exceed its size,
/// and are bounded by the number of read streams. They then evict the index blocks.
const CELL_CACHE_BYTES: usize = 4 << 20;
const MIN_CELL_CACHE_BYTES: usize = 1 << 20;
/// Memory for each table of a database, whether the table is open or not. Half of it is needed only during the start,
/// but the allocator keeps it.
const TABLE_MEMORY_BYTES: u64 = 2 << 10;
/// Size at which a block of a bulk table ends. It is small, so that the padding of a pack is small.
pub(crate) const STAGED_BLOCK_BYTES: usize = 256;
/// The table format version. Version 6 ties a block's checksum to its offset in the file.
const TABLE_FORMAT: i32 = 6;

/// The compression algorithm for stored cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    /// No compression. This is the default because most large files are already compressed.
    #[default]
    None,
    /// LZ4, which is fast and adds little overhead for incompressible data.
    Lz4,
}

impl From<Compression> for DBCompressionType {
    fn from(compression: Compression) -> Self {
        match compression {
            Compression::None => Self::None,
            Compression::Lz4 => Self::Lz4,
        }
    }
}

/// The division of the configured memory among buffers, caches and streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryShares {
    /// Size of one write buffer for logged cells.
    pub write_buffer_bytes: usize,
    /// Size of one write buffer of a record family.
    pub record_buffer_bytes: usize,
    /// Maximum number of open tables.
    pub open_tables: i32,
    /// Size of the block cache for records.
    pub block_cache_bytes: usize,
    /// Capacity of the queue in front of the writer thread.
    pub write_queue_bytes: usize,
    /// Maximum number of tables being written concurrently.
    pub staging_files: usize,
    /// Maximum size of the cells that wait in memory until their chunk is large enough for a table.
    pub held_bytes: usize,
    /// Number of bulk tables above which small tables are merged.
    pub tables: u64,
    /// Maximum number of concurrent read streams.
    pub read_streams: usize,
    /// Maximum number of concurrent rebuilds.
    pub rebuilds: usize,
}

impl MemoryShares {
    /// Divides `memory_bytes` into shares. The shares are upper limits, which no workload reaches all together.
    pub fn of(memory_bytes: u64) -> Self {
        let memory = usize::try_from(memory_bytes).unwrap_or(usize::MAX);
        Self {
            write_buffer_bytes: (memory / 16).clamp(MIN_WRITE_BUFFER_BYTES, WRITE_BUFFER_BYTES),
            record_buffer_bytes: RECORD_BUFFER_BYTES,
            open_tables: OPEN_TABLES,
            block_cache_bytes: memory / 16,
            write_queue_bytes: (memory / 16).clamp(4 << 20, 64 << 20),
            // Each staging table needs a 1 MiB file buffer, a block and a growing index.
            staging_files: (memory / (12 << 20)).clamp(4, 256),
            held_bytes: memory / 32,
            tables: memory_bytes / 8 / TABLE_MEMORY_BYTES,
            // Each read stream buffers up to three messages of 512 KiB.
            read_streams: (memory / (6 << 20)).clamp(8, 256),
            // Each rebuild needs up to 11 MiB, which comes from the remaining quarter.
            rebuilds: (memory / (48 << 20)).clamp(1, 16),
        }
    }

    /// Returns the shares of one store when `stores` stores split the memory. The limits on read streams and rebuilds
    /// apply to the whole node and are unchanged.
    #[must_use]
    pub fn divided_by(self, stores: usize) -> Self {
        let stores = stores.max(1);
        let tables = OPEN_TABLES / i32::try_from(stores).unwrap_or(i32::MAX);
        Self {
            write_buffer_bytes: (self.write_buffer_bytes / stores).max(MIN_WRITE_BUFFER_BYTES),
            record_buffer_bytes: (self.record_buffer_bytes / stores).max(MIN_RECORD_BUFFER_BYTES),
            open_tables: tables.max(MIN_OPEN_TABLES),
            block_cache_bytes: self.block_cache_bytes / stores,
            write_queue_bytes: (self.write_queue_bytes / stores).max(MIN_WRITE_QUEUE_BYTES),
            staging_files: (self.staging_files / stores).max(1),
            held_bytes: self.held_bytes / stores,
            tables: self.tables / stores as u64,
            ..self
        }
    }

    fn cell_cache_bytes(&self) -> usize {
        (self.block_cache_bytes / 4).clamp(MIN_CELL_CACHE_BYTES, CELL_CACHE_BYTES)
    }

    /// Returns the minimum free space reserve of a device. Flushes and compactions are sized to fit in the reserve.
    pub fn headroom_bytes(&self) -> u64 {
        2 * self.write_buffer_bytes as u64 * WRITE_BUFFERS as u64
    }
}

pub(crate) type Rocks = DBWithThreadMode<MultiThreaded>;

/// The amount of damage that is tolerated when the database is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecoveryMode {
    /// No damage is tolerated.
    Strict,
    /// The write-ahead log is truncated at its first unreadable record. After a power failure this loses only unsynced
    /// writes. Disk corruption in the log is indistinguishable from that case.
    TruncateLog,
    /// All unreadable log records and tables are skipped.
    SkipDamage,
}

impl RecoveryMode {
    pub(crate) const ALL: [Self; 3] = [Self::Strict, Self::TruncateLog, Self::SkipDamage];
}

/// The RocksDB options and block caches for the column families of one store.
pub(crate) struct Settings {
    shares: MemoryShares,
    compression: Compression,
    pub(crate) reserve: Reserve,
    records: Cache,
    cells: Cache,
}

impl Settings {
    pub(crate) fn new(shares: MemoryShares, compression: Compression, reserve: Reserve) -> Self {
        let records = Cache::new_lru_cache(shares.block_cache_bytes);
        Self { shares, compression, reserve, records, cells: Cache::new_lru_cache(shares.cell_cache_bytes()) }
    }

    /// Clears the block caches for cells and records.
    pub(crate) fn clear_block_caches(&self) {
        self.clear_cell_cache();
        clear_cache(&self.records, self.shares.block_cache_bytes);
    }

    /// Clears the block cache for cells.
    pub(crate) fn clear_cell_cache(&self) {
        clear_cache(&self.cells, self.shares.cell_cache_bytes());
    }

    /// Returns the database options for the read-only instance that checks tables. That instance keeps no blocks and
    /// writes its info log to `scratch`.
    pub(crate) fn read_only(scratch: &Path) -> Options {
        let mut options = Options::default();
        options.set_max_open_files(READ_ONLY_OPEN_TABLES);
        // Without this option RocksDB would have to write the manifest, which a read-only instance cannot do.
        options.set_track_and_verify_wals_in_manifest(true);
        options.set_db_log_dir(scratch);
        options.set_keep_log_file_num(1);
        options.set_log_level(LogLevel::Fatal);
        options.set_paranoid_checks(false);
        options.set_skip_stats_update_on_db_open(true);
        options.set_stats_dump_period_sec(0);
        options.set_stats_persist_period_sec(0);
        options
    }

    /// Returns the column family options for the read-only instance that checks tables.
    pub(crate) fn read_only_family() -> Options {
        let mut options = Options::default();
        options.set_block_based_table_factory(&table(Some(&Cache::new_lru_cache(0))));
        options.set_write_buffer_size(64 << 10);
        options
    }

    /// Returns the database options for the given recovery mode.
    pub(crate) fn database(&self, create: bool, mode: RecoveryMode) -> Options {
        // The Rust bindings have no setter for this option. Preallocated log space would count as used space.
        let mut options = Options::default()
            .get_options_from_string("allow_fallocate=false")
            .expect("`allow_fallocate` is a valid RocksDB option");
        options.create_if_missing(create);
        options.create_missing_column_families(true);
        options.set_paranoid_checks(mode != RecoveryMode::SkipDamage);
        options.set_wal_recovery_mode(match mode {
            RecoveryMode::Strict => DBRecoveryMode::AbsoluteConsistency,
            RecoveryMode::TruncateLog => DBRecoveryMode::PointInTime,
            RecoveryMode::SkipDamage => DBRecoveryMode::SkipAnyCorruptedRecord,
        });
        options.set_track_and_verify_wals_in_manifest(mode != RecoveryMode::SkipDamage);
        // This option disables kernel read-ahead, which makes cold bulk reads almost twice as slow.
        options.set_advise_random_on_open(false);
        options.set_max_open_files(self.shares.open_tables);
        options.set_max_background_jobs(2);
        options.set_max_total_wal_size(self.reserve.log_bytes());
        options.set_bytes_per_sync(WRITE_BACK_BYTES);
        options.set_wal_bytes_per_sync(WRITE_BACK_BYTES);
        options.set_max_manifest_file_size(MANIFEST_BYTES);
        options.set_manifest_preallocation_size(MANIFEST_PREALLOCATION_BYTES);
        options.set_keep_log_file_num(INFO_LOG_FILES);
        options.set_max_log_file_size(INFO_LOG_BYTES);
        options.set_log_level(LogLevel::Warn);
        options.set_stats_dump_period_sec(0);
        options.set_stats_persist_period_sec(0);
        options
    }

    /// Returns the column family options for logged cells.
    pub(crate) fn logged(&self, compacted: bool) -> Options {
        let mut options = family(self.compression.into(), &filtered(table(Some(&self.cells))));
        options.set_disable_auto_compactions(!compacted);
        self.fit_in_reserve(&mut options, self.shares.write_buffer_bytes);
        options.set_max_write_buffer_number(i32::try_from(WRITE_BUFFERS).expect("the constant fits in an i32"));
        options.set_max_bytes_for_level_base(self.reserve.base_level_bytes());
        options
    }

    /// Returns the column family options for ingested tables. These tables never overlap, so compaction is disabled.
    pub(crate) fn bulk(&self) -> Options {
        let mut options = family(self.compression.into(), &filtered(table(Some(&self.cells))));
        options.set_write_buffer_size(64 << 10);
        options.set_disable_auto_compactions(true);
        options
    }

    /// Returns the column family options for records.
    pub(crate) fn records(&self, compacted: bool) -> Options {
        let mut table = filtered(partitioned(table(Some(&self.records))));
        table.set_partition_filters(true);
        let mut options = family(DBCompressionType::Lz4, &table);
        // Each flush overlaps all of the first level, so that level must be small.
        options.set_max_bytes_for_level_base(self.reserve.table_bytes());
        options.set_disable_auto_compactions(!compacted);
        self.fit_in_reserve(&mut options, self.shares.record_buffer_bytes);
        options.set_max_write_buffer_number(2);
        options
    }

    /// Limits a family's tables and compactions, so that a full disk can still compact them.
    fn fit_in_reserve(&self, options: &mut Options, buffer_bytes: usize) {
        let table_bytes = self.reserve.table_bytes();
        options.set_write_buffer_size(buffer_bytes.min(usize::try_from(table_bytes).unwrap_or(usize::MAX)));
        options.set_target_file_size_base(table_bytes);
        options.set_max_compaction_bytes(self.reserve.compaction_bytes());
    }
}

fn clear_cache(cache: &Cache, capacity_bytes: usize) {
    let mut cache = cache.clone();
    cache.set_capacity(0);
    cache.set_capacity(capacity_bytes);
}

fn family(compression: DBCompressionType, table: &BlockBasedOptions) -> Options {
    let mut options = Options::default();
    options.set_compression_type(compression);
    options.set_block_based_table_factory(table);
    options
}

fn table(cache: Option<&Cache>) -> BlockBasedOptions {
    let mut table = BlockBasedOptions::default();
    table.set_format_version(TABLE_FORMAT);
    match cache {
        Some(cache) => table.set_block_cache(cache),
        None => table.disable_cache(),
    }
    table
}

/// Splits the index into blocks that are read through the cache, so that a large open table needs little memory.
fn partitioned(mut table: BlockBasedOptions) -> BlockBasedOptions {
    table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    table
}

/// Adds a Bloom filter, for tables that are searched for keys that they do not have.
fn filtered(mut table: BlockBasedOptions) -> BlockBasedOptions {
    table.set_bloom_filter(10.0, false);
    table
}

/// Returns the options for staging tables. They are static because each table writer borrows them.
pub(crate) fn staging(compression: Compression) -> &'static Options {
    static PLAIN: LazyLock<Options> = LazyLock::new(|| staged(DBCompressionType::None));
    static LZ4: LazyLock<Options> = LazyLock::new(|| staged(DBCompressionType::Lz4));
    match compression {
        Compression::None => &PLAIN,
        Compression::Lz4 => &LZ4,
    }
}

fn staged(compression: DBCompressionType) -> Options {
    let mut table = partitioned(table(None));
    table.set_block_size(STAGED_BLOCK_BYTES);
    let mut options = family(compression, &table);
    options.set_bytes_per_sync(WRITE_BACK_BYTES);
    options
}

/// Returns options for a synced write, which also makes all earlier writes durable.
pub(crate) fn durable() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.set_sync(true);
    options
}

/// Returns options that ingest a table by moving its file. RocksDB syncs the file, the directory and the manifest.
pub(crate) fn ingestion() -> IngestExternalFileOptions {
    let mut options = IngestExternalFileOptions::default();
    options.set_move_files(true);
    options
}

/// Returns options for reading cells through the block cache, so that they can be sent without a copy.
pub(crate) fn cell_reads() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_verify_checksums(true);
    options
}

/// Returns options for a sequential scan, which does not fill the block cache.
pub(crate) fn scan() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_verify_checksums(true);
    options.fill_cache(false);
    options
}

/// Returns options for a scan of `keys`. Without bounds, the end of a scan would skip all deleted keys that follow.
pub(crate) fn scan_range(keys: impl IterateBounds) -> ReadOptions {
    let mut options = scan();
    options.set_iterate_range(keys);
    options
}

#[cfg(test)]
mod tests {
    use super::{MemoryShares, TABLE_MEMORY_BYTES, WRITE_BUFFERS};
    use crate::device_config::{MAX_DEVICES, min_memory};

    fn assert_fits(memory: u64, devices: usize) {
        let shares = MemoryShares::of(memory).divided_by(devices);
        let for_device = shares.write_buffer_bytes * WRITE_BUFFERS
            + shares.block_cache_bytes
            + shares.write_queue_bytes * 2
            + shares.held_bytes
            + shares.staging_files * (2 << 20);
        let sum = for_device * devices + shares.read_streams * (3 << 19);
        assert!(sum as u64 <= memory - memory / 8, "{devices} devices, {memory}: {sum}");
        assert!(shares.tables * TABLE_MEMORY_BYTES * devices as u64 <= memory / 8);
    }

    #[test]
    fn shares_fit_memory_budget() {
        for memory in [64 << 20, 256 << 20, 4 << 30] {
            assert_fits(memory, 1);
        }
    }

    #[test]
    fn shares_of_several_devices_fit_memory_budget() {
        for devices in 2..=MAX_DEVICES {
            for memory in [min_memory(devices).as_u64(), 1 << 30, 4 << 30] {
                assert_fits(memory, devices);
            }
        }
        assert_eq!(MemoryShares::of(256 << 20).divided_by(1), MemoryShares::of(256 << 20));
    }
}
