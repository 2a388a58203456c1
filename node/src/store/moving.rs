//! Moves the logged cells of sealed chunks out of generations that are being left.

use std::collections::BTreeSet;

use bytes::Bytes;
use cairn_codec::Frame;
use cairn_proto::ids::SegmentId;

use super::chunk_record::ChunkRecord;
use super::database::read_failure;
use super::error::StoreError;
use super::key::{Position, end_of_cells, first_cell, position_of};
use super::mending::Mending;
use super::{Store, settings};

/// Number of cell bytes moved in one batch.
const PIECE_BYTES: usize = 4 << 20;

impl Store {
    /// Retires a generation that has a damaged table, so that new cells go to a newer generation.
    pub fn leave_generation(&self, generation: u32) -> Result<(), StoreError> {
        self.context.database.leave_generation(generation)
    }

    /// Returns the generations of logged cells, oldest first. All except the newest are retired.
    pub fn generations(&self) -> Vec<u32> {
        self.context.database.generations()
    }

    /// Moves a sealed chunk's logged cells to the newest generation. Returns true if they were moved. Fails if a cell
    /// is unreadable, in which case the chunk must be repaired from other nodes.
    pub async fn move_logged(&self, segment: SegmentId) -> Result<bool, StoreError> {
        let Some(record) = self.record(segment)? else { return Ok(false) };
        if record.placement.generation == self.context.database.newest_generation() {
            return Ok(false);
        }
        let Some(mut mending) = self.begin_mending(segment, record.chunk_index, &record.tally)? else {
            return Ok(false);
        };
        let mut from = Some(first_cell(segment).to_vec());
        while let Some(key) = from {
            let (frames, next) = self.logged_piece(segment, &record, &mending, &key)?;
            self.write_mended(&mut mending, frames).await?;
            from = next;
        }
        self.end_moving(mending).await
    }

    async fn end_moving(&self, mending: Mending) -> Result<bool, StoreError> {
        match self.end_mending(mending.without_suspects()).await {
            Err(StoreError::NotFound { .. }) => Ok(false),
            ended => ended.map(|_| true),
        }
    }

    /// Reads one batch of logged cells starting at key `from`. Also returns the next key, if more cells follow.
    fn logged_piece(
        &self,
        segment: SegmentId,
        record: &ChunkRecord,
        mending: &Mending,
        from: &[u8],
    ) -> Result<(Vec<Frame>, Option<Vec<u8>>), StoreError> {
        let database = &self.context.database;
        let Some(family) = database.generation(record.placement.generation) else { return Ok((Vec::new(), None)) };
        let mut options = settings::scan();
        options.set_iterate_upper_bound(end_of_cells(segment));
        let mut rows = database.rocks().raw_iterator_cf_opt(&family, options);
        rows.seek(from);
        let (mut frames, mut bytes) = (Vec::new(), 0);
        while let Some((key, value)) = rows.item() {
            if bytes >= PIECE_BYTES {
                return Ok((frames, Some(key.to_vec())));
            }
            bytes += value.len();
            let position = position_of(key).ok_or(StoreError::NotFound { segment })?;
            if is_named(record, position) {
                frames.push(mending.inspector().parsed(position, Bytes::copy_from_slice(value))?);
            }
            rows.next();
        }
        rows.status().map_err(|error| read_failure(&error))?;
        Ok((frames, None))
    }

    /// Drops the retired generations that no chunk or open segment uses. Returns the number of retired generations that
    /// remain.
    pub async fn drop_left_generations(&self) -> Result<usize, StoreError> {
        let database = &self.context.database;
        let newest = database.newest_generation();
        let (used, left): (Vec<u32>, Vec<u32>) = database
            .generations()
            .into_iter()
            .filter(|generation| *generation != newest)
            .partition(|generation| self.segments.use_generation(*generation));
        let mut kept = used.len();
        // Read the records after checking the open segments, so that a segment sealed in between is not missed.
        let named = if left.is_empty() { BTreeSet::new() } else { self.named_generations()? };
        let _sealed = self.sealed_changes.lock().await;
        for generation in left {
            if named.contains(&generation) {
                kept += 1;
                continue;
            }
            // The moved cells must be durable before their old generation is dropped.
            database.rocks().flush_wal(true).map_err(|error| StoreError::WriteFailed { why: error.to_string() })?;
            database.drop_generation(generation)?;
            tracing::info!(generation, "dropped a generation of logged cells that had a damaged table");
        }
        Ok(kept)
    }

    fn named_generations(&self) -> Result<BTreeSet<u32>, StoreError> {
        let mut named = BTreeSet::new();
        self.each_record(|record| {
            named.insert(record.placement.generation);
        })?;
        Ok(named)
    }
}

/// Returns true if the record references the logged cell at `position`. Unless the record is marked as shadowed, a
/// logged cell in the bulk range is left over from an interrupted repair.
fn is_named(record: &ChunkRecord, position: Position) -> bool {
    record.placement.shadowed || record.placement.bulk.is_none_or(|bulk| position < bulk.first)
}
