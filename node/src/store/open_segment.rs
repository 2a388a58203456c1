use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use cairn_codec::Frame;
use cairn_proto::ids::{SegmentId, TransactionId};
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::JoinHandle;

use super::cells::Cells;
use super::change::Change;
use super::chunk_record::ChunkRecord;
use super::database::Database;
use super::error::StoreError;
use super::families::LoggedFamily;
use super::ingestions::Ingestions;
use super::key::{Position, chunks};
use super::placement::{BulkLocation, Placement};
use super::reservation::Reservation;
use super::staging::{StagingArea, StagingFile};
use super::{CellMark, Tally};
use crate::fatal::FatalSignal;

/// Maximum number of changes that a seal adds to the batch of cells.
const SEAL_CHANGES: usize = 3;

/// The resources shared by all open segments of a store.
pub(crate) struct StoreContext {
    pub(crate) database: Arc<Database>,
    pub(crate) staging: StagingArea,
    pub(crate) ingestions: Arc<Ingestions>,
    /// The chunk size, in payload bytes, from which rows are written directly to tables.
    pub(crate) bulk_from_bytes: u64,
    pub(crate) fatal: FatalSignal,
}

/// A segment that is open for writing. Unsealed segments do not survive a restart.
pub(crate) struct OpenSegment {
    pub(crate) id: SegmentId,
    pub(crate) transaction: TransactionId,
    pub(crate) chunk_index: u8,
    /// The generation that receives the segment's logged cells.
    pub(crate) generation: u32,
    reservation: Reservation,
    progress: Mutex<SegmentProgress>,
}

/// The mutable write state of an open segment. Its size is independent of the amount of data written.
pub(crate) struct SegmentProgress {
    phase: Phase,
    tally: Tally,
    placement: Placement,
    highest: Option<(Position, CellMark)>,
    staging: Option<StagingFile>,
    /// The ingestion of the previous table. At most one ingestion per segment is in flight.
    closing: Option<JoinHandle<Result<(), StoreError>>>,
    marker_written: bool,
    /// The highest attempt that the writer has used.
    attempt: u32,
}

enum Phase {
    Writing,
    Sealed(ChunkRecord),
    Dropped,
    /// A write did not complete, so the tally may not match the stored cells.
    Broken(String),
}

impl OpenSegment {
    pub(crate) fn new(
        id: SegmentId,
        transaction: TransactionId,
        chunk_index: u8,
        generation: u32,
        reservation: Reservation,
    ) -> Self {
        let progress = SegmentProgress {
            phase: Phase::Writing,
            tally: Tally::EMPTY,
            placement: Placement { generation, ..Placement::default() },
            highest: None,
            staging: None,
            closing: None,
            marker_written: false,
            attempt: 0,
        };
        Self { id, transaction, chunk_index, generation, reservation, progress: Mutex::new(progress) }
    }

