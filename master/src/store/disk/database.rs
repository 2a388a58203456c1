use std::path::Path;

use cairn_proto::storage::{ManifestError, ManifestWatch, check_manifest, drop_torn_record, forget_manifest};
use rocksdb::{
    BlockBasedOptions, DB, DBRecoveryMode, IteratorMode, LogLevel, Options, ReadOptions, WriteOptions, properties,
};
use tokio::sync::watch;

use super::directory::IF_LOST;

/// Bytes of one memtable.
const MEMTABLE_BYTES: usize = 16 << 20;
/// Bytes of write-ahead log after which memtables are written out.
const WAL_LIMIT_BYTES: u64 = 64 << 20;
/// Table files kept open.
const OPEN_FILES_LIMIT: i32 = 512;
/// Threads that write tables out and merge them.
const BACKGROUND_JOBS: i32 = 2;
/// Bytes of the list of files before it is written anew: it is part of every checkpoint.
const MANIFEST_BYTES: usize = 64 << 10;
/// RocksDB's own message files that are kept.
const MESSAGE_FILES: usize = 2;
/// Bytes of one of them.
const MESSAGE_FILE_BYTES: usize = 1 << 20;
/// Size of a table's filter: one in a hundred absent keys passes it.
const FILTER_BITS_PER_KEY: f64 = 10.0;
/// Size of a memtable's filter, as a share of the memtable.
const MEMTABLE_FILTER_SHARE: f64 = 0.02;

/// Tables that are merged at once: a matter of seconds.
const MERGED_LIMIT_BYTES: u64 = 512 << 20;

/// An open RocksDB instance that says when it is closed.
pub(crate) struct Database {
    // Dropped in this order: the last look of the watch sees all of the instance, and the notice comes last.
    db: DB,
    _watch: ManifestWatch,
    closed: watch::Sender<()>,
}

/// What a crash may have done to the tail of the write-ahead log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WalRecovery {
    /// Every acknowledged write was synced: only a torn last record is accepted, damage before it is not.
    TornTailOnly,
    /// Writes are not synced and can be made again: everything from the first damage on is dropped.
    UpToFirstDamage,
}

