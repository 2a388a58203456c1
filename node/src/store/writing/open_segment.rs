use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_codec::Frame;
use cairn_proto::ids::{BootId, SegmentId, TransactionId};
use futures_util::future::join_all;
use tokio::sync::{Mutex, MutexGuard, oneshot};
use tokio::task::JoinHandle;

use super::held_cells::{HeldCell, HeldCells, HoldBudget};
use super::staged_marks::StagedMarks;
use super::suspended_chunk::{Resumption, SuspendedChunk};
use crate::fatal::FatalSignal;
use crate::store::cells::Cells;
use crate::store::database::Database;
use crate::store::database::change::Change;
use crate::store::database::staged_table::StagedTable;
use crate::store::error::StoreError;
use crate::store::format::chunk_record::ChunkRecord;
use crate::store::format::families::LoggedFamily;
use crate::store::format::key::{Position, chunks};
use crate::store::format::placement::{BulkLocation, Placement};
use crate::store::space::reservation::Reservation;
use crate::store::tables::staging::{StagingArea, StagingFile, TableName};
use crate::store::tables::table_tasks::TableTasks;
use crate::store::tables::threshold::{OWN_TABLE_BYTES, TableSizes};
use crate::store::{CellMark, Tally, Target};

/// Maximum number of changes that a seal adds to the batch of cells.
const SEAL_CHANGES: usize = 3;

/// The resources shared by all open segments of a store.
pub(crate) struct StoreContext {
    pub(crate) database: Arc<Database>,
    pub(crate) staging: StagingArea,
    pub(crate) table_tasks: Arc<TableTasks>,
    pub(crate) hold_budget: HoldBudget,
    pub(crate) sizes: TableSizes,
    pub(crate) fatal: FatalSignal,
}

impl StoreContext {
    /// Returns the size of the accepted cells that are not in the database yet.
    pub(crate) fn pending_bytes(&self) -> u64 {
        self.staging.staged_bytes() + self.hold_budget.used_bytes() as u64
    }

    /// Returns the payload size from which a chunk that has `tables` tables may begin another.
    fn threshold(&self, tables: u64) -> u64 {
        let further = self.sizes.further_table_bytes(self.database.bulk_tables()).saturating_mul(tables);
        self.sizes.threshold(self.database.catalog().small_sources()).saturating_add(further)
    }

    /// Returns true if a chunk of `payload_bytes` stays in memory, in the hope of sharing a pack at its seal.
    fn awaits_pack(&self, payload_bytes: u64) -> bool {
        // Large chunks pass through these sizes too, and must not use up the memory.
        let limit = if self.hold_budget.is_scarce() { OWN_TABLE_BYTES / 2 + 1 } else { OWN_TABLE_BYTES };
        payload_bytes < limit && self.database.has_packs()
    }

    /// Runs disk I/O on tables in the blocking thread pool. Dropping the store waits for the task.
    pub(crate) fn spawn_table_task<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, StoreError> + Send + 'static,
    ) -> JoinHandle<Result<T, StoreError>> {
        let (task, context) = (self.table_tasks.begin(), Arc::clone(self));
        tokio::task::spawn_blocking(move || {
            let outcome = work(&context);
            // Release the database first, because a thread that waits for the task may close it.
            drop(context);
            drop(task);
            outcome
        })
    }
}

/// A segment that is open for writing. Unsealed segments do not survive a crash.
pub(crate) struct OpenSegment {
    pub(crate) id: SegmentId,
    pub(crate) transaction: TransactionId,
    /// Changes only while `progress` is held.
    chunk_index: AtomicU8,
    /// The generation that receives the segment's logged cells.
    pub(crate) generation: u32,
    pub(crate) reservation: Reservation,
    pub(super) resumption: Option<Resumption>,
    /// The highest attempt that the writer has used. Readable while a write holds `progress`.
    attempt: AtomicU32,
    progress: Mutex<SegmentProgress>,
}

