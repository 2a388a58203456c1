//! Reads what is sealed, and says whether it is what its record says.

use std::collections::BTreeSet;

use bytes::Bytes;
use cairn_proto::ids::SegmentId;
use rocksdb::{DBRawIteratorWithThreadMode, ReadOptions};

use super::cells::Cells;
use super::chunk_record::ChunkRecord;
use super::database::{Database, Rocks};
use super::error::StoreError;
use super::key::{Position, end_of_cells, first_cell, position_of};
use super::placement::BulkPlace;
use super::tally::CellMark;
use super::{Store, Tally, settings};

/// What one step of a scan reads at most before it returns, or the look at a chunk before it pauses.
const SCAN_STEP_BYTES: u64 = 4 << 20;

/// What a sealed chunk is, as it lies on the disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// All of it is there as its record says; so many bytes were read.
    Sound(u64),
    /// It is not here any more.
    Gone,
    /// It was not looked at to its end, so nothing is known.
    BrokenOff,
    /// Some of it is not.
    Damaged {
        /// Its place in every row.
        chunk_index: u8,
        /// What is wrong.
        why: String,
        /// The generation of logged cells that has a table which cannot be read.
        generation: Option<u32>,
    },
}

/// Where a scan of a family of logged cells has come to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScanStep {
    /// So much was read, and the next step begins here.
    Next(Vec<u8>, u64),
    /// All was read.
    End(u64),
    /// A table cannot be read.
    Damaged(String),
}

/// One look at all cells of a chunk.
struct Walk<'a> {
    database: &'a Database,
    segment: SegmentId,
    cells: Cells,
    tally: Tally,
    /// Logged cells of rows that lie in tables too.
    shadows: BTreeSet<Position>,
    /// Read since the last pause.
    read_bytes: u64,
    pause: &'a dyn Fn(u64) -> bool,
}

impl Store {
    /// Reads every cell of a sealed chunk, and compares count, bytes and digest with the record's. Blocks on the disk,
    /// and tells now and then how much was read since the last time, to be held up there, and asks whether to go on.
    pub fn verify(&self, segment: SegmentId, pause: &dyn Fn(u64) -> bool) -> Result<Verdict, StoreError> {
        loop {
            let Some(record) = self.record(segment)? else { return Ok(Verdict::Gone) };
            let verdict = Walk::over(&self.context.database, segment, &record, pause);
            if !matches!(verdict, Verdict::Damaged { .. }) || self.record(segment)?.as_ref() == Some(&record) {
                return Ok(verdict);
            }
            // Deleted, moved or put right while it was read: what counts is how it is now.
        }
    }

    /// What a look at all that is sealed reads: each chunk, and what was logged once more. Blocks on the disk.
    pub fn bytes_to_verify(&self) -> Result<u64, StoreError> {
        let mut bytes = 0;
        self.each_record(|record| bytes += record.tally.length_bytes + record.placement.logged_stored_bytes())?;
        Ok(bytes)
    }

    /// Reads on in a generation of logged cells, also what lies between chunks: a compaction reads that too.
    pub fn scan_generation(&self, generation: u32, from: &[u8]) -> ScanStep {
        let database = &self.context.database;
        let Some(family) = database.generation(generation) else { return ScanStep::End(0) };
        let mut rows = database.rocks().raw_iterator_cf_opt(&family, settings::scan());
        rows.seek(from);
        let mut bytes = 0;
        while let Some((key, value)) = rows.item() {
            bytes += (key.len() + value.len()) as u64;
            if bytes >= SCAN_STEP_BYTES {
                return ScanStep::Next([key, &[0]].concat(), bytes);
            }
            rows.next();
        }
        match rows.status() {
            Ok(()) => ScanStep::End(bytes),
            Err(error) => ScanStep::Damaged(error.to_string()),
        }
    }

    /// Forgets all blocks that were read, so that what is read next comes from the disk.
    pub fn forget_blocks(&self) {
        self.context.database.forget_blocks();
    }
}

impl<'a> Walk<'a> {
    fn over(
        database: &'a std::sync::Arc<Database>,
        segment: SegmentId,
        record: &ChunkRecord,
        pause: &'a dyn Fn(u64) -> bool,
    ) -> Verdict {
        let cells = Cells::new(std::sync::Arc::clone(database), segment, record.chunk_index, record.placement);
        let (tally, shadows) = (Tally::EMPTY, BTreeSet::new());
        let mut walk = Walk { database, segment, cells, tally, shadows, read_bytes: 0, pause };
        let (why, generation) = match walk.all(record) {
            Ok(()) if walk.tally == record.tally => return Verdict::Sound(walk.tally.length_bytes),
            Ok(()) => (missing(&walk.tally, &record.tally), None),
            Err(CountFailure::BrokenOff) => return Verdict::BrokenOff,
            Err(CountFailure::Cell(why)) => (why, None),
            Err(CountFailure::LoggedTable(why)) => (why, Some(record.placement.generation)),
        };
        Verdict::Damaged { chunk_index: record.chunk_index, why, generation }
    }

