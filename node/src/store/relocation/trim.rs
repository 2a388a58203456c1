//! Trimming of sealed chunks. The record first stores the trim, after which other rows no longer count as part of the
//! chunk. A table can only be dropped whole, so its kept cells then move to the log.

use std::sync::Arc;

use bytes::Bytes;
use cairn_codec::Layout;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::Trim;
use fail::fail_point;

use super::ObsoleteRows;
use crate::store::cells::Cells;
use crate::store::database::change::Change;
use crate::store::database::writer::{Durability, WriteThread};
use crate::store::error::StoreError;
use crate::store::format::chunk_record::{ChunkRecord, KeptCells};
use crate::store::format::families::LoggedFamily;
use crate::store::format::key::{Position, RowSpan};
use crate::store::format::placement::Lookup;
use crate::store::{Store, Tally, Target, mismatch};

/// Limits of one batch, during which no other chunk of the store can be deleted.
const BATCH_BYTES: u64 = 4 << 20;
const BATCH_ROWS: u64 = 4_096;

/// The progress of freeing a chunk's trimmed cells.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct TrimProgress {
    pub(crate) next_row: u64,
    /// The bytes that the latest batch has read.
    pub(crate) read_bytes: u64,
    /// The bytes of all logged cells that were deleted.
    deleted_bytes: u64,
}

impl Store {
    /// Returns the kept part of a chunk, or `None` if the chunk is whole or absent.
    pub(crate) fn kept_cells(&self, segment: SegmentId) -> Result<Option<KeptCells>, StoreError> {
        Ok(self.record(segment)?.and_then(|record| record.kept))
    }

    /// Durably narrows a chunk to `kept`, and returns the trim that it has afterwards. That is an existing trim if it
    /// keeps even fewer rows. An absent chunk stays absent.
    pub(crate) async fn record_trim(
        &self,
        segment: SegmentId,
        whole: &Tally,
        kept: KeptCells,
    ) -> Result<Trim, StoreError> {
        let _changing = self.record_lock.lock().await;
        let Some(record) = self.record(segment)? else { return Ok(kept.trim) };
        match &record.kept {
            _ if record.tally != *whole => Err(StoreError::Stale { segment }),
            Some(own) if kept.trim.rows.includes(&own.trim.rows) => Ok(own.trim.clone()),
            Some(own) if !own.trim.rows.includes(&kept.trim.rows) => Err(StoreError::Stale { segment }),
            _ => {
                let trim = kept.trim.clone();
                let change = Change::chunk_record(segment, &ChunkRecord { kept: Some(kept), ..record });
                self.write(vec![change], Durability::Synced).await?;
                Ok(trim)
            }
        }
    }

    /// Frees the next batch of trimmed cells in a segment of `rows` rows. It can be repeated from the first row.
    pub(crate) async fn free_trimmed(
        &self,
        segment: SegmentId,
        layout: Layout,
        rows: u64,
        mut progress: TrimProgress,
    ) -> Result<TrimProgress, StoreError> {
        let _changing = self.record_lock.lock().await;
        let database = &self.context.database;
        let mut record = self.record(segment)?.ok_or(StoreError::NotFound { segment })?;
        if record.placement.generation != database.current_generation() {
            return Err(StoreError::Broken { segment, why: "its logged cells must be moved first".to_owned() });
        }
        let mut changes = self.plan_trim_batch(segment, &mut record, layout, rows, &mut progress)?;
        self.space.admit_trim(changes.iter().map(|change| change.size_bytes() as u64).sum())?;
        changes.push(Change::chunk_record(segment, &record));
        let mut moved = RowSpan::ALL;
        if progress.next_row < rows {
            moved.last = Position::of_row(&layout, progress.next_row - 1);
        }
        let obsolete = record.placement.bulk.map(|bulk| ObsoleteRows { segment, bulk, rows: moved });
        let tables = self.switch_records(changes, Vec::from_iter(obsolete), Durability::Synced).await?;
        fail_point!("cells-trimmed");
        self.drop_obsolete(tables).await?;
        if progress.next_row < rows {
            return Ok(progress);
        }
        // The record names its tables until now, so that a failure cannot leak them, and a pack outlasts the flush.
        if record.placement.bulk.take().is_some() {
            self.damaged_tables.lock().remove(&segment);
            self.write(vec![Change::chunk_record(segment, &record)], Durability::Synced).await?;
        }
        self.reclaimer.dropped(segment, progress.deleted_bytes);
        Ok(progress)
    }

    /// Returns the changes that log the kept cells of the next rows and delete the others, and updates `record`.
    fn plan_trim_batch(
        &self,
        segment: SegmentId,
        record: &mut ChunkRecord,
        layout: Layout,
        rows: u64,
        progress: &mut TrimProgress,
    ) -> Result<Vec<Change>, StoreError> {
        let (before, after) = (record.placement, &mut record.placement);
        // A chunk that was rebuilt since the previous batch has tables before the next row.
        let is_next = before.bulk.is_none_or(|bulk| bulk.first >= Position::of_row(&layout, progress.next_row));
        let kept = record.kept.as_ref().filter(|_| is_next).ok_or(StoreError::Stale { segment })?;
        let cells = Cells::new(Arc::clone(&self.context.database), segment, record.chunk_index, before);
        let (family, end) = (LoggedFamily::Cells(before.generation), rows.min(progress.next_row + BATCH_ROWS));
        let mut changes = Vec::new();
        progress.read_bytes = 0;
        while progress.next_row < end && progress.read_bytes < BATCH_BYTES {
            let position = Position::of_row(&layout, progress.next_row);
            let key = position.key(segment).to_vec();
            if !kept.contains(position) {
                // An unreadable cell is deleted too.
                if !matches!(cells.logged(position), Ok(None)) {
                    let bytes = layout.cell_size_bytes() as u64;
                    after.logged_cells = after.logged_cells.saturating_sub(1);
                    after.logged_bytes = after.logged_bytes.saturating_sub(bytes);
                    progress.deleted_bytes += bytes;
                    progress.read_bytes += bytes;
                    changes.push(Change::Delete { family, key });
                }
            } else if before.lookup(position) != Lookup::Logged {
                let frame = cells.read(position)?.ok_or_else(|| cells.corrupt(position, &"the cell is missing"))?;
                after.logged_cells += 1;
                after.logged_bytes += frame.payload_len() as u64;
                progress.read_bytes += frame.payload_len() as u64;
                changes.push(Change::Put { family, key, value: frame.into_bytes() });
            }
            progress.next_row += 1;
        }
        if let Some(bulk) = &mut after.bulk {
            bulk.first = bulk.first.max(Position::of_row(&layout, progress.next_row));
        }
        Ok(changes)
    }

    /// Seals a rebuilt chunk that has exactly the cells of `kept`. Its record has the totals of the `whole` chunk.
    pub(crate) async fn seal_trimmed(
        &self,
        target: &Target,
        whole: Tally,
        kept: KeptCells,
        commit: Bytes,
    ) -> Result<Tally, StoreError> {
        // A chunk may have no cell in the kept rows, and is then not open yet.
        let segment = self.open_segment(target, || Ok(()))?;
        let mut progress = segment.progress().await;
        segment.require_writing(&progress)?;
        if progress.tally() != kept.tally {
            return Err(mismatch(&progress.tally(), &kept.tally));
        }
        progress.begin_write();
        self.write_sealed(WriteThread::Writer, &segment, &mut progress, Vec::new(), commit, Some((whole, kept))).await
    }
}