/// The mutable write state of an open segment. Apart from the held cells and staged marks, its size is constant.
pub(crate) struct SegmentProgress {
    phase: Phase,
    tally: Tally,
    placement: Placement,
    /// The highest cell. Its mark is unknown after a restart.
    highest: Option<(Position, Option<CellMark>)>,
    /// The latest ascending rows. Empty while `staging` exists.
    held: HeldCells,
    staging: Option<(StagingFile, StagedMarks)>,
    /// The number of tables begun for the chunk.
    tables: u64,
    written_at: Instant,
    /// The ingestion of the previous table. At most one ingestion per segment is in flight.
    closing: Option<ClosingTable>,
    /// See [`ChunkRecord::staging_id`].
    staging_id: u64,
    marker_written: bool,
}

/// A table that a task finishes and then ingests.
struct ClosingTable {
    table: Arc<StagedTable>,
    /// Receives a value once the file is synced. `None` after that was awaited.
    finished: Option<oneshot::Receiver<()>>,
    task: JoinHandle<Result<(), StoreError>>,
}

enum Phase {
    Writing,
    Sealed(Box<ChunkRecord>),
    Dropped,
    /// The node is stopping.
    Suspended,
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
        Self {
            id,
            transaction,
            chunk_index: AtomicU8::new(chunk_index),
            generation,
            reservation,
            resumption: None,
            attempt: AtomicU32::new(0),
            progress: Mutex::new(SegmentProgress::new(generation)),
        }
    }

    /// Continues a segment that the previous process suspended.
    pub(super) fn resume(id: SegmentId, suspended: &SuspendedChunk, reservation: Reservation) -> Self {
        let ChunkRecord { transaction, chunk_index, tally, placement, .. } = suspended.record;
        let progress = SegmentProgress {
            tally,
            placement,
            highest: Some((suspended.highest, None)),
            tables: suspended.tables,
            marker_written: true,
            ..SegmentProgress::new(placement.generation)
        };
        Self {
            resumption: Some(Resumption { boot: suspended.boot, is_claimed: AtomicBool::new(false) }),
            attempt: AtomicU32::new(suspended.attempt),
            progress: Mutex::new(progress),
            ..Self::new(id, transaction, chunk_index, placement.generation, reservation)
        }
    }

    /// Stops accepting cells, and returns the state for [`Self::resume`] if there are any. All must be readable.
    pub(super) fn suspend(&self, progress: &mut SegmentProgress, boot: BootId) -> Option<SuspendedChunk> {
        progress.phase = Phase::Suspended;
        Some(SuspendedChunk {
            record: self.record(progress, Bytes::new()),
            boot: self.resumption.as_ref().map_or(boot, |resumption| resumption.boot),
            attempt: self.attempt.load(Ordering::Relaxed),
            highest: progress.highest?.0,
            tables: progress.tables,
        })
    }

    pub(crate) fn chunk_index(&self) -> u8 {
        self.chunk_index.load(Ordering::Relaxed)
    }

    pub(crate) async fn progress(&self) -> MutexGuard<'_, SegmentProgress> {
        self.progress.lock().await
    }

    /// Returns the write state if no request is using it and no cells have arrived for `idle`.
    pub(crate) fn progress_if_idle(&self, idle: Duration) -> Option<MutexGuard<'_, SegmentProgress>> {
        let progress = self.progress.try_lock().ok()?;
        (matches!(progress.phase, Phase::Writing) && progress.written_at.elapsed() >= idle).then_some(progress)
    }

    /// Appends validated frames to the chunk. Ascending rows are staged or held; all other rows are returned as
    /// changes. Before it releases `progress`, the caller must call `keep_or_log_held` or `log_held`, write all changes
    /// and call `finish_write`.
    pub(crate) async fn append(
        &self,
        progress: &mut SegmentProgress,
        frames: Vec<Frame>,
        context: &Arc<StoreContext>,
    ) -> Result<Vec<Change>, StoreError> {
        progress.begin_write();
        progress.written_at = Instant::now();
        let mut changes = Vec::with_capacity(frames.len() + SEAL_CHANGES);
        let mut in_changes = HashMap::new();
        for frame in frames {
            let position = Position { stripe: frame.id().stripe, row: frame.id().row };
            let mark = CellMark::of(&frame);
            self.reservation.record_write(frame.bytes().len() as u64);
            let cell =
                HeldCell { position, payload_bytes: frame.payload_len() as u64, frame: frame.into_bytes(), mark };
            if progress.highest.is_none_or(|(highest, _)| position > highest) {
                progress.tally.add(&mark);
                progress.highest = Some((position, Some(mark)));
                self.stage_or_hold(progress, cell, context).await?;
                continue;
            }
            // A held cell must not reach the log or a table after the cell that replaces it.
            for held in progress.held.take() {
                in_changes.insert(held.position, held.mark);
                changes.push(self.log(progress, held));
            }
            if let Some(old) = self.old_mark(progress, position, &in_changes, context).await? {
                progress.tally.remove(&old);
            }
            in_changes.insert(position, mark);
            changes.push(self.log(progress, cell));
            progress.tally.add(&mark);
            if let Some((_, marks)) = &mut progress.staging {
                marks.replace(position, mark);
            }
            if let Some((highest, last)) = &mut progress.highest
                && *highest == position
            {
                *last = Some(mark);
            }
        }
        Ok(changes)
    }

    /// Keeps the held cells in memory if the budget allows it. Otherwise stages them, or returns the changes that log
    /// them.
    pub(crate) fn keep_or_log_held(
        &self,
        progress: &mut SegmentProgress,
        context: &StoreContext,
    ) -> Result<Vec<Change>, StoreError> {
        if progress.held.keep(&context.hold_budget) {
            return Ok(Vec::new());
        }
        self.stage_held(progress, context)?;
        Ok(self.log_held(progress))
    }

    /// Removes the held cells, and returns the changes that log them.
    pub(crate) fn log_held(&self, progress: &mut SegmentProgress) -> Vec<Change> {
        progress.held.take().into_iter().map(|cell| self.log(progress, cell)).collect()
    }

    fn log(&self, progress: &mut SegmentProgress, cell: HeldCell) -> Change {
        progress.placement.count_logged(cell.position, cell.payload_bytes);
        let key = cell.position.key(self.id).to_vec();
        Change::Put { family: LoggedFamily::Cells(self.generation), key, value: cell.frame }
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
        if let Some((highest, Some(mark))) = progress.highest
            && highest == position
        {
            return Ok(Some(mark));
        }
        if let Some((_, marks)) = &progress.staging {
            if let Some(mark) = marks.get(position) {
                return Ok(Some(mark));
            }
            if marks.may_have_dropped(position) {
                progress.close_table(context).await?;
            }
        }
        progress.await_closing().await?;
        let cells = self.cells(progress, context);
        let read = cairn_proto::spawn_blocking(move || cells.read(position)).await;
        Ok(read.map_err(|error| task_failure(&error))??.map(|frame| CellMark::of(&frame)))
    }

    /// Appends an ascending row, which the tally already counts, to the staging table. Holds the row instead if the
    /// chunk is too small for a further table or no staging table is available.
    async fn stage_or_hold(
        &self,
        progress: &mut SegmentProgress,
        cell: HeldCell,
        context: &Arc<StoreContext>,
    ) -> Result<(), StoreError> {
        let table_bytes = context.sizes.table_bytes(context.database.bulk_bytes());
        let is_complete = |(file, _): &(StagingFile, _)| {
            file.table().first.stripe != cell.position.stripe && file.table().size_bytes() >= table_bytes
        };
        if progress.staging.as_ref().is_some_and(is_complete) && progress.may_begin_table(context) {
            progress.close_table(context).await?;
        }
        progress.held.push(cell);
        if progress.tables == 0 && context.awaits_pack(progress.tally.length_bytes) {
            return Ok(());
        }
        self.stage_held(progress, context)
    }

    /// Moves the held cells to the staging table, if the chunk has one or can begin one.
    fn stage_held(&self, progress: &mut SegmentProgress, context: &StoreContext) -> Result<(), StoreError> {
        if let Some(first) = progress.held.first()
            && progress.staging.is_none()
            && progress.may_begin_table(context)
        {
            progress.begin_table(self.id, first, context)?;
        }
        if let Some((table, marks)) = &mut progress.staging {
            for cell in progress.held.take() {
                table.put(&cell.position.key(self.id), &cell.frame)?;
                marks.push(cell.position, cell.mark);
            }
        }
        Ok(())
    }

    /// Returns a reader for the cells written so far. Held rows are visible only after they are logged, and staged rows
    /// only after their table is closed.
    pub(crate) fn cells(&self, progress: &SegmentProgress, context: &StoreContext) -> Cells {
        Cells::new(Arc::clone(&context.database), self.id, self.chunk_index(), progress.placement)
    }

    /// Builds the chunk record for sealing the segment in its current state.
    pub(crate) fn record(&self, progress: &SegmentProgress, commit: Bytes) -> ChunkRecord {
        ChunkRecord {
            transaction: self.transaction,
            chunk_index: self.chunk_index(),
            tally: progress.tally,
            placement: progress.placement,
            commit,
            kept: None,
            staging_id: progress.staging_id,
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
        let mut changes =
            vec![Change::chunk_record(self.id, record), Change::Put { family, key: of_session, value: Bytes::new() }];
        if progress.marker_written {
            changes.push(Change::Delete { family, key: chunks::open(self.id) });
        }
        changes
    }

    /// Refuses an attempt that the writer has replaced with a higher one. The caller must hold `progress`.
    pub(crate) fn accept_attempt(&self, target: &Target) -> Result<(), StoreError> {
        // The chunk may have been replaced while the caller waited for `progress`.
        if target.chunk_index != self.chunk_index() {
            return Err(StoreError::ChunkConflict { segment: self.id });
        }
        if target.attempt < self.attempt.fetch_max(target.attempt, Ordering::Release) {
            return Err(StoreError::StaleAttempt { segment: self.id });
        }
        Ok(())
    }

    /// Returns true if `target` is a later attempt of the same writer, for another chunk.
    pub(crate) fn is_replaced_by(&self, target: &Target) -> bool {
        let own = self.target();
        own.transaction == target.transaction && own.chunk_index != target.chunk_index && own.attempt < target.attempt
    }

    /// Makes the segment an empty chunk for `target`. The caller must have deleted the earlier cells.
    pub(crate) fn reset(&self, progress: &mut SegmentProgress, target: &Target) {
        *progress = SegmentProgress::new(self.generation);
        self.chunk_index.store(target.chunk_index, Ordering::Relaxed);
        // `target` takes no lock, and must not pair this attempt with the previous chunk.
        self.attempt.store(target.attempt, Ordering::Release);
    }

    /// Returns the target of the latest attempt.
    pub(crate) fn target(&self) -> Target {
        let attempt = self.attempt.load(Ordering::Acquire);
        Target { segment: self.id, transaction: self.transaction, chunk_index: self.chunk_index(), attempt }
    }

    /// Fails unless the segment accepts cells.
    pub(crate) fn require_writing(&self, progress: &SegmentProgress) -> Result<(), StoreError> {
        let segment = self.id;
        match &progress.phase {
            Phase::Writing => Ok(()),
            Phase::Sealed(_) => Err(StoreError::AlreadySealed { segment }),
            Phase::Dropped => Err(StoreError::Dropped { segment }),
            Phase::Suspended => Err(StoreError::Broken { segment, why: "the node is stopping".to_owned() }),
            Phase::Broken(why) => Err(StoreError::Broken { segment, why: why.clone() }),
        }
    }
}

