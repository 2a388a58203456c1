//! The RocksDB instance: its settings, its column families, and the thread that writes its log.

mod bulk_families;
pub(super) mod change;
pub(super) mod damage;
mod derived;
pub(super) mod generations;
pub(super) mod ingestion;
mod new_family;
mod opening;
mod placeholders;
pub(super) mod settings;
pub(super) mod staged_table;
pub(super) mod writer;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cairn_disk::{ManifestWatcher, check_manifest, remove_manifest_mark, truncate_torn_record};
use cairn_proto::ids::SegmentId;
use fail::fail_point;
use parking_lot::{Mutex, MutexGuard};
use rocksdb::properties::{CUR_SIZE_ALL_MEM_TABLES, LIVE_SST_FILES_SIZE};
use rocksdb::{BoundColumnFamily, ColumnFamilyDescriptor, Direction, IteratorMode, Options, PrefixRange, WriteBatch};

use super::error::StoreError;
use super::format::chunk_record::ChunkRecord;
use super::format::families::{LoggedFamily, RecordFamily};
use super::format::key::{CellKey, chunks};
use super::format::totals::Totals;
use super::space::reserve::{Reserve, device_space};
use super::tables::catalog::Catalog;
use bulk_families::BulkFamilies;
use damage::table_number;
use generations::{Generations, LoggedTable};
use ingestion::Ingestions;
use opening::{OpenedDatabase, PACKS_MARKER, existing_only, open_with_recovery};
use settings::{Compression, MemoryShares, Rocks, Settings};

/// Marker file in the database directory that holds the name of the record family being restored.
const RESTORE_MARKER: &str = "records.renewed";
/// Number of record bytes copied in one batch during a restore.
const BATCH_BYTES: usize = 1 << 20;
/// Size of a record family up to which every start reads all records.
const CHECKED_RECORD_BYTES: u64 = 1 << 20;

/// The column families that one read-only instance opens.
pub(crate) enum FamilyGroup {
    /// All generations and record families.
    Logged,
    Bulk(std::ops::Range<u32>),
}

/// A store's RocksDB instance and its column families.
pub(crate) struct Database {
    // Dropped before `_watch`, so that the watch's final check sees the complete manifest.
    rocks: Rocks,
    _watch: ManifestWatcher,
    settings: Settings,
    dir: PathBuf,
    bulk_families: BulkFamilies,
    generations: Generations,
    /// The record families that are being restored. Reads use their mirrors instead.
    restoring: Mutex<BTreeSet<RecordFamily>>,
    has_gaps: bool,
    has_packs: AtomicBool,
    is_trusted: bool,
    totals: Mutex<Totals>,
    catalog: Mutex<Catalog>,
    ingestions: Ingestions,
}