    pub(crate) async fn progress(&self) -> MutexGuard<'_, SegmentProgress> {
        self.progress.lock().await
    }

    /// Appends validated frames to the chunk. Bulk rows are written to the staging table; all other rows are returned
    /// as changes. The caller must write the changes and call `finish_write` before it releases `progress`.
    pub(crate) async fn append(
        &self,
        progress: &mut SegmentProgress,
        frames: Vec<Frame>,
        context: &Arc<StoreContext>,
    ) -> Result<Vec<Change>, StoreError> {
        progress.phase = Phase::Broken("an earlier write was interrupted".to_owned());
        let mut changes = Vec::with_capacity(frames.len() + SEAL_CHANGES);
        let mut in_changes = HashMap::new();
        for frame in frames {
            let position = Position { stripe: frame.id().stripe, row: frame.id().row };
            let mark = CellMark::of(&frame);
            self.reservation.record_write(frame.bytes().len() as u64);
            let rises = progress.highest.is_none_or(|(highest, _)| position > highest);
            if !rises && let Some(old) = self.old_mark(progress, position, &in_changes, context).await? {
                progress.tally.remove(&old);
            }
            if !(rises && self.stage(progress, position, &frame, context).await?) {
                progress.placement.count_logged(position, frame.payload_len() as u64);
                in_changes.insert(position, mark);
                let key = position.key(self.id).to_vec();
                let family = LoggedFamily::Cells(self.generation);
                changes.push(Change::Put { family, key, value: frame.into_bytes() });
            }
            progress.tally.add(&mark);
            if rises {
                progress.highest = Some((position, mark));
            } else if let Some((highest, last)) = &mut progress.highest
                && *highest == position
            {
                *last = mark;
            }
        }
        Ok(changes)
    }

    /// Returns the mark of the existing cell at `position`, which a rewritten row replaces.
    async fn old_mark(
        &self,
        progress: &mut SegmentProgress,
        position: Position,
        in_changes: &HashMap<Position, CellMark>,
        context: &Arc<StoreContext>,
    ) -> Result<Option<CellMark>, StoreError> {
        if let Some(mark) = in_changes.get(&position) {
            return Ok(Some(*mark));
        }
        if let Some((highest, mark)) = progress.highest
            && highest == position
        {
            return Ok(Some(mark));
        }
        progress.close_tables(context).await?;
        let cells = self.cells(progress, context);
        let read = tokio::task::spawn_blocking(move || cells.read(position)).await;
        Ok(read.map_err(|error| task_failure(&error))??.map(|frame| CellMark::of(&frame)))
    }

    /// Appends a row to the staging table. Returns false if the chunk is still too small or no staging table is
    /// available.
    async fn stage(
        &self,
        progress: &mut SegmentProgress,
        position: Position,
        frame: &Frame,
        context: &Arc<StoreContext>,
    ) -> Result<bool, StoreError> {
        if !progress.placement.wants_bulk(progress.tally.length_bytes, context.bulk_from_bytes) {
            return Ok(false);
        }
        if progress.staging.as_ref().is_some_and(|table| table.stripe() != position.stripe) {
            progress.close_table(context).await?;
        }
        if progress.staging.is_none() {
            let family = match progress.placement.bulk {
                Some(bulk) => bulk.family,
                None => context.database.bulk_family_for_new_chunk()?,
            };
            progress.staging = context.staging.begin(family, position.stripe)?;
            if progress.staging.is_some() {
                progress.placement.bulk.get_or_insert(BulkLocation { family, first: position });
            }
        }
        match &mut progress.staging {
            Some(table) => table.put(self.id, position, frame.bytes(), &context.fatal).map(|()| true),
            None => Ok(false),
        }
    }

    /// Returns a reader for the cells written so far. Rows in a staging table are visible only after the table is
    /// closed.
    pub(crate) fn cells(&self, progress: &SegmentProgress, context: &StoreContext) -> Cells {
        Cells::new(Arc::clone(&context.database), self.id, self.chunk_index, progress.placement)
    }

    /// Builds the chunk record for sealing the segment in its current state.
    pub(crate) fn record(&self, progress: &SegmentProgress, commit: Bytes) -> ChunkRecord {
        ChunkRecord {
            transaction: self.transaction,
            chunk_index: self.chunk_index,
            tally: progress.tally,
            placement: progress.placement,
            commit,
        }
    }

    /// Returns the change that marks the segment as open, unless the marker was already written. Recovery uses the
    /// marker to find unsealed cells, so it must be logged no later than the cells.
    pub(crate) fn open_marker(&self, progress: &SegmentProgress) -> Option<Change> {
        let family = LoggedFamily::Chunks;
        (!progress.marker_written).then(|| Change::Put { family, key: chunks::open(self.id), value: Bytes::new() })
    }

    /// Returns the changes that write the chunk record and remove the open-segment marker.
    pub(crate) fn seal_changes(&self, progress: &SegmentProgress, record: &ChunkRecord) -> Vec<Change> {
        let family = LoggedFamily::Chunks;
        let of_session = chunks::of_session(self.transaction.session, self.id);
        let mut changes = vec![
            Change::Put { family, key: chunks::record(self.id), value: record.encode() },
            Change::Put { family, key: of_session, value: Bytes::new() },
        ];
        if progress.marker_written {
            changes.push(Change::Delete { family, key: chunks::open(self.id) });
        }
        changes
    }

    /// Refuses an attempt that the writer has replaced with a higher one.
    pub(crate) fn accept_attempt(&self, progress: &mut SegmentProgress, attempt: u32) -> Result<(), StoreError> {
        if attempt < progress.attempt {
            return Err(StoreError::StaleAttempt { segment: self.id });
        }
        progress.attempt = attempt;
        Ok(())
    }

    /// Fails unless the segment accepts cells.
    pub(crate) fn require_writing(&self, progress: &SegmentProgress) -> Result<(), StoreError> {
        let segment = self.id;
        match &progress.phase {
            Phase::Writing => Ok(()),
            Phase::Sealed(_) => Err(StoreError::AlreadySealed { segment }),
            Phase::Dropped => Err(StoreError::Dropped { segment }),
            Phase::Broken(why) => Err(StoreError::Broken { segment, why: why.clone() }),
        }
    }
}

