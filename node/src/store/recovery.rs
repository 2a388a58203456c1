use std::path::Path;

use bytes::Bytes;
use cairn_proto::ids::SegmentId;
use rocksdb::{Direction, IteratorMode, Range, WriteBatch};

use super::change::Change;
use super::chunk_record::ChunkRecord;
use super::database::{Database, read_failure};
use super::error::StoreError;
use super::families::LoggedFamily;
use super::key::{chunks, end_of_cells, first_cell, segment_of};
use super::reclaim::{UnreclaimedSpace, drop_tables};
use super::settings;

/// Maximum number of segments deleted in one write batch during recovery.
const BATCH_SEGMENTS: usize = 1_024;

const OWNER: &[u8] = b"owner";

/// The result of crash recovery.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct RecoveryResult {
    pub(crate) sealed_chunks: u64,
    /// The unsealed segments that were discarded, each with the approximate size of its logged cells.
    pub(crate) dropped: Vec<(SegmentId, u64)>,
    /// Deleted cells whose space the previous process did not reclaim.
    pub(crate) unreclaimed: Option<UnreclaimedSpace>,
}

/// Durably records `owner` in a new database, or fails if the database belongs to a different owner.
pub(crate) fn check_owner(database: &Database, owner: &str) -> Result<(), StoreError> {
    match database.record(LoggedFamily::System, OWNER)? {
        Some(theirs) if theirs == owner.as_bytes() => Ok(()),
        Some(theirs) => Err(foreign(&String::from_utf8_lossy(&theirs), owner)),
        None if has_chunks(database)? => Err(foreign("an unknown node", owner)),
        None => {
            let mut batch = WriteBatch::new();
            let (key, value) = (OWNER.to_vec(), Bytes::copy_from_slice(owner.as_bytes()));
            Change::Put { family: LoggedFamily::System, key, value }.add_to(&mut batch, database);
            write(database, batch)
        }
    }
}

/// Discards all unsealed data. Writers detect the loss from the node's new boot id.
pub(crate) fn recover(database: &Database) -> Result<RecoveryResult, StoreError> {
    let dropped = drop_open_segments(database)?;
    drop_unsealed_tables(database)?;
    let (mut sealed_chunks, mut live_bytes) = (0, 0);
    for_each_entry(database, &chunks::record_prefix(), |_, record| {
        sealed_chunks += 1;
        // An undecodable record is reported when the chunk is read; here it only affects the size estimate.
        live_bytes += ChunkRecord::decode(record).map_or(0, |record| record.placement.logged_stored_bytes());
        Ok(())
    })?;
    let unreclaimed = unreclaimed(database, live_bytes)?;
    Ok(RecoveryResult { sealed_chunks, dropped, unreclaimed })
}

/// Estimates the deleted data that still occupies space. Tombstones in a table indicate that it has not been compacted,
/// and everything in the tables beyond `live_bytes` counts as deleted.
fn unreclaimed(database: &Database, live_bytes: u64) -> Result<Option<UnreclaimedSpace>, StoreError> {
    let (mut table_bytes, mut span) = (0_u64, None);
    for file in database.rocks().live_files().map_err(|error| read_failure(&error))? {
        if !database.is_newest_generation(&file.column_family_name) {
            continue;
        }
        table_bytes += file.size as u64;
        let ends = [&file.start_key, &file.end_key].map(|key| key.as_deref().and_then(segment_of));
        if file.num_deletions > 0
            && let [Some(first), Some(last)] = ends
        {
            let (lowest, highest) = span.unwrap_or((first, last));
            span = Some((first.min(lowest), last.max(highest)));
        }
    }
    Ok(span.map(|span| UnreclaimedSpace { bytes: table_bytes.saturating_sub(live_bytes), span }))
}

/// Converts a failure to read records into an `Open` error, whose message tells the operator how to recover.
pub(crate) fn to_open_error(dir: &Path, error: StoreError) -> StoreError {
    match error {
        StoreError::ReadFailed { why } | StoreError::DamagedRecord { why } => {
            StoreError::Open { dir: dir.display().to_string(), why }
        }
        other => other,
    }
}

fn foreign(theirs: &str, ours: &str) -> StoreError {
    StoreError::ForeignDatabase { theirs: theirs.to_owned(), ours: ours.to_owned() }
}

fn has_chunks(database: &Database) -> Result<bool, StoreError> {
    let mut any = false;
    for_each_key(database, &chunks::record_prefix(), |_| {
        any = true;
        Ok(())
    })?;
    Ok(any)
}

fn drop_open_segments(database: &Database) -> Result<Vec<(SegmentId, u64)>, StoreError> {
    let mut open = Vec::new();
    for_each_key(database, &chunks::open_prefix(), |segment| {
        open.push(segment);
        Ok(())
    })?;
    let mut dropped = Vec::with_capacity(open.len());
    for group in open.chunks(BATCH_SEGMENTS) {
        let mut batch = WriteBatch::new();
        for &segment in group {
            dropped.push((segment, table_bytes(database, segment)));
            for generation in database.generations() {
                let family = LoggedFamily::Cells(generation);
                let (from, to) = (first_cell(segment).to_vec(), end_of_cells(segment));
                Change::DeleteRange { family, from, to }.add_to(&mut batch, database);
            }
            let note = Change::Delete { family: LoggedFamily::Chunks, key: chunks::open(segment) };
            note.add_to(&mut batch, database);
        }
        write(database, batch)?;
    }
    Ok(dropped)
}

fn table_bytes(database: &Database, segment: SegmentId) -> u64 {
    let (from, to) = (first_cell(segment), end_of_cells(segment));
    let cells = database.generations().into_iter().filter_map(|generation| database.generation(generation));
    let sizes = cells.flat_map(|cells| database.rocks().get_approximate_sizes_cf(&cells, &[Range::new(&from, &to)]));
    sizes.sum()
}

/// Deletes the bulk tables that have no chunk record. The open-segment markers are not sufficient here: a table can be
/// durable while its marker is lost with the end of the log.
fn drop_unsealed_tables(database: &Database) -> Result<(), StoreError> {
    for file in database.rocks().live_files().map_err(|error| read_failure(&error))? {
        let Some(family) = Database::bulk_number(&file.column_family_name) else { continue };
        let Some(segment) = file.start_key.as_deref().and_then(segment_of) else { continue };
        if database.record(LoggedFamily::Chunks, &chunks::record(segment))?.is_none() {
            tracing::info!(%segment, table = file.name, "deleted a table of an unsealed segment");
            drop_tables(database, family, segment)?;
        }
    }
    Ok(())
}

fn for_each_key(
    database: &Database,
    prefix: &[u8],
    mut visit: impl FnMut(SegmentId) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    for_each_entry(database, prefix, |segment, _| visit(segment))
}

fn for_each_entry(
    database: &Database,
    prefix: &[u8],
    mut visit: impl FnMut(SegmentId, &[u8]) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let family = database.logged(LoggedFamily::Chunks);
    for entry in database.rocks().iterator_cf(&family, IteratorMode::From(prefix, Direction::Forward)) {
        let (key, value) = entry.map_err(|error| read_failure(&error))?;
        if !key.starts_with(prefix) {
            break;
        }
        let why = || StoreError::DamagedRecord { why: format!("invalid chunk key of length {}", key.len()) };
        visit(chunks::segment(&key).ok_or_else(why)?, &value)?;
    }
    Ok(())
}

fn write(database: &Database, batch: WriteBatch) -> Result<(), StoreError> {
    database
        .rocks()
        .write_opt(batch, &settings::durable())
        .map_err(|error| StoreError::WriteFailed { why: error.to_string() })
}