impl Database {
    /// Opens the database, or creates it if none exists. Fails on a truncated manifest before RocksDB can delete the
    /// tables that the manifest no longer lists. Nothing is compacted until [`Self::enable_compaction`] is called.
    pub(crate) fn open(dir: &Path, shares: MemoryShares, compression: Compression) -> Result<Self, StoreError> {
        let exists = dir.join("CURRENT").exists();
        if exists {
            check_manifest(dir)
                .and_then(|()| truncate_torn_record(dir, || Rocks::list_cf(&Options::default(), dir).is_ok()))
        } else {
            fs::create_dir_all(dir).map_err(|error| open_error(dir, &error))?;
            remove_manifest_mark(dir)
        }
        .map_err(|error| open_error(dir, &error))?;
        let settings = Settings::new(shares, compression, Reserve::of(device_space(dir)?.1, shares.headroom_bytes()));
        let (opened, skipped) = open_with_recovery(dir, &settings, !exists).map_err(|error| open_error(dir, &error))?;
        let OpenedDatabase { rocks, bulk_families, generations } = opened;
        placeholders::remove(&rocks).map_err(|error| open_error(dir, &error))?;
        let (has_gaps, marked) = (skipped.is_some(), generations::marked_damage(dir));
        let watch = ManifestWatcher::start(dir).map_err(|error| open_error(dir, &error))?;
        let bulk_families = BulkFamilies::measure(&rocks, bulk_families);
        let (dir, restoring) = (dir.to_owned(), Mutex::default());
        let has_packs = rocks.cf_handle(PACKS_MARKER).is_some();
        let shows_damage = has_gaps || marked.is_some() || restore_marker_path(&dir).exists();
        let is_trusted = has_packs && !shows_damage && has_many_records(&rocks);
        let database = Self {
            rocks,
            _watch: watch,
            settings,
            dir,
            bulk_families,
            generations,
            restoring,
            has_gaps,
            has_packs: AtomicBool::new(has_packs),
            is_trusted,
            totals: Mutex::default(),
            catalog: Mutex::default(),
            ingestions: Ingestions::default(),
        };
        if !is_trusted {
            database.restore_damaged_records()?;
        }
        if let Some(why) = skipped.filter(|why| table_number(why).is_some()) {
            database.retire_damaged(database.current_generation(), &why)?;
        }
        if let Some(why) = marked {
            database.retire_damaged(database.current_generation(), &why)?;
            generations::remove_marker(&database.dir).map_err(|error| open_error(&database.dir, &error))?;
        }
        Ok(database)
    }

    pub(crate) fn rocks(&self) -> &Rocks {
        &self.rocks
    }

    /// Returns true if damaged data was skipped when the database was opened, so that records may reference missing
    /// cells.
    pub(crate) fn has_gaps(&self) -> bool {
        self.has_gaps
    }

    /// Returns true if the start relies on the stored totals, and leaves the check of the records to the scrubber.
    pub(crate) fn is_trusted(&self) -> bool {
        self.is_trusted
    }

    /// Returns true if the database may contain packs.
    pub(crate) fn has_packs(&self) -> bool {
        self.has_packs.load(Ordering::Relaxed)
    }

    /// Durably marks the database as one that may contain packs.
    pub(crate) fn enable_packs(&self) -> Result<(), StoreError> {
        new_family::create(&self.rocks, PACKS_MARKER, &self.settings.bulk())?;
        self.has_packs.store(true, Ordering::Relaxed);
        Ok(())
    }

