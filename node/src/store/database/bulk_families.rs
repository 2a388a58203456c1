use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_proto::ids::SegmentId;
use parking_lot::Mutex;
use rocksdb::Options;
use rocksdb::properties::{LIVE_SST_FILES_SIZE, PropName, num_files_at_level};

use super::new_family;
use super::settings::{self, Rocks};
use crate::store::error::StoreError;
use crate::store::format::key::{CellKey, first_cell};

/// A family stops accepting new chunks at `TABLES_PER_EXISTING_FAMILY` tables for each existing family, within these
/// limits. This balances two costs: an ingestion visits every table of its family, and the creation of a family writes
/// the options of every family.
const MIN_TABLES_PER_FAMILY: u64 = 256;
const MAX_TABLES_PER_FAMILY: u64 = 2_000;
const TABLES_PER_EXISTING_FAMILY: u64 = 8;
/// RocksDB's default number of levels.
const LEVELS: usize = 7;

const PREFIX: &str = "files-";

/// The column families for ingested tables, which are named `files-0`, `files-1` and so on. Their sizes are cached,
/// because RocksDB visits every table to compute them.
pub(crate) struct BulkFamilies {
    sizes: Mutex<Vec<FamilySize>>,
    /// The sums of `sizes`. Writers read them without the lock, which is held during calls to RocksDB.
    tables: AtomicU64,
    bytes: AtomicU64,
}

#[derive(Clone, Copy, Default)]
struct FamilySize {
    tables: u64,
    bytes: u64,
}

impl BulkFamilies {
    /// Reads the sizes of the `count` families of an open database.
    pub(crate) fn measure(rocks: &Rocks, count: u32) -> Self {
        let sizes = Mutex::new(vec![FamilySize::default(); count as usize]);
        let families = Self { sizes, tables: AtomicU64::new(0), bytes: AtomicU64::new(0) };
        for number in 0..count {
            families.recount(rocks, number);
        }
        families
    }

    pub(crate) fn numbers(&self) -> Range<u32> {
        0..count(&self.sizes.lock())
    }

    pub(crate) fn tables(&self) -> u64 {
        self.tables.load(Ordering::Relaxed)
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Reads the size of one family again.
    pub(crate) fn recount(&self, rocks: &Rocks, number: u32) {
        // Read under the lock, so that an older size cannot replace a newer size.
        let mut sizes = self.sizes.lock();
        let Some((size, family)) = sizes.get_mut(number as usize).zip(rocks.cf_handle(&name(number))) else { return };
        // RocksDB computes these properties from memory, and fails only for an unknown name.
        let property = |name: &PropName| rocks.property_int_value_cf(&family, name).ok().flatten().unwrap_or(0);
        let tables = (0..LEVELS).map(|level| property(&num_files_at_level(level))).sum();
        *size = FamilySize { tables, bytes: property(LIVE_SST_FILES_SIZE) };
        self.tables.store(sizes.iter().map(|size| size.tables).sum(), Ordering::Relaxed);
        self.bytes.store(sizes.iter().map(|size| size.bytes).sum(), Ordering::Relaxed);
    }

    /// Returns the family for the tables of `segment`. Creates a family if no existing family can accept them.
    pub(crate) fn for_new_chunk(
        &self,
        rocks: &Rocks,
        segment: SegmentId,
        options: impl Fn() -> Options,
    ) -> Result<u32, StoreError> {
        let tables: Vec<u64> = self.sizes.lock().iter().map(|size| size.tables).collect();
        let next = count(&tables);
        let limit = (u64::from(next) * TABLES_PER_EXISTING_FAMILY).clamp(MIN_TABLES_PER_FAMILY, MAX_TABLES_PER_FAMILY);
        let first = first_cell(segment);
        let accepts = |&number: &u32| tables[number as usize] < limit && is_next_table_readable(rocks, number, &first);
        if let Some(number) = (0..next).rev().find(accepts) {
            return Ok(number);
        }
        let mut sizes = self.sizes.lock();
        // Another writer may have created the family meanwhile.
        let mut number = count(&sizes).saturating_sub(1).max(next);
        while rocks.cf_handle(&name(number)).is_none() {
            number = count(&sizes);
            new_family::create(rocks, &name(number), &options())?;
            sizes.push(FamilySize::default());
        }
        Ok(number)
    }
}

/// Returns false if the table that follows the key `first` in a family is unreadable. An ingestion reads the first
/// block of that table and fails with its error.
pub(super) fn is_next_table_readable(rocks: &Rocks, number: u32, first: &CellKey) -> bool {
    let Some(family) = rocks.cf_handle(&name(number)) else { return false };
    let mut rows = rocks.raw_iterator_cf_opt(&family, settings::scan());
    rows.seek(first);
    let Err(error) = rows.status() else { return true };
    tracing::warn!(family = name(number), %error, "cannot read a table, so its family cannot accept the one before it");
    false
}

fn count<T>(families: &[T]) -> u32 {
    u32::try_from(families.len()).expect("family numbers fit in a u32")
}

/// Returns the column family name of a bulk family.
pub(crate) fn name(number: u32) -> String {
    format!("{PREFIX}{number}")
}

/// Parses the number from the name of a bulk family. Returns `None` for other families.
pub(crate) fn number(name: &str) -> Option<u32> {
    name.strip_prefix(PREFIX)?.parse().ok()
}
