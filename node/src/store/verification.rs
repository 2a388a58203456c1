//! Integrity checks for scrubbing: verification of chunks against their records, and checks of tables and record
//! families.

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

/// Number of bytes read in one scan step, and between two pauses while verifying a chunk.
const SCAN_STEP_BYTES: u64 = 4 << 20;

/// The result of verifying a sealed chunk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The chunk matches its record. Holds the number of payload bytes read.
    Sound(u64),
    /// The chunk no longer exists.
    Gone,
    /// The verification was interrupted, so the chunk's state is unknown.
    BrokenOff,
    /// The chunk has missing or corrupt cells.
    Damaged {
        /// The chunk's index within the segment.
        chunk_index: u8,
        /// A description of the damage.
        why: String,
        /// The generation of logged cells that has an unreadable table, if that is the cause.
        generation: Option<u32>,
    },
}

/// The result of one step of a scan over a generation of logged cells.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScanStep {
    /// More cells follow. Holds the next key and the number of bytes read.
    Next(Vec<u8>, u64),
    /// The scan is complete. Holds the number of bytes read in the last step.
    End(u64),
    /// A table is unreadable. Holds the error message.
    Damaged(String),
}

/// The state of a scan that verifies all cells of one chunk.
struct Walk<'a> {
    database: &'a Database,
    segment: SegmentId,
    cells: Cells,
    tally: Tally,
    /// The bulk rows that are shadowed by logged cells.
    shadows: BTreeSet<Position>,
    /// Bytes read since the last pause.
    read_bytes: u64,
    pause: &'a dyn Fn(u64) -> bool,
}

impl Store {
    /// Reads every cell of a sealed chunk and compares the count, size and digest with its record. Blocks on disk I/O.
    ///
    /// `pause` is called periodically with the bytes read since the previous call. It may block to throttle the scan,
    /// and returns false to interrupt it.
    pub fn verify(&self, segment: SegmentId, pause: &dyn Fn(u64) -> bool) -> Result<Verdict, StoreError> {
        loop {
            let Some(record) = self.record(segment)? else { return Ok(Verdict::Gone) };
            let verdict = Walk::over(&self.context.database, segment, &record, pause);
            if !matches!(verdict, Verdict::Damaged { .. }) || self.record(segment)?.as_ref() == Some(&record) {
                return Ok(verdict);
            }
            // The chunk was deleted, moved or repaired during the scan, so verify its new state.
        }
    }

    /// Returns the number of bytes that a scrub pass reads. Logged cells count twice, because they are also scanned by
    /// generation. Blocks on disk I/O.
    pub fn bytes_to_verify(&self) -> Result<u64, StoreError> {
        let mut bytes = 0;
        self.each_record(|record| bytes += record.tally.length_bytes + record.placement.logged_stored_bytes())?;
        Ok(bytes)
    }

    /// Scans one step of a generation, starting at key `from`. This includes cells that belong to no chunk, because a
    /// compaction would read them too.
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

    /// Clears all block caches, so that subsequent reads go to disk.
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
        // The scan is complete, so a request to stop can be ignored.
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
            // Unless the record is marked as shadowed, logged cells in the bulk range are left over from an interrupted
            // repair.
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

    /// Counts the chunk's bulk cells. Shadowed rows are not counted and need not be readable, so after an unreadable
    /// block the scan resumes after the next shadowed row. Any other skipped row causes a tally mismatch.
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

/// The reason a chunk's cells could not all be counted.
enum CountFailure {
    /// A cell is corrupt or is in an unreadable bulk table.
    Cell(String),
    /// RocksDB cannot read a table of logged cells.
    LoggedTable(String),
    /// The `pause` callback interrupted the scan.
    BrokenOff,
}

fn no_position() -> CountFailure {
    CountFailure::Cell("a cell has an invalid key".to_owned())
}

fn missing(there: &Tally, expected: &Tally) -> String {
    let Tally { cells, length_bytes, .. } = there;
    format!("the stored cells (count: {cells}, bytes: {length_bytes}) do not match the chunk record (count: {}, \
     bytes: {}) or its digest", expected.cells, expected.length_bytes)
}