    pub(crate) fn totals(&self) -> MutexGuard<'_, Totals> {
        self.totals.lock()
    }

    /// Locks the catalog. The caller must not wait for the disk meanwhile.
    pub(crate) fn catalog(&self) -> MutexGuard<'_, Catalog> {
        self.catalog.lock()
    }

    /// Returns the database directory.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the column family to read for `family`. Panics if `family` is a generation that has been dropped.
    pub(crate) fn logged(&self, family: LoggedFamily) -> Arc<BoundColumnFamily<'_>> {
        let found = match (RecordFamily::pair(family), family) {
            (Some([first, other]), _) => {
                let is_readable = !self.restoring.lock().contains(&first);
                self.rocks.cf_handle(if is_readable { first.name() } else { other.name() })
            }
            (None, LoggedFamily::Cells(generation)) => self.generation(generation),
            (None, _) => None,
        };
        found.expect("record families and the current generation always exist")
    }

    /// Returns the column families that a change must be written to: both mirrors for records, and none for a dropped
    /// generation.
    pub(crate) fn families_to_write(&self, family: LoggedFamily) -> Vec<Arc<BoundColumnFamily<'_>>> {
        match (RecordFamily::pair(family), family) {
            (Some(pair), _) => pair.into_iter().filter_map(|copy| self.rocks.cf_handle(copy.name())).collect(),
            (None, LoggedFamily::Cells(generation)) => self.generation(generation).into_iter().collect(),
            (None, _) => Vec::new(),
        }
    }

    /// Enables or disables reads from a record family. While they are disabled, reads use its mirror.
    fn set_readable(&self, copy: RecordFamily, is_readable: bool) {
        let mut restoring = self.restoring.lock();
        if is_readable {
            restoring.remove(&copy)
        } else {
            restoring.insert(copy)
        };
    }

    /// Returns the options for a record family.
    fn record_options(&self) -> Options {
        self.settings.records(true)
    }

    /// Enables automatic compaction of the record families and the current generation. The caller must finish recovery
    /// first, because RocksDB refuses all writes once a compaction has read a damaged table.
    pub(crate) fn enable_compaction(&self) -> Result<(), StoreError> {
        let records = RecordFamily::ALL.into_iter().filter_map(|copy| self.rocks.cf_handle(copy.name()));
        for family in records.chain(self.generation(self.current_generation())) {
            let compacted = self.rocks.set_options_cf(&family, &[("disable_auto_compactions", "false")]);
            compacted.map_err(|error| StoreError::WriteFailed { why: error.to_string() })?;
        }
        Ok(())
    }

    /// Returns all column families that are written through the write-ahead log.
    pub(crate) fn logged_families(&self) -> Vec<Arc<BoundColumnFamily<'_>>> {
        let cells = self.generations().into_iter().filter_map(|generation| self.generation(generation));
        let records = RecordFamily::ALL.into_iter().filter_map(|copy| self.rocks.cf_handle(copy.name()));
        cells.chain(records).collect()
    }

    /// Returns the column family of a generation, or `None` if it has been dropped.
    pub(crate) fn generation(&self, generation: u32) -> Option<Arc<BoundColumnFamily<'_>>> {
        self.rocks.cf_handle(&generations::name(generation))
    }

    /// Returns the numbers of all generations, oldest first.
    pub(crate) fn generations(&self) -> Vec<u32> {
        self.generations.all()
    }

    /// Returns the generation that new cells are written to.
    pub(crate) fn current_generation(&self) -> u32 {
        self.generations.current()
    }

    /// Returns how often the current generation has changed since the start.
    pub(crate) fn generation_switches(&self) -> u64 {
        self.generations.switches()
    }

    /// Returns true if `generation` is the only generation, so that no cells are being moved.
    pub(crate) fn is_only_generation(&self, generation: u32) -> bool {
        self.generations.is_only(generation)
    }

    /// Retires a generation permanently, so that new cells go to another generation.
    pub(crate) fn retire_generation(&self, retired: u32) -> Result<(), StoreError> {
        self.generations.retire(retired, None, &self.rocks, &self.settings.logged(true))
    }

    /// Retires the generation, if any, that has the table which the error `why` names. An error that names no table
    /// retires `suspect` permanently.
    pub(crate) fn retire_damaged(&self, suspect: u32, why: &str) -> Result<(), StoreError> {
        let (table, mut generation) = (table_number(why), suspect);
        if let Some(table) = table {
            if suspect != self.current_generation()
                && self.damaged_tables(suspect).is_none_or(|known| known.contains(&table))
            {
                return Ok(());
            }
            let files = self.rocks.live_files().map_err(|error| read_failure(&error))?;
            let file = files.iter().find(|file| table_number(&file.name) == Some(table));
            let Some(owner) = file.and_then(|file| generations::number(&file.column_family_name)) else {
                return Ok(());
            };
            generation = owner;
        }
        if generation == self.current_generation() {
            tracing::error!(generation, why, "found a damaged table; moving its logged cells to a new generation");
        }
        self.generations.retire(generation, table, &self.rocks, &self.settings.logged(true))
    }

    /// Returns the damaged tables of a retired generation, or `None` if it is retired permanently.
    pub(crate) fn damaged_tables(&self, retired: u32) -> Option<BTreeSet<u64>> {
        self.generations.damaged_tables(retired)
    }

    /// Makes a generation current again after its damaged tables were `dropped`. Returns false if it has to wait.
    pub(crate) fn reinstate_generation(&self, retired: u32, dropped: &BTreeSet<u64>) -> Result<bool, StoreError> {
        self.generations.reinstate(retired, dropped, &self.rocks)
    }

    /// Lists the tables of a generation. Each comes after the tables within its key range.
    pub(crate) fn logged_tables(&self, generation: u32) -> Result<Vec<LoggedTable>, StoreError> {
        let files = self.rocks.live_files().map_err(|error| read_failure(&error))?;
        let own = files.iter().filter(|file| generations::number(&file.column_family_name) == Some(generation));
        let mut tables: Vec<_> = own.filter_map(LoggedTable::of).collect();
        tables.sort_by_key(|table| (*table.segments.end(), std::cmp::Reverse(*table.segments.start())));
        Ok(tables)
    }

    /// Returns the generation that uses the most space.
    pub(crate) fn largest_generation(&self) -> Result<u32, StoreError> {
        let mut largest = (0, 0);
        for generation in self.generations() {
            largest = largest.max((self.size_of(self.generation(generation))?, generation));
        }
        Ok(largest.1)
    }

    /// Estimates the space of moved and deleted cells that await an evacuation. Returns 0 if no generation is retired.
    pub(crate) fn surplus_bytes(&self) -> Result<u64, StoreError> {
        let all = self.generations();
        if all.len() == 1 {
            return Ok(0);
        }
        let stored = self.size_of(all.into_iter().filter_map(|generation| self.generation(generation)))?;
        Ok(stored.saturating_sub(self.totals().logged_bytes))
    }

    /// Returns the reserve for which the tables and compactions are sized.
    pub(crate) fn reserve(&self) -> Reserve {
        self.settings.reserve
    }

    /// Stores the error of a compaction, so that the next start does not compact the damaged table again.
    pub(crate) fn mark_damaged(&self, why: &str) -> std::io::Result<()> {
        generations::mark_damaged(&self.dir, why)
    }

    /// Drops a retired generation that is no longer referenced.
    pub(crate) fn drop_generation(&self, retired: u32) -> Result<(), StoreError> {
        self.generations.drop_retired(retired, &self.rocks)
    }

    /// Clears all block caches, so that subsequent reads go to disk.
    pub(crate) fn clear_block_caches(&self) {
        self.settings.clear_block_caches();
    }

    /// Clears the block cache for cells.
    pub(crate) fn clear_cell_cache(&self) {
        self.settings.clear_cell_cache();
    }

    /// Opens a second, read-only instance with the column families of `group`. The primary instance cannot detect a
    /// damaged table index, because it keeps the indexes of open tables in memory.
    pub(crate) fn open_read_only(&self, scratch: &Path, group: &FamilyGroup) -> Result<Rocks, StoreError> {
        // The bindings create missing parent directories, which could be beneath the mount point of a vanished disk.
        fs::metadata(&self.dir)
            .map_err(|error| StoreError::ReadFailed { why: format!("{}: {error}", self.dir.display()) })?;
        let options = Settings::read_only(scratch);
        let mut names: Vec<String> = match group {
            FamilyGroup::Logged => {
                let records = RecordFamily::ALL.map(|copy| copy.name().to_owned());
                self.generations().into_iter().map(generations::name).chain(records).collect()
            }
            FamilyGroup::Bulk(numbers) => numbers.clone().map(bulk_families::name).collect(),
        };
        // A record family is missing while it is restored.
        names.retain(|name| self.rocks.cf_handle(name).is_some());
        names.push("default".to_owned());
        let descriptors = names.into_iter().map(|name| ColumnFamilyDescriptor::new(name, Settings::read_only_family()));
        Rocks::open_cf_descriptors_read_only(&options, existing_only(&self.dir), descriptors, false)
            .map_err(|error| read_failure(&error))
    }

    /// Returns the bulk family with the given number, if it exists.
    pub(crate) fn bulk(&self, family: u32) -> Option<Arc<BoundColumnFamily<'_>>> {
        self.rocks.cf_handle(&bulk_families::name(family))
    }

    pub(crate) fn bulk_numbers(&self) -> std::ops::Range<u32> {
        self.bulk_families.numbers()
    }

    /// Returns the bulk family for the tables of `segment`. Creates a family if no existing family can accept them.
    pub(crate) fn bulk_family_for_new_chunk(&self, segment: SegmentId) -> Result<u32, StoreError> {
        self.bulk_families.for_new_chunk(&self.rocks, segment, || self.settings.bulk())
    }

    /// Returns false if a damaged table of `family` would fail the ingestion of a table that starts at the key `first`.
    pub(crate) fn can_ingest(&self, family: u32, first: &CellKey) -> bool {
        bulk_families::is_next_table_readable(&self.rocks, family, first)
    }

    /// Returns the number of tables in all bulk families.
    pub(crate) fn bulk_tables(&self) -> u64 {
        self.bulk_families.tables()
    }

    /// Returns the size of all bulk tables.
    pub(crate) fn bulk_bytes(&self) -> u64 {
        self.bulk_families.bytes()
    }

    /// Updates the size of a bulk family. The caller must call this after it adds or deletes tables.
    pub(crate) fn recount_bulk(&self, family: u32) {
        self.bulk_families.recount(&self.rocks, family);
    }

    /// Returns true if `name` is the column family of the current generation.
    pub(crate) fn is_current_generation(&self, name: &str) -> bool {
        generations::number(name) == Some(self.current_generation())
    }

    /// Parses the number from the name of a bulk family.
    pub(crate) fn bulk_number(name: &str) -> Option<u32> {
        bulk_families::number(name)
    }

    /// Reads the record with the given key, if it exists.
    pub(crate) fn record(&self, family: LoggedFamily, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.rocks.get_cf(&self.logged(family), key).or_else(|error| {
            // Fall back to the mirror, which has the same records.
            let other = RecordFamily::pair(family).and_then(|[_, other]| self.rocks.cf_handle(other.name()));
            other.map_or(Err(read_failure(&error)), |other| {
                self.rocks.get_cf(&other, key).map_err(|error| read_failure(&error))
            })
        })
    }

    /// Reads the record of a sealed chunk, if it exists.
    pub(crate) fn chunk_record(&self, segment: SegmentId) -> Result<Option<ChunkRecord>, StoreError> {
        let bytes = self.record(LoggedFamily::Chunks, &chunks::record(segment))?;
        bytes.map(|bytes| ChunkRecord::decode(&bytes)).transpose()
    }

    /// Returns the segments whose records reference `pack`.
    pub(crate) fn members(&self, pack: SegmentId) -> Result<Vec<SegmentId>, StoreError> {
        self.segments(&chunks::member_prefix(pack), None, usize::MAX)
    }

    /// Lists up to `limit` segments after `start_after` that have a key with `prefix` in the `chunks` family.
    pub(crate) fn segments(
        &self,
        prefix: &[u8],
        start_after: Option<SegmentId>,
        limit: usize,
    ) -> Result<Vec<SegmentId>, StoreError> {
        let from = start_after.map_or_else(|| prefix.to_vec(), |segment| [prefix, segment.as_bytes(), &[0]].concat());
        let (family, bounds) = (self.logged(LoggedFamily::Chunks), settings::scan_range(PrefixRange(prefix)));
        let entries = self.rocks.iterator_cf_opt(&family, bounds, IteratorMode::From(&from, Direction::Forward));
        let mut segments = Vec::new();
        for entry in entries.take(limit) {
            let (key, _) = entry.map_err(|error| read_failure(&error))?;
            let why = || StoreError::DamagedRecord { why: format!("invalid chunk key of length {}", key.len()) };
            segments.push(chunks::segment(&key).ok_or_else(why)?);
        }
        Ok(segments)
    }

    /// Returns the size of all tables and write buffers. The write buffers approximate the size of the write-ahead log.
    pub(crate) fn used_bytes(&self) -> Result<u64, StoreError> {
        Ok(self.bulk_families.bytes() + self.size_of(self.logged_families())?)
    }

    fn size_of<'a>(&self, families: impl IntoIterator<Item = Arc<BoundColumnFamily<'a>>>) -> Result<u64, StoreError> {
        let mut used = 0;
        for family in families {
            for property in [LIVE_SST_FILES_SIZE, CUR_SIZE_ALL_MEM_TABLES] {
                let size = self.rocks.property_int_value_cf(&family, property).map_err(|error| read_failure(&error))?;
                used += size.unwrap_or(0);
            }
        }
        Ok(used)
    }

    /// Restores the record families that are damaged, missing or incomplete. The caller must have exclusive access to
    /// the database.
    pub(crate) fn restore_damaged_records(&self) -> Result<(), StoreError> {
        let interrupted = fs::read_to_string(restore_marker_path(self.dir())).ok();
        if let Some(copy) = interrupted.as_deref().and_then(RecordFamily::from_name) {
            self.restore_records(copy)?;
        }
        for copy in RecordFamily::ALL {
            if let Err(error) = self.scan_records(copy) {
                tracing::warn!(family = copy.name(), %error, "restoring an unreadable record family from its mirror");
                self.scan_records(copy.mirror()).map_err(|mirror_error| {
                    let faults = format!("{}: {error}; {}: {mirror_error}", copy.name(), copy.mirror().name());
                    open_error(&self.dir, &format!("both mirrors of the records are damaged ({faults})"))
                })?;
                self.restore_records(copy)?;
            }
        }
        Ok(())
    }

    /// Reads all records of a family to check that they are readable.
    pub(crate) fn scan_records(&self, copy: RecordFamily) -> Result<(), StoreError> {
        let missing = || StoreError::ReadFailed { why: format!("column family {} does not exist", copy.name()) };
        let family = self.rocks().cf_handle(copy.name()).ok_or_else(missing)?;
        let mut records = self.rocks().raw_iterator_cf_opt(&family, settings::scan());
        records.seek_to_first();
        while records.valid() {
            records.next();
        }
        records.status().map_err(|error| read_failure(&error))
    }

    /// Recreates a record family from its mirror. The caller must block writes to both families; reads use the mirror
    /// meanwhile.
    pub(crate) fn restore_records(&self, copy: RecordFamily) -> Result<(), StoreError> {
        let failed = |error: std::io::Error| StoreError::WriteFailed { why: error.to_string() };
        write_restore_marker(self.dir(), copy).map_err(failed)?;
        self.set_readable(copy, false);
        self.copy_from_mirror(copy)?;
        self.set_readable(copy, true);
        fs::remove_file(restore_marker_path(self.dir())).map_err(failed)
    }

    fn copy_from_mirror(&self, copy: RecordFamily) -> Result<(), StoreError> {
        let failed = |error: rocksdb::Error| StoreError::WriteFailed { why: error.to_string() };
        let rocks = self.rocks();
        if rocks.cf_handle(copy.name()).is_some() {
            rocks.drop_cf(copy.name()).map_err(failed)?;
        }
        fail_point!("records-dropped", |_| Err(StoreError::WriteFailed { why: "failpoint".to_owned() }));
        rocks.create_cf(copy.name(), &self.record_options()).map_err(failed)?;
        fail_point!("records-empty", |_| Err(StoreError::WriteFailed { why: "failpoint".to_owned() }));
        let (Some(to), Some(from)) = (rocks.cf_handle(copy.name()), rocks.cf_handle(copy.mirror().name())) else {
            return Ok(());
        };
        let mut batch = WriteBatch::new();
        for record in rocks.iterator_cf_opt(&from, settings::scan(), IteratorMode::Start) {
            let (key, value) = record.map_err(|error| read_failure(&error))?;
            batch.put_cf(&to, key, value);
            if batch.size_in_bytes() >= BATCH_BYTES {
                rocks.write(std::mem::take(&mut batch)).map_err(failed)?;
            }
        }
        rocks.write_opt(batch, &settings::durable()).map_err(failed)
    }
}