/// Why an instance cannot be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DatabaseError {
    /// `RocksDB` refuses it.
    #[error(transparent)]
    Rocks(#[from] rocksdb::Error),
    /// Its manifest is not what was left.
    #[error("{0}. Put the whole file back. {if_lost}", if_lost = IF_LOST)]
    Manifest(#[from] ManifestError),
}

impl Database {
    /// Opens the instance in `dir`; makes it only if `create`. One whose manifest was cut is refused before `RocksDB`
    /// removes the files that the rest of it does not name.
    pub(crate) fn open(dir: &Path, create: bool, recovery: WalRecovery) -> Result<Self, DatabaseError> {
        if create && !dir.join("CURRENT").exists() {
            forget_manifest(dir)?;
        } else {
            check_manifest(dir)?;
            drop_torn_record(dir, || DB::list_cf(&Options::default(), dir).is_ok())?;
        }
        let db = DB::open(&options(create, recovery), dir)?;
        let watch = ManifestWatch::start(dir)?;
        Ok(Self { db, _watch: watch, closed: watch::Sender::new(()) })
    }

    /// The instance.
    pub(crate) fn db(&self) -> &DB {
        &self.db
    }

    /// Whether tables are merged unasked. They are not at first: that may take as much room as all tables, and whoever
    /// watches the disk says whether it is there.
    pub(crate) fn merge_unasked(&self, allowed: bool) -> Result<(), rocksdb::Error> {
        self.db.set_options(&[("disable_auto_compactions", if allowed { "false" } else { "true" })])
    }

    /// Writes the memtables out.
    pub(crate) fn flush(&self) -> Result<(), rocksdb::Error> {
        self.db.flush()
    }

    /// Writes the memtables out, and merges all tables so that what was deleted gives its room back, if that takes what is
    /// spare then at most, and not long.
    pub(crate) fn merge_tables(&self, spare_bytes: impl FnOnce() -> u64) -> Result<(), rocksdb::Error> {
        self.flush()?;
        let tables_bytes = self.tables_bytes()?;
        let spare_bytes = spare_bytes();
        let is_little = tables_bytes <= MERGED_LIMIT_BYTES;
        if is_little && (tables_bytes <= spare_bytes || self.live_bytes()? <= spare_bytes) {
            self.db.compact_range(None::<&[u8]>, None::<&[u8]>);
        }
        Ok(())
    }

    fn tables_bytes(&self) -> Result<u64, rocksdb::Error> {
        Ok(self.db.property_int_value(properties::TOTAL_SST_FILES_SIZE)?.unwrap_or(0))
    }

    /// What one merge may take, whoever asks for it: all tables, or the upper levels of a large instance.
    pub(crate) fn merge_bytes(&self) -> Result<u64, rocksdb::Error> {
        Ok(self.tables_bytes()?.min(MERGED_LIMIT_BYTES))
    }

    /// Of all keys and values, without what was deleted.
    fn live_bytes(&self) -> Result<u64, rocksdb::Error> {
        let mut once = ReadOptions::default();
        once.fill_cache(false);
        let mut all = self.db.iterator_opt(IteratorMode::Start, once);
        all.try_fold(0, |sum, found| found.map(|(key, value)| sum + (key.len() + value.len()) as u64))
    }

    /// Its channel closes once the instance is closed.
    pub(crate) fn closed(&self) -> watch::Receiver<()> {
        self.closed.subscribe()
    }
}

/// Opens a checkpoint without changing it. A full scan of it reads every data block of every table.
pub(crate) fn open_checkpoint(dir: &Path) -> Result<DB, rocksdb::Error> {
    let mut options = options(false, WalRecovery::UpToFirstDamage);
    // Otherwise an iterator seeks past blocks that hold only overwritten values, which a compaction would still read.
    options.set_max_sequential_skip_in_iterations(u64::MAX);
    DB::open_for_read_only(&options, dir, false)
}

/// Whether something failed because the disk is full. `RocksDB` takes no more writes then, and takes them again some seconds
/// after there is room.
pub(crate) fn lacks_room(error: &rocksdb::Error) -> bool {
    // The binding passes the text on, and of the code the general part alone.
    error.as_ref().contains("No space left on device")
}

/// For writes that are durable, with all before them, when they return.
pub(crate) fn synced() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.set_sync(true);
    options
}

/// For writes that are made durable by a later sync, or can be made again.
pub(crate) fn unsynced() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.set_sync(false);
    options
}

fn options(create: bool, recovery: WalRecovery) -> Options {
    let mut options = Options::default();
    options.create_if_missing(create);
    options.set_paranoid_checks(true);
    options.set_wal_recovery_mode(match recovery {
        WalRecovery::TornTailOnly => DBRecoveryMode::TolerateCorruptedTailRecords,
        WalRecovery::UpToFirstDamage => DBRecoveryMode::PointInTime,
    });
    options.set_track_and_verify_wals_in_manifest(recovery == WalRecovery::TornTailOnly);
    options.set_disable_auto_compactions(true);
    options.set_write_buffer_size(MEMTABLE_BYTES);
    options.set_max_total_wal_size(WAL_LIMIT_BYTES);
    options.set_max_manifest_file_size(MANIFEST_BYTES);
    options.set_max_open_files(OPEN_FILES_LIMIT);
    options.set_max_background_jobs(BACKGROUND_JOBS);
    options.set_keep_log_file_num(MESSAGE_FILES);
    options.set_max_log_file_size(MESSAGE_FILE_BYTES);
    options.set_log_level(LogLevel::Warn);
    // For each new file, every master makes sure that its key, its blob and its segment are absent.
    let mut table = BlockBasedOptions::default();
    table.set_bloom_filter(FILTER_BITS_PER_KEY, false);
    options.set_block_based_table_factory(&table);
    options.set_memtable_whole_key_filtering(true);
    options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_SHARE);
    options
}
