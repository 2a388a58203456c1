//! Looks whether every table can still be opened: what an open table has in memory is not read again.

use std::collections::{BTreeMap, HashMap};

use cairn_proto::ids::SegmentId;
use rocksdb::{ErrorKind, LiveFile};

use super::Store;
use super::database::{Database, Rocks, read_failure};
use super::error::StoreError;
use super::generations;
use super::key::{Position, position_of, segment_of};
use super::reclaim::flush;
use super::record_copies::RecordCopy;
use super::settings;

/// Maximum number of segments whose damaged tables are tracked for repair. The next pass finds any others.
const SUSPECTS_LIMIT: usize = 65_536;

/// Number of attempts to open the read-only instance.
const SECOND_LOOK_ATTEMPTS: usize = 5;

/// The bulk tables that cannot be opened, by segment.
pub(crate) type Suspects = HashMap<SegmentId, Vec<SuspectTable>>;

/// A bulk table that cannot be opened, identified by its first and last row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SuspectTable {
    pub(crate) first: Position,
    pub(crate) last: Position,
}

/// The result of a table check: the tables that cannot be opened, with their error messages.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TableReport {
    /// The number of tables checked.
    pub tables: usize,
    /// The segments that have a damaged bulk table.
    pub segments: BTreeMap<SegmentId, String>,
    /// The generations of logged cells that have a damaged table.
    pub generations: BTreeMap<u32, String>,
    /// The record families that have a damaged table.
    pub records: BTreeMap<RecordCopy, String>,
}

impl Store {
    /// Checks that every table can still be opened. A second database instance is used, because an open table never
    /// rereads its index from disk. Blocks on disk I/O.
    pub fn check_tables(&self) -> Result<TableReport, StoreError> {
        let look = self.second_look()?;
        let files = look.live_files().map_err(|error| read_failure(&error))?;
        let mut report = TableReport { tables: files.len(), ..TableReport::default() };
        for file in &files {
            if let Some(why) = failure(&look, file) {
                self.note_damaged(file, why, &mut report);
            }
        }
        Ok(report)
    }

    /// Opens the read-only instance. Retries on failure, because log files and generations can be deleted concurrently.
    fn second_look(&self) -> Result<Rocks, StoreError> {
        let (database, scratch) = (&self.context.database, self.context.staging.dir());
        // Flush first, because the new instance loads the write-ahead log into memory.
        let look = || flush(database, &self.context.fatal).and_then(|()| database.second_look(scratch));
        let mut looked = look();
        for _ in 1..SECOND_LOOK_ATTEMPTS {
            if looked.is_ok() {
                break;
            }
            looked = look();
        }
        looked
    }

    fn note_damaged(&self, file: &LiveFile, why: String, report: &mut TableReport) {
        let family = &file.column_family_name;
        tracing::error!(table = file.name, family, why, "cannot open a table");
        if let Some(generation) = generations::number(family) {
            report.generations.insert(generation, why);
        } else if Database::bulk_number(family).is_some() {
            let keys = file.start_key.as_deref().zip(file.end_key.as_deref());
            let Some((start, end)) = keys else { return };
            let rows = position_of(start).zip(position_of(end));
            let Some((segment, (first, last))) = segment_of(start).zip(rows) else { return };
            report.segments.insert(segment, why);
            let mut suspects = self.suspects.lock();
            if suspects.len() < SUSPECTS_LIMIT {
                let tables = suspects.entry(segment).or_default();
                tables.retain(|table| table.first != first);
                tables.push(SuspectTable { first, last });
            }
        } else if let Some(copy) = RecordCopy::named(family) {
            report.records.insert(copy, why);
        }
    }
}

/// Returns the error message if a table cannot be opened. Ignores a table that was compacted or deleted meanwhile.
fn failure(look: &Rocks, file: &LiveFile) -> Option<String> {
    let (family, start) = (look.cf_handle(&file.column_family_name)?, file.start_key.as_ref()?);
    let mut options = settings::scan();
    options.set_iterate_lower_bound(start.clone());
    let mut rows = look.raw_iterator_cf_opt(&family, options);
    rows.seek(start);
    let error = rows.status().err()?;
    let is_gone = error.kind() == ErrorKind::IOError && error.to_string().contains("No such file");
    (!is_gone).then(|| error.to_string())
}