/// Grows RocksDB's process-wide pools to one flush thread and one compaction thread per store, so that a disk that
/// hangs cannot occupy them all.
pub(crate) fn reserve_background_threads(stores: usize) -> Result<(), StoreError> {
    static THREADS: Mutex<i32> = Mutex::new(1);
    let mut threads = THREADS.lock();
    *threads = i32::try_from(stores).unwrap_or(i32::MAX).max(*threads);
    let mut pools = rocksdb::Env::new().map_err(|error| read_failure(&error))?;
    pools.set_high_priority_background_threads(*threads);
    pools.set_low_priority_background_threads(*threads);
    Ok(())
}

/// Returns true if all record families exist, and one is too large to be read at every start.
fn has_many_records(rocks: &Rocks) -> bool {
    let size =
        |copy: RecordFamily| rocks.property_int_value_cf(&rocks.cf_handle(copy.name())?, LIVE_SST_FILES_SIZE).ok()?;
    let sizes = RecordFamily::ALL.map(size);
    !sizes.contains(&None) && sizes.into_iter().flatten().any(|bytes| bytes > CHECKED_RECORD_BYTES)
}

fn open_error(dir: &Path, why: &dyn std::fmt::Display) -> StoreError {
    StoreError::Open { dir: dir.display().to_string(), why: why.to_string() }
}