impl SegmentProgress {
    fn new(generation: u32) -> Self {
        Self {
            phase: Phase::Writing,
            tally: Tally::EMPTY,
            placement: Placement { generation, ..Placement::default() },
            highest: None,
            held: HeldCells::default(),
            staging: None,
            tables: 0,
            written_at: Instant::now(),
            closing: None,
            staging_id: 0,
            marker_written: false,
        }
    }

    /// Returns true if the segment is sealed, dropped or suspended.
    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.phase, Phase::Sealed(_) | Phase::Dropped | Phase::Suspended)
    }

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

    /// Marks the segment as broken until `finish_write`, in case the write is cancelled.
    pub(crate) fn begin_write(&mut self) {
        self.phase = Phase::Broken("an earlier write was interrupted".to_owned());
    }

    /// Marks the current write as complete, so that the tally matches the stored cells again.
    pub(crate) fn finish_write(&mut self) {
        self.phase = Phase::Writing;
        self.held.release_taken();
    }

    /// Marks the segment as broken after a failed write. Further writes are refused.
    pub(crate) fn mark_broken(&mut self, error: &StoreError) {
        self.phase = Phase::Broken(error.to_string());
        // A broken segment is never read or sealed, and its session may last long.
        self.held = HeldCells::default();
        self.staging = None;
    }

    pub(crate) fn seal(&mut self, record: ChunkRecord) {
        self.phase = Phase::Sealed(Box::new(record));
        self.held.release_taken();
    }

    /// Returns true if a held cell belongs to one of the stripes up to `last_stripe`.
    pub(crate) fn holds_cells_through(&self, last_stripe: u32) -> bool {
        self.held.first().is_some_and(|first| first.stripe <= last_stripe)
    }

    /// Stops accepting cells and discards the held cells and the staging table. Returns true, without changing
    /// anything, if the segment is already sealed.
    pub(crate) async fn drop_cells(&mut self) -> bool {
        if matches!(self.phase, Phase::Sealed(_)) {
            return true;
        }
        self.phase = Phase::Dropped;
        self.held = HeldCells::default();
        self.staging = None;
        if let Some(closing) = self.closing.take()
            && let Err(error) = closing.task.await
        {
            tracing::error!(%error, "a table ingestion task failed");
        }
        false
    }

    /// Returns true if the held cells of a chunk that is being sealed belong in a pack. `is_alone` means that the
    /// store has no other open segment.
    pub(crate) fn needs_pack(&self, context: &StoreContext, is_alone: bool) -> bool {
        let may_pack = self.tables == 0 && context.database.has_packs();
        let least = if is_alone { context.sizes.lone_threshold(context.database.totals().logged_bytes) } else { 0 };
        may_pack && self.held.payload_bytes() >= context.threshold(0).max(least).max(1)
    }

    /// Removes the held cells, which the caller writes to a pack.
    pub(crate) fn take_for_pack(&mut self) -> Vec<HeldCell> {
        self.held.take()
    }

    /// Sets the location of the cells that `take_for_pack` removed.
    pub(crate) fn set_packed(&mut self, location: Option<BulkLocation>) {
        self.placement.bulk = location;
    }

    fn may_begin_table(&self, context: &StoreContext) -> bool {
        self.tally.length_bytes >= context.threshold(self.tables)
    }

    /// Creates a staging table that starts at `first`, unless the limit on staging tables is reached.
    fn begin_table(&mut self, segment: SegmentId, first: Position, context: &StoreContext) -> Result<(), StoreError> {
        let family = match self.placement.bulk {
            Some(bulk) => bulk.family,
            None => context.database.bulk_family_for_new_chunk(segment)?,
        };
        let staging_id = if self.staging_id == 0 { rand::random_range(1..=u64::MAX) } else { self.staging_id };
        let name = TableName { segment, staging_id, first };
        self.staging = context.staging.begin(family, &name)?.map(|table| (table, StagedMarks::default()));
        if self.staging.is_some() {
            self.staging_id = staging_id;
            self.placement.bulk.get_or_insert(BulkLocation { family, first, packed: None });
            self.tables += 1;
        }
        Ok(())
    }

    /// Waits for the previous ingestion, then starts ingesting the staging table. A stream thus never has more than two
    /// pending tables.
    async fn close_table(&mut self, context: &Arc<StoreContext>) -> Result<(), StoreError> {
        self.await_closing().await?;
        if let Some((mut file, _)) = self.staging.take() {
            let (table, (synced, finished)) = (Arc::clone(file.table()), oneshot::channel());
            let task = context.spawn_table_task(move |context| {
                file.finish()?;
                // Only a seal waits for this.
                let _ = synced.send(());
                file.ingest(&context.database)
            });
            self.closing = Some(ClosingTable { table, finished: Some(finished), task });
        }
        Ok(())
    }

    /// Makes all bulk rows durable for the seal, with syncs that run concurrently. Returns true if that leaves pending
    /// tables, which the caller hands to the ingester after it has written the record. That needs
    /// `has_space`, because a table is unreadable for as long as a full disk prevents its ingestion.
    pub(crate) async fn sync_tables(
        &mut self,
        segment: SegmentId,
        context: &Arc<StoreContext>,
        has_space: impl FnOnce() -> bool,
    ) -> Result<bool, StoreError> {
        if self.closing.as_ref().is_some_and(|closing| closing.task.is_finished()) {
            self.await_closing().await?;
        }
        let last = self.staging.take().map(|(file, _)| file);
        let closing = self.closing.as_ref().map(|closing| &closing.table);
        let tables: Vec<_> = closing.into_iter().chain(last.as_ref().map(StagingFile::table)).cloned().collect();
        let Some(newest) = tables.last() else { return Ok(false) };
        let (family, key) = (newest.family, newest.first.key(segment));
        let check = context.spawn_table_task(move |context| Ok(context.database.can_ingest(family, &key)));
        let mut syncs = Vec::from_iter(last.map(|mut file| context.spawn_table_task(move |_| file.finish())));
        syncs.push(context.spawn_table_task(|context| context.staging.sync()));
        for table in &tables {
            let table = Arc::clone(table);
            syncs.push(context.spawn_table_task(move |context| context.staging.sync_name(&table, &context.database)));
        }
        for synced in join_all(syncs).await {
            synced.map_err(|error| task_failure(&error))??;
        }
        if let Some(finished) = self.closing.as_mut().and_then(|closing| closing.finished.take())
            && finished.await.is_err()
        {
            self.await_closing().await?;
        }
        let can_ingest = check.await.map_err(|error| task_failure(&error))??;
        let has_capacity = context.database.add_pending(segment, tables);
        if can_ingest && has_capacity && has_space() {
            return Ok(true);
        }
        // An ingestion that is likely to fail must fail the seal, so that the writer can choose another place.
        let ingestion = context.spawn_table_task(move |context| context.database.ingest_pending(&[segment]));
        ingestion.await.map_err(|error| task_failure(&error))?.map(|()| false)
    }

    /// Waits until all staged rows of the stripes up to `last_stripe` are readable.
    pub(crate) async fn close_tables_through(
        &mut self,
        last_stripe: u32,
        context: &Arc<StoreContext>,
    ) -> Result<(), StoreError> {
        if self.staging.as_ref().is_some_and(|(file, _)| file.table().first.stripe <= last_stripe) {
            self.close_table(context).await?;
        }
        self.await_closing().await
    }

    async fn await_closing(&mut self) -> Result<(), StoreError> {
        match self.closing.take() {
            Some(closing) => closing.task.await.map_err(|error| task_failure(&error))?,
            None => Ok(()),
        }
    }
}

pub(crate) fn task_failure(error: &tokio::task::JoinError) -> StoreError {
    StoreError::WriteFailed { why: format!("a store task failed: {error}") }
}
