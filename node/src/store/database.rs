use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_proto::storage::{ManifestWatch, check_manifest, drop_torn_record, forget_manifest};
use parking_lot::Mutex;
use rocksdb::properties::{CUR_SIZE_ALL_MEM_TABLES, LIVE_SST_FILES_SIZE};
use rocksdb::{BoundColumnFamily, ColumnFamilyDescriptor, DBWithThreadMode, MultiThreaded, Options};

use super::change::LoggedFamily;
use super::error::StoreError;
use super::generations::{self, Generations};
use super::opening::{self, OpenedDatabase};
use super::record_copies::RecordCopy;
use super::settings::{Compression, MemoryShares, Settings};

/// Number of tables at which a bulk family stops accepting new chunks. Ingestion gets slower as a family grows.
const FAMILY_TABLES: usize = 2_000;

const BULK_PREFIX: &str = "files-";

pub(crate) type Rocks = DBWithThreadMode<MultiThreaded>;

/// A store's RocksDB instance and its column families.
pub(crate) struct Database {
    // Dropped before `_watch`, so that the watch's final check sees the complete manifest.
    rocks: Rocks,
    _watch: ManifestWatch,
    settings: Settings,
    dir: PathBuf,
    /// Number of bulk families, which are named `files-0`, `files-1` and so on.
    bulk_families: Mutex<u32>,
    generations: Generations,
    /// The record families that are being restored. Reads use their mirrors instead.
    unread: Mutex<BTreeSet<RecordCopy>>,
    has_gaps: bool,
}

impl Database {
    /// Opens the database, or creates it if none exists. Fails on a truncated manifest before RocksDB can delete the
    /// tables that the manifest no longer lists.
    pub(crate) fn open(dir: &Path, shares: MemoryShares, compression: Compression) -> Result<Self, StoreError> {
        let exists = dir.join("CURRENT").exists();
        if exists {
            check_manifest(dir)
                .and_then(|()| drop_torn_record(dir, || Rocks::list_cf(&Options::default(), dir).is_ok()))
        } else {
            forget_manifest(dir)
        }
        .map_err(|error| refused(dir, &error))?;
        let settings = Settings::new(shares, compression);
        let damaged = generations::is_marked_damaged(dir);
        let opened = opening::open(dir, &settings, !exists, damaged).map_err(|error| refused(dir, &error))?;
        let OpenedDatabase { rocks, bulk_families, generations, has_gaps } = opened;
        let watch = ManifestWatch::start(dir).map_err(|error| refused(dir, &error))?;
        let bulk_families = Mutex::new(bulk_families);
        let (dir, unread) = (dir.to_owned(), Mutex::default());
        let database = Self { rocks, _watch: watch, settings, dir, bulk_families, generations, unread, has_gaps };
        database.settle_records()?;
        if damaged {
            database.compact_records()?;
            database.leave_generation(database.newest_generation())?;
            generations::forget_mark(&database.dir).map_err(|error| refused(&database.dir, &error))?;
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

    /// Returns the database directory.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the column family to read for `family`. Panics if `family` is a generation that has been dropped.
    pub(crate) fn logged(&self, family: LoggedFamily) -> Arc<BoundColumnFamily<'_>> {
        let found = match (RecordCopy::pair(family), family) {
            (Some([first, other]), _) => {
                let is_read = !self.unread.lock().contains(&first);
                self.rocks.cf_handle(if is_read { first.name() } else { other.name() })
            }
            (None, LoggedFamily::Cells(generation)) => self.generation(generation),
            (None, _) => None,
        };
        found.expect("record families and the newest generation always exist")
    }

    /// Returns the column families that a change must be written to: both mirrors for records, and none for a dropped
    /// generation.
    pub(crate) fn written(&self, family: LoggedFamily) -> Vec<Arc<BoundColumnFamily<'_>>> {
        match (RecordCopy::pair(family), family) {
            (Some(pair), _) => pair.into_iter().filter_map(|copy| self.rocks.cf_handle(copy.name())).collect(),
            (None, LoggedFamily::Cells(generation)) => self.generation(generation).into_iter().collect(),
            (None, _) => Vec::new(),
        }
    }

    /// Enables or disables reads from a record family. While they are disabled, reads use its mirror.
    pub(crate) fn set_read(&self, copy: RecordCopy, is_read: bool) {
        let mut unread = self.unread.lock();
        if is_read {
            unread.remove(&copy)
        } else {
            unread.insert(copy)
        };
    }

    /// Returns the options for a record family.
    pub(crate) fn record_options(&self) -> Options {
        self.settings.records(true)
    }

    /// Enables automatic compaction of the record families.
    fn compact_records(&self) -> Result<(), StoreError> {
        for family in RecordCopy::ALL.into_iter().filter_map(|copy| self.rocks.cf_handle(copy.name())) {
            let compacted = self.rocks.set_options_cf(&family, &[("disable_auto_compactions", "false")]);
            compacted.map_err(|error| StoreError::WriteFailed { why: error.to_string() })?;
        }
        Ok(())
    }

    /// Returns all column families that are written through the write-ahead log.
    pub(crate) fn logged_families(&self) -> Vec<Arc<BoundColumnFamily<'_>>> {
        let cells = self.generations().into_iter().filter_map(|generation| self.generation(generation));
        let records = RecordCopy::ALL.into_iter().filter_map(|copy| self.rocks.cf_handle(copy.name()));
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
    pub(crate) fn newest_generation(&self) -> u32 {
        self.generations.newest()
    }