pub(crate) fn read_failure(error: &rocksdb::Error) -> StoreError {
    StoreError::ReadFailed { why: error.to_string() }
}

fn restore_marker_path(dir: &Path) -> PathBuf {
    dir.join(RESTORE_MARKER)
}

fn write_restore_marker(dir: &Path, copy: RecordFamily) -> std::io::Result<()> {
    use std::io::Write;
    let mut file = fs::File::create(restore_marker_path(dir))?;
    file.write_all(copy.name().as_bytes())?;
    file.sync_all()?;
    fs::File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::SegmentId;

    use super::Database;
    use crate::store::database::settings::{Compression, MemoryShares};

    #[test]
    fn bulk_families_survive_reopen() {
        let dir = tempfile::tempdir().unwrap();
        let shares = MemoryShares::of(64 << 20);
        let database = Database::open(&dir.path().join("db"), shares, Compression::None).unwrap();
        assert_eq!(database.bulk_family_for_new_chunk(SegmentId::generate()).unwrap(), 0);
        assert_eq!(database.bulk_family_for_new_chunk(SegmentId::generate()).unwrap(), 0);
        drop(database);
        let database = Database::open(&dir.path().join("db"), shares, Compression::None).unwrap();
        assert_eq!(database.bulk_numbers(), 0..1);
        assert!(database.bulk(0).is_some());
    }

    #[test]
    fn families_are_created_after_their_options_could_not_be_written() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Database::open(dir.path(), MemoryShares::of(64 << 20), Compression::None).unwrap();
        let database = open();
        let obstacles: Vec<_> = (0..200).map(|number| dir.path().join(format!("OPTIONS-{number:06}.dbtmp"))).collect();
        for obstacle in &obstacles {
            std::fs::create_dir(obstacle).unwrap();
        }
        assert!(database.bulk_family_for_new_chunk(SegmentId::generate()).is_err());
        assert!(database.enable_packs().is_err());
        for obstacle in &obstacles {
            std::fs::remove_dir(obstacle).unwrap();
        }

        let family = database.bulk_family_for_new_chunk(SegmentId::generate()).unwrap();
        assert!(database.bulk(family).is_some());
        database.enable_packs().unwrap();
        drop(database);
        let database = open();
        assert_eq!((database.bulk_numbers(), database.has_packs()), (0..family + 1, true));
    }

    #[test]
    fn new_family_does_not_recreate_a_vanished_directory() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let database = Database::open(&path, MemoryShares::of(64 << 20), Compression::None).unwrap();
        std::fs::rename(&path, dir.path().join("away")).unwrap();
        assert!(database.bulk_family_for_new_chunk(SegmentId::generate()).is_err());
        assert!(!path.exists());
    }
}