impl SegmentProgress {
    pub(crate) fn tally(&self) -> Tally {
        self.tally
    }

    pub(crate) fn placement(&self) -> Placement {
        self.placement
    }

    /// Returns the chunk record if the segment was sealed while the caller waited for the lock.
    pub(crate) fn sealed(&self) -> Option<&ChunkRecord> {
        match &self.phase {
            Phase::Sealed(record) => Some(record),
            _ => None,
        }
    }

    /// Records that the open-segment marker has been written.
    pub(crate) fn set_marker_written(&mut self) {
        self.marker_written = true;
    }

    /// Marks the current write as complete, so that the tally matches the stored cells again.
    pub(crate) fn finish_write(&mut self) {
        self.phase = Phase::Writing;
    }

    /// Marks the segment as broken after a failed write. Further writes are refused.
    pub(crate) fn mark_broken(&mut self, error: &StoreError) {
        self.phase = Phase::Broken(error.to_string());
    }

    pub(crate) fn seal(&mut self, record: ChunkRecord) {
        self.phase = Phase::Sealed(record);
    }

    /// Stops accepting cells and discards the staging table. Returns true, without changing anything, if the segment is
    /// already sealed.
    pub(crate) async fn drop_cells(&mut self) -> bool {
        if matches!(self.phase, Phase::Sealed(_)) {
            return true;
        }
        self.phase = Phase::Dropped;
        self.staging = None;
        if let Some(closing) = self.closing.take()
            && let Err(error) = closing.await
        {
            tracing::error!(%error, "a table ingestion task failed");
        }
        false
    }

    /// Waits for the previous ingestion, then starts ingesting the staging table. A stream thus never has more than two
    /// pending tables.
    async fn close_table(&mut self, context: &Arc<StoreContext>) -> Result<(), StoreError> {
        self.await_closing().await?;
        if let Some(table) = self.staging.take() {
            let ingestion = context.ingestions.begin();
            let context = Arc::clone(context);
            self.closing = Some(tokio::task::spawn_blocking(move || {
                let outcome = table.ingest(&context.database, &context.fatal);
                // Release the database first, because a thread that waits for the ingestion may close it.
                drop(context);
                drop(ingestion);
                outcome
            }));
        }
        Ok(())
    }

    /// Ingests the staging table and waits until all bulk rows written so far are durable and readable.
    pub(crate) async fn close_tables(&mut self, context: &Arc<StoreContext>) -> Result<(), StoreError> {
        self.close_table(context).await?;
        self.await_closing().await
    }

    /// Waits until all rows of the stripes up to `last_stripe` are readable.
    pub(crate) async fn close_tables_through(
        &mut self,
        last_stripe: u32,
        context: &Arc<StoreContext>,
    ) -> Result<(), StoreError> {
        if self.staging.as_ref().is_some_and(|table| table.stripe() <= last_stripe) {
            self.close_table(context).await?;
        }
        self.await_closing().await
    }

    async fn await_closing(&mut self) -> Result<(), StoreError> {
        match self.closing.take() {
            Some(closing) => closing.await.map_err(|error| task_failure(&error))?,
            None => Ok(()),
        }
    }
}

fn task_failure(error: &tokio::task::JoinError) -> StoreError {
    StoreError::WriteFailed { why: format!("a store task failed: {error}") }
}