    fn all(&mut self, record: &ChunkRecord) -> Result<(), CountFailure> {
        self.logged(record)?;
        if let Some(bulk) = record.placement.bulk {
            self.bulk(bulk)?;
        }
        // All was read, so it does not matter whether to go on.
        (self.pause)(self.read_bytes);
        Ok(())
    }

    fn logged(&mut self, record: &ChunkRecord) -> Result<(), CountFailure> {
        let Some(family) = self.database.generation(record.placement.generation) else { return Ok(()) };
        let first_bulk = record.placement.bulk.map(|bulk| bulk.first);
        let mut rows = self.database.rocks().raw_iterator_cf_opt(&family, self.bounds(first_cell(self.segment).into()));
        rows.seek_to_first();
        while let Some((key, value)) = rows.item() {
            let position = position_of(key).ok_or_else(no_position)?;
            let in_tables = first_bulk.is_some_and(|first| position >= first);
            // Without the record's word, cells before the tables' are what a repair that broke off has left.
            if !in_tables || record.placement.shadowed {
                self.count(position, value)?;
            }
            if in_tables && record.placement.shadowed {
                self.shadows.insert(position);
            }
            rows.next();
        }
        rows.status().map_err(|error| CountFailure::LoggedTable(error.to_string()))
    }

    /// What is shadowed does not count, and need not be readable: after a block that is not, it goes on behind the next
    /// row that is shadowed. Whatever else was skipped is missing in the count.
    fn bulk(&mut self, bulk: BulkPlace) -> Result<(), CountFailure> {
        let Some(family) = self.database.bulk(bulk.family) else { return Ok(()) };
        let from = bulk.first.key(self.segment).to_vec();
        let mut rows = self.database.rocks().raw_iterator_cf_opt(&family, self.bounds(from));
        rows.seek_to_first();
        let mut last = None;
        loop {
            self.table_rows(&mut rows, &mut last)?;
            let Err(error) = rows.status() else { return Ok(()) };
            let next = match last {
                None => self.shadows.first(),
                Some(last) => self.shadows.range((std::ops::Bound::Excluded(last), std::ops::Bound::Unbounded)).next(),
            };
            let Some(&next) = next else { return Err(CountFailure::Cell(error.to_string())) };
            last = Some(next);
            rows.seek([next.key(self.segment).as_slice(), &[0]].concat());
        }
    }

    fn table_rows(
        &mut self,
        rows: &mut DBRawIteratorWithThreadMode<'_, Rocks>,
        last: &mut Option<Position>,
    ) -> Result<(), CountFailure> {
        while let Some((key, value)) = rows.item() {
            let position = position_of(key).ok_or_else(no_position)?;
            if !self.shadows.contains(&position) {
                self.count(position, value)?;
            }
            *last = Some(position);
            rows.next();
        }
        Ok(())
    }

    fn count(&mut self, position: Position, value: &[u8]) -> Result<(), CountFailure> {
        let frame = self.cells.parsed(position, Bytes::copy_from_slice(value));
        let frame = frame.map_err(|error| CountFailure::Cell(error.to_string()))?;
        self.tally.add(&CellMark::of(&frame));
        self.read_bytes += value.len() as u64;
        if self.read_bytes >= SCAN_STEP_BYTES && !(self.pause)(std::mem::take(&mut self.read_bytes)) {
            return Err(CountFailure::BrokenOff);
        }
        Ok(())
    }

    fn bounds(&self, from: Vec<u8>) -> ReadOptions {
        let mut options = settings::scan();
        options.set_iterate_lower_bound(from);
        options.set_iterate_upper_bound(end_of_cells(self.segment));
        options
    }
}

/// Why not all cells of a chunk were counted.
enum CountFailure {
    /// One is another than was written, or lies in a table of the chunk's own that cannot be read.
    Cell(String),
    /// RocksDB cannot read a table of logged cells.
    LoggedTable(String),
    /// It was not to go on.
    BrokenOff,
}

fn no_position() -> CountFailure {
    CountFailure::Cell("a key that is none".to_owned())
}

fn missing(there: &Tally, expected: &Tally) -> String {
    let Tally { cells, length_bytes, .. } = there;
    format!("{cells} cells of {length_bytes} bytes are there, of {} of {}", expected.cells, expected.length_bytes)
}