    /// Retires a generation that has a damaged table, so that new cells go to a newer generation.
    pub(crate) fn leave_generation(&self, left: u32) -> Result<(), StoreError> {
        self.generations.leave(left, &self.rocks, &self.settings.logged(true))
    }

    /// Creates a marker file that makes the next start retire the newest generation.
    pub(crate) fn mark_damaged(&self) -> std::io::Result<()> {
        generations::mark_damaged(&self.dir)
    }

    /// Drops a retired generation that is no longer referenced.
    pub(crate) fn drop_generation(&self, left: u32) -> Result<(), StoreError> {
        self.generations.drop_left(left, &self.rocks)
    }

    /// Clears all block caches, so that subsequent reads go to disk.
    pub(crate) fn forget_blocks(&self) {
        self.settings.forget_blocks();
    }

    /// Clears the block cache for cells.
    pub(crate) fn forget_cells(&self) {
        self.settings.forget_cells();
    }

    /// Opens a second, read-only instance of the database. The primary instance cannot detect a damaged table index,
    /// because it keeps the indexes of open tables in memory.
    pub(crate) fn second_look(&self, scratch: &Path) -> Result<Rocks, StoreError> {
        let options = Settings::second_look(scratch);
        let families = Rocks::list_cf(&options, &self.dir).map_err(|error| read_failure(&error))?;
        let descriptors =
            families.into_iter().map(|name| ColumnFamilyDescriptor::new(name, Settings::second_look_family()));
        Rocks::open_cf_descriptors_read_only(&options, &self.dir, descriptors, false)
            .map_err(|error| read_failure(&error))
    }

    /// Returns the bulk family with the given number, if it exists.
    pub(crate) fn bulk(&self, family: u32) -> Option<Arc<BoundColumnFamily<'_>>> {
        self.rocks.cf_handle(&bulk_name(family))
    }

    pub(crate) fn bulk_numbers(&self) -> std::ops::Range<u32> {
        0..*self.bulk_families.lock()
    }

    /// Returns the bulk family for a new chunk's tables. Creates a family if all existing families are full.
    pub(crate) fn roomy_bulk(&self) -> Result<u32, StoreError> {
        let mut families = self.bulk_families.lock();
        let roomy = (0..*families).rev().find(|&number| {
            self.bulk(number)
                .is_some_and(|family| self.rocks.get_column_family_metadata_cf(&family).file_count < FAMILY_TABLES)
        });
        if let Some(number) = roomy {
            return Ok(number);
        }
        let number = *families;
        self.rocks
            .create_cf(bulk_name(number), &self.settings.bulk())
            .map_err(|error| StoreError::WriteFailed { why: error.to_string() })?;
        *families += 1;
        Ok(number)
    }

    /// Returns true if `name` is the column family of the newest generation.
    pub(crate) fn is_newest_generation(&self, name: &str) -> bool {
        generations::number(name) == Some(self.newest_generation())
    }

    /// Parses the number from the name of a bulk family.
    pub(crate) fn bulk_number(name: &str) -> Option<u32> {
        name.strip_prefix(BULK_PREFIX)?.parse().ok()
    }

    /// Reads the record with the given key, if it exists.
    pub(crate) fn record(&self, family: LoggedFamily, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.rocks.get_cf(&self.logged(family), key).or_else(|error| {
            // Fall back to the mirror, which has the same records.
            let other = RecordCopy::pair(family).and_then(|[_, other]| self.rocks.cf_handle(other.name()));
            other.map_or(Err(read_failure(&error)), |other| {
                self.rocks.get_cf(&other, key).map_err(|error| read_failure(&error))
            })
        })
    }

    /// Returns the size of all tables and write buffers. The write buffers approximate the size of the write-ahead log.
    pub(crate) fn used_bytes(&self) -> Result<u64, StoreError> {
        let logged = self.logged_families();
        let bulk = self.bulk_numbers().filter_map(|number| self.bulk(number));
        let mut used = 0;
        for family in logged.into_iter().chain(bulk) {
            for property in [LIVE_SST_FILES_SIZE, CUR_SIZE_ALL_MEM_TABLES] {
                let size = self.rocks.property_int_value_cf(&family, property).map_err(|error| read_failure(&error))?;
                used += size.unwrap_or(0);
            }
        }
        Ok(used)
    }
}

fn refused(dir: &Path, why: &dyn std::fmt::Display) -> StoreError {
    StoreError::Open { dir: dir.display().to_string(), why: why.to_string() }
}

pub(crate) fn read_failure(error: &rocksdb::Error) -> StoreError {
    StoreError::ReadFailed { why: error.to_string() }
}

pub(super) fn bulk_name(number: u32) -> String {
    format!("{BULK_PREFIX}{number}")
}

#[cfg(test)]
mod tests {
    use super::Database;
    use crate::store::settings::{Compression, MemoryShares};

    #[test]
    fn bulk_families_are_found_again() {
        let dir = tempfile::tempdir().unwrap();
        let shares = MemoryShares::of(64 << 20);
        let database = Database::open(&dir.path().join("db"), shares, Compression::None).unwrap();
        assert_eq!(database.roomy_bulk().unwrap(), 0);
        assert_eq!(database.roomy_bulk().unwrap(), 0);
        drop(database);
        let database = Database::open(&dir.path().join("db"), shares, Compression::None).unwrap();
        assert_eq!(database.bulk_numbers(), 0..1);
        assert!(database.bulk(0).is_some());
    }
}
