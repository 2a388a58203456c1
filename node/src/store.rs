//! The chunk store of one device, built on RocksDB. `node/DESIGN.md` describes its segment states and key spaces.
//!
//! Cells are stored in two ways. *Logged* cells go through the write-ahead log into the current *generation* of the
//! `cells` column family. *Bulk* cells are written to table files, which are ingested into a `files-N` family. Such a
//! table belongs to one chunk, or is a *pack* of several.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_codec::Frame;
use cairn_proto::ids::{SegmentId, SessionId, TransactionId};
use fail::fail_point;
use parking_lot::Mutex;

mod cells;
mod database;
mod deletion;
mod error;
mod format;
mod integrity;
mod inventory;
mod recovery;
mod relocation;
mod space;
mod tables;
mod write_errors;
mod writing;

pub(crate) use cairn_codec::CellMark;
pub use cairn_codec::Tally;
pub use cells::Cells;
pub use database::settings::{Compression, MemoryShares};
pub use database::writer::WalSyncMode;
pub use error::StoreError;
pub use format::families::RecordFamily;
pub use format::key::Position;
pub use integrity::verification::{ScanStep, TableReport, VerifyResult};
pub use inventory::{InventoryPage, ListedChunk};
pub use relocation::repair::{CellStatus, ChunkRepair, Inspector};
pub use space::Usage;

use crate::fatal::FatalSignal;
use database::change::Change;
pub(crate) use database::reserve_background_threads;
use database::writer::Writer;
pub(crate) use database::writer::{Durability, WriteThread};
use database::{Database, read_failure, settings};
use format::chunk_record::ChunkRecord;
pub(crate) use format::chunk_record::KeptCells;
use format::families::LoggedFamily;
use format::key::chunks;
use format::rebuild_transaction::is_same_writer;
pub(crate) use format::rebuild_transaction::{rebuild_transaction, write_order};
use integrity::verification::DamagedTables;
use relocation::repack::RepackRequests;
pub(crate) use relocation::trim::TrimProgress;
use space::SpaceTracker;
use space::reclaim::Reclaimer;
pub(crate) use space::reservation::MIN_RESERVED_BYTES;
use tables::ingester::Ingester;
use tables::staging::StagingArea;
use tables::threshold::TableSizes;
use writing::held_cells::HoldBudget;
use writing::open_segment::{OpenSegment, SegmentProgress, StoreContext};
use writing::open_segments::OpenSegments;
use writing::packer::Packer;

/// Interval between checks whether a closing store is still in use.
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The paths, limits and settings of a store.
#[derive(Debug, Clone)]
pub struct StoreOptions {
    /// The database directory.
    pub database: PathBuf,
    /// The directory for tables being written. It must be on the same file system as the database.
    pub staging: PathBuf,
    /// The node id and incarnation. The store refuses to open a database with a different owner.
    pub owner: String,
    /// The storage limit, or `None` to use the whole disk.
    pub limit_bytes: Option<u64>,
    /// The store's memory budget.
    pub shares: MemoryShares,
    /// The payload size from which a chunk gets a table. A node uses `None`, which selects 256 KiB.
    pub table_threshold_bytes: Option<u64>,
    /// The compression of newly written cells. Existing cells stay readable regardless of this setting.
    pub compression: Compression,
    /// Whether the write-ahead log is synced.
    pub syncing: WalSyncMode,
}

/// The chunk that a write is addressed to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Target {
    /// The segment that the chunk belongs to.
    pub segment: SegmentId,
    /// The transaction that writes the chunk.
    pub transaction: TransactionId,
    /// The chunk's index within the segment.
    pub chunk_index: u8,
    /// The attempt number, which the writer increases after a stream fails. Cells from earlier attempts are then
    /// refused. A higher attempt with another chunk index discards the unsealed cells of the earlier chunk.
    pub attempt: u32,
}

/// The chunk store of one device. Dropping the store waits for its background threads, but acknowledged data does not
/// depend on a clean shutdown.
pub struct Store {
    // Field order matters: the background threads must release the database first.
    packer: Packer,
    ingester: Ingester,
    writer: Writer,
    reclaimer: Reclaimer,
    context: Arc<StoreContext>,
    segments: OpenSegments,
    space: SpaceTracker,
    repack: RepackRequests,
    syncs: AtomicU64,
    last_sync: Mutex<Option<Instant>>,
    last_write_error: Mutex<Option<String>>,
    /// The number of failed flushes and compactions that [`Self::retry_writes`] has seen.
    background_errors: AtomicU64,
    /// Held while the record of a sealed chunk is changed or deleted.
    record_lock: tokio::sync::Mutex<()>,
    damaged_tables: Mutex<DamagedTables>,
}

impl Store {
    /// Opens the store and discards the unsealed data that the previous process did not suspend. Blocks on disk I/O.
    pub fn open(options: &StoreOptions, fatal: FatalSignal) -> Result<Self, StoreError> {
        let unreadable = |error| recovery::to_open_error(&options.database, error);
        let database =
            Arc::new(Database::open(&options.database, options.shares, options.compression).map_err(unreadable)?);
        recovery::check_owner(&database, &options.owner).map_err(unreadable)?;
        let (staging, left) =
            StagingArea::open(&options.staging, options.shares.staging_files, options.compression, fatal.clone())?;
        let recovered = recovery::recover(&database).map_err(unreadable)?;
        recovery::recover_staged(&database, &staging, &left).map_err(unreadable)?;
        database.enable_compaction()?;
        let reclaimer = Reclaimer::start(Arc::clone(&database), fatal.clone())?;
        reclaimer.all_dropped(&recovered.dropped);
        reclaimer.unreclaimed(recovered.unreclaimed);
        if !recovered.dropped.is_empty() {
            tracing::info!(segments = recovered.dropped.len(), "discarded unsealed segments from the previous run");
        }
        let space = SpaceTracker::open(Arc::clone(&database), options.limit_bytes, options.shares.headroom_bytes())?;
        let writer = start_writer(options, &database, &fatal)?;
        let context = Arc::new(StoreContext {
            database,
            staging,
            table_tasks: Arc::default(),
            hold_budget: HoldBudget::new(options.shares.held_bytes),
            sizes: TableSizes::new(options.table_threshold_bytes, options.shares.tables),
            fatal,
        });
        Ok(Self {
            packer: Packer::start(Arc::clone(&context))?,
            ingester: Ingester::start(Arc::clone(&context.database), context.fatal.clone())?,
            writer,
            reclaimer,
            segments: OpenSegments::resuming(recovered.suspended),
            space,
            context,
            repack: RepackRequests::default(),
            syncs: AtomicU64::new(0),
            last_sync: Mutex::new(None),
            last_write_error: Mutex::new(None),
            background_errors: AtomicU64::new(0),
            record_lock: tokio::sync::Mutex::default(),
            damaged_tables: Mutex::default(),
        })
    }

    /// Stores cells of one chunk. On return they are readable by their transaction, but not yet durable.
    ///
    /// If the segment is new, `may_open` is called once, under a lock that excludes a concurrent end of the session.
    pub async fn put(
        &self,
        target: &Target,
        frames: Vec<Frame>,
        may_open: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.drop_replaced_chunk(target).await?;
        let _admitted = self.admit_write(target, &frames)?;
        let segment = self.open_segment(target, may_open)?;
        let mut progress = segment.progress().await;
        segment.require_writing(&progress)?;
        segment.accept_attempt(target)?;
        let changes = self.append(&segment, &mut progress, frames).await?;
        self.write_buffered(&segment, &mut progress, changes).await
    }

    /// Stores the final cells and seals the chunk, so that it accepts no more cells. The cells and the chunk record,
    /// which includes `commit`, are durable on return. Repeating the call returns the same result.
    pub async fn seal(
        &self,
        target: &Target,
        frames: Vec<Frame>,
        expected: &Tally,
        commit: Bytes,
        may_open: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<Tally, StoreError> {
        self.seal_on(WriteThread::Writer, target, frames, expected, commit, may_open).await
    }

    /// Works like [`Self::seal`], and writes the chunk record on `thread`.
    pub(crate) async fn seal_on(
        &self,
        thread: WriteThread,
        target: &Target,
        frames: Vec<Frame>,
        expected: &Tally,
        commit: Bytes,
        may_open: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<Tally, StoreError> {
        self.drop_replaced_chunk(target).await?;
        let _admitted = if frames.is_empty() { None } else { Some(self.admit_write(target, &frames)?) };
        let opened = if frames.is_empty() {
            self.segments.find(target.segment, target.transaction, target.chunk_index)
        } else {
            self.open_segment(target, may_open).map(Some)
        };
        // Check the record after the open segments, so that a concurrent seal is not missed.
        if let Some(tally) = self.sealed(target, expected)? {
            return Ok(tally);
        }
        let segment = opened?.ok_or_else(|| mismatch(&Tally::EMPTY, expected))?;
        let mut progress = segment.progress().await;
        if let Some(record) = progress.sealed() {
            return check_repeated_seal(target, record, expected);
        }
        segment.require_writing(&progress)?;
        segment.accept_attempt(target)?;
        let changes = self.append(&segment, &mut progress, frames).await?;
        if progress.tally() != *expected {
            let error = mismatch(&progress.tally(), expected);
            self.write_buffered(&segment, &mut progress, changes).await?;
            return Err(error);
        }
        self.write_sealed(thread, &segment, &mut progress, changes, commit, None).await
    }

    /// Returns the result for a repeated seal, or `None` if the segment is not sealed in this store. The result does
    /// not depend on the current boot or session.
    pub fn sealed(&self, target: &Target, expected: &Tally) -> Result<Option<Tally>, StoreError> {
        self.record(target.segment)?.map(|record| check_repeated_seal(target, &record, expected)).transpose()
    }

    /// Returns a reader for a sealed chunk. Fails with `Stale` if the chunk's digest differs from `digest`.
    pub fn sealed_cells(&self, segment: SegmentId, chunk_index: u8, digest: &[u8; 32]) -> Result<Cells, StoreError> {
        let record = self.record(segment)?.ok_or(StoreError::NotFound { segment })?;
        if record.chunk_index != chunk_index {
            return Err(StoreError::NotFound { segment });
        }
        if record.tally.digest.as_bytes() != digest {
            return Err(StoreError::Stale { segment });
        }
        Ok(Cells::sealed(Arc::clone(&self.context.database), segment, &record))
    }

    /// Returns a reader for the unsealed cells that the target's transaction has written so far.
    pub async fn unsealed_cells(&self, target: &Target) -> Result<Cells, StoreError> {
        self.unsealed_cells_through(target, u32::MAX).await
    }

    /// Returns a reader like [`Self::unsealed_cells`], but only for the stripes up to `last_stripe`. The table of a
    /// later stripe stays open, so reading old rows while the writer appends does not create many small tables.
    pub async fn unsealed_cells_through(&self, target: &Target, last_stripe: u32) -> Result<Cells, StoreError> {
        let missing = StoreError::NotFound { segment: target.segment };
        let found = self.segments.find(target.segment, target.transaction, target.chunk_index)?;
        let segment = found.ok_or(missing)?;
        let mut progress = segment.progress().await;
        segment.require_writing(&progress)?;
        self.make_readable(&segment, &mut progress, last_stripe).await?;
        Ok(segment.cells(&progress, &self.context))
    }

    /// Logs the held cells and ingests the staging tables of segments that have received no cells for `idle`, so that
    /// active writers can use the memory and the tables. Does nothing while half of both is free.
    ///
    /// A failure breaks the segment, and its writer receives the error with its next request.
    pub async fn release_idle(&self, idle: Duration) {
        let is_scarce = || self.context.staging.is_scarce() || self.context.hold_budget.is_scarce();
        if !is_scarce() {
            return;
        }
        for segment in self.segments.all_open() {
            if let Some(mut progress) = segment.progress_if_idle(idle)
                && is_scarce()
                && let Err(error) = self.make_readable(&segment, &mut progress, u32::MAX).await
            {
                tracing::warn!(segment = %segment.id, %error, "cannot write the cells of an idle segment");
            }
        }
    }

    /// Returns the number of ingested tables that hold bulk cells. Waits for the ingestions of sealed chunks.
    pub fn bulk_tables(&self) -> u64 {
        self.ingest_pending();
        self.context.database.bulk_tables()
    }

    /// Returns the index of the segment's sealed chunk in this store, if any.
    pub fn chunk_index(&self, segment: SegmentId) -> Result<Option<u8>, StoreError> {
        Ok(self.record(segment)?.map(|record| record.chunk_index))
    }

    /// Returns the store's used space and storage limit.
    pub fn usage(&self) -> Result<Usage, StoreError> {
        self.space.usage(self.context.pending_bytes())
    }

    /// Returns the space reserved for further writes to open segments.
    pub fn reserved_bytes(&self) -> u64 {
        self.segments.reserved_bytes()
    }

    /// Opens a segment for writing without storing any cells. `may_open` is called as in [`Self::put`].
    pub fn begin(&self, target: &Target, may_open: impl FnOnce() -> Result<(), StoreError>) -> Result<(), StoreError> {
        self.open_segment(target, may_open).map(drop)
    }

    /// Returns true if the segment has unsealed cells in this store, including cells that are being deleted.
    pub fn is_open(&self, segment: SegmentId) -> bool {
        self.segments.contains(segment)
    }

    /// Returns the reason the store currently refuses writes, if it does.
    pub fn refuses_writes(&self) -> Option<String> {
        self.write_error().or_else(|| self.require_free_space().err().map(|error| error.to_string()))
    }

    /// Returns true if the store refuses writes for lack of free inodes.
    pub(crate) fn lacks_inodes(&self) -> bool {
        self.space.lacks_inodes()
    }

    /// Returns true if the database was opened with lossy recovery, so that chunks may be missing cells.
    pub fn has_gaps(&self) -> bool {
        self.context.database.has_gaps()
    }

    /// Returns the number of sealed chunks.
    pub fn sealed_chunks(&self) -> u64 {
        self.context.database.totals().chunks
    }

    /// Fails if there is not enough free space for a small write.
    pub fn require_free_space(&self) -> Result<(), StoreError> {
        self.space.require_free_space(self.context.pending_bytes()).inspect_err(|_| self.expedite_reclaim())
    }

    /// Returns the number of segments that are open for writing.
    pub fn open_segments(&self) -> usize {
        self.segments.count()
    }

    /// Lists up to `limit` sealed chunks after `start_after`, optionally filtered by session. Blocks on disk I/O.
    pub fn list(
        &self,
        session: Option<SessionId>,
        start_after: Option<SegmentId>,
        limit: usize,
    ) -> Result<InventoryPage, StoreError> {
        let prefix = session.map_or_else(chunks::record_prefix, chunks::session_prefix);
        let mut segments = self.context.database.segments(&prefix, start_after, limit + 1)?;
        let more = segments.len() > limit;
        segments.truncate(limit);
        self.list_selected(&segments, limit, more)
    }

    /// Lists up to `limit` sealed chunks of the sorted `segments`, which `more` may follow. Blocks on disk I/O.
    pub(crate) fn list_selected(
        &self,
        segments: &[SegmentId],
        limit: usize,
        more: bool,
    ) -> Result<InventoryPage, StoreError> {
        let listed = |segment| {
            let chunk = |ChunkRecord { transaction, chunk_index, tally, commit, .. }| ListedChunk {
                segment,
                transaction,
                chunk_index,
                tally,
                commit,
            };
            // Skip a chunk that was deleted after its key was read.
            self.record(segment).map(|record| record.map(chunk)).transpose()
        };
        InventoryPage::collect(segments.iter().copied().filter_map(listed), limit, more)
    }

    /// Reads the system record called `name`, if it exists.
    pub fn system_record(&self, name: &str) -> Result<Option<Vec<u8>>, StoreError> {
        self.context.database.record(LoggedFamily::System, name.as_bytes())
    }

    /// Writes a system record without syncing, so a crash may lose the update.
    pub async fn put_system_record(&self, name: &str, value: Bytes) -> Result<(), StoreError> {
        let change = Change::Put { family: LoggedFamily::System, key: name.as_bytes().to_vec(), value };
        self.write(vec![change], Durability::Buffered).await
    }

    /// Writes a system record and syncs it to disk.
    pub async fn put_system_record_synced(&self, name: &str, value: Bytes) -> Result<(), StoreError> {
        let change = Change::Put { family: LoggedFamily::System, key: name.as_bytes().to_vec(), value };
        self.write(vec![change], Durability::Synced).await
    }

    /// Returns the transaction that wrote the segment's sealed chunk in this store, if any.
    pub(crate) fn sealed_by(&self, segment: SegmentId) -> Result<Option<TransactionId>, StoreError> {
        Ok(self.record(segment)?.map(|record| record.transaction))
    }

    /// Returns the latest target of each open segment.
    pub(crate) fn open_targets(&self) -> Vec<Target> {
        self.segments.all_open().iter().map(|segment| segment.target()).collect()
    }

    /// Returns the number of synced writes that have ended.
    pub(crate) fn syncs(&self) -> u64 {
        self.syncs.load(Ordering::Relaxed)
    }

    /// Returns the end of the latest synced write that has succeeded.
    pub(crate) fn last_sync(&self) -> Option<Instant> {
        *self.last_sync.lock()
    }

    /// Waits for all other users, including readers of cells, and closes the files on this thread. Otherwise the last
    /// user would close them, and could hang on the disk.
    pub(crate) fn close(self: Arc<Self>) {
        let database = Arc::clone(&self.context.database);
        drop_last(self);
        drop_last(database);
    }

    fn open_segment(
        &self,
        target: &Target,
        may_open: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<Arc<OpenSegment>, StoreError> {
        let database = &self.context.database;
        let current = || database.current_generation();
        self.segments.open(target.segment, target.transaction, target.chunk_index, current, || {
            match self.record(target.segment)? {
                Some(_) => Err(StoreError::AlreadySealed { segment: target.segment }),
                None => may_open(),
            }
        })
    }

    async fn append(
        &self,
        segment: &OpenSegment,
        progress: &mut SegmentProgress,
        frames: Vec<Frame>,
    ) -> Result<Vec<Change>, StoreError> {
        let appended = segment.append(progress, frames, &self.context).await;
        appended.inspect_err(|error| progress.mark_broken(error))
    }

    /// Moves the held and staged rows of the stripes up to `last_stripe` into the database.
    async fn make_readable(
        &self,
        segment: &OpenSegment,
        progress: &mut SegmentProgress,
        last_stripe: u32,
    ) -> Result<(), StoreError> {
        if progress.holds_cells_through(last_stripe) {
            progress.begin_write();
            let changes = segment.log_held(progress);
            self.write_buffered(segment, progress, changes).await?;
        }
        let closed = progress.close_tables_through(last_stripe, &self.context).await;
        closed.inspect_err(|error| progress.mark_broken(error))
    }

    async fn write_buffered(
        &self,
        segment: &OpenSegment,
        progress: &mut SegmentProgress,
        mut changes: Vec<Change>,
    ) -> Result<(), StoreError> {
        let logged = segment.keep_or_log_held(progress, &self.context);
        changes.extend(logged.inspect_err(|error| progress.mark_broken(error))?);
        if !changes.is_empty() {
            changes.extend(segment.open_marker(progress));
            let written = self.write(changes, Durability::Buffered).await;
            written.inspect_err(|error| progress.mark_broken(error))?;
            progress.set_marker_written();
        }
        progress.finish_write();
        Ok(())
    }

    async fn write(&self, changes: Vec<Change>, durability: Durability) -> Result<(), StoreError> {
        self.write_on(WriteThread::Writer, changes, durability).await
    }

    async fn write_on(
        &self,
        thread: WriteThread,
        changes: Vec<Change>,
        durability: Durability,
    ) -> Result<(), StoreError> {
        let direct = if thread == WriteThread::Caller { self.writer.write_if_idle(&changes, durability) } else { None };
        let written = match direct {
            Some(written) => written,
            None => self.writer.write(changes, durability).await,
        };
        self.syncs.fetch_add(u64::from(durability == Durability::Synced), Ordering::Relaxed);
        if durability == Durability::Synced && written.is_ok() {
            *self.last_sync.lock() = Some(Instant::now());
        }
        *self.last_write_error.lock() = written.as_ref().err().map(ToString::to_string);
        written
    }

    fn record(&self, segment: SegmentId) -> Result<Option<ChunkRecord>, StoreError> {
        self.context.database.chunk_record(segment)
    }

    /// Writes the chunk record. `trimmed` has the totals of the whole chunk, if only its kept cells were written.
    async fn write_sealed(
        &self,
        thread: WriteThread,
        segment: &OpenSegment,
        progress: &mut SegmentProgress,
        mut changes: Vec<Change>,
        commit: Bytes,
        trimmed: Option<(Tally, KeptCells)>,
    ) -> Result<Tally, StoreError> {
        let has_space = || self.space.require_free_space(self.context.pending_bytes()).is_ok();
        let synced = progress.sync_tables(segment.id, &self.context, has_space).await;
        let has_pending_tables = synced.inspect_err(|error| progress.mark_broken(error))?;
        fail_point!("staging-synced", |_| Err(StoreError::WriteFailed { why: "failpoint".to_owned() }));
        let is_alone = self.segments.count() == 1;
        let needs_pack = progress.needs_pack(&self.context, is_alone);
        let defers_pack = needs_pack && is_alone && self.may_defer_pack(segment);
        let _pin = if needs_pack && !defers_pack {
            let packed = self.packer.pack(segment.id, progress.take_for_pack()).await;
            let (location, pin) = packed.inspect_err(|error| progress.mark_broken(error))?;
            progress.set_packed(location);
            Some(pin)
        } else {
            None
        };
        changes.extend(segment.log_held(progress));
        let mut record = segment.record(progress, commit);
        if let Some((whole, kept)) = trimmed {
            (record.tally, record.kept) = (whole, Some(kept));
        }
        changes.extend(segment.seal_changes(progress, &record));
        let written = self.write_on(thread, changes, Durability::Synced).await;
        written.inspect_err(|error| progress.mark_broken(error))?;
        let tally = record.tally;
        progress.seal(record);
        self.segments.forget(segment.id);
        // An earlier ingestion would delay the record, because RocksDB blocks writes while it syncs the manifest.
        if has_pending_tables {
            self.ingester.sealed();
        }
        if defers_pack {
            self.defer_pack(segment.id, tally.length_bytes);
        }
        fail_point!("chunk-sealed", |_| Err(StoreError::WriteFailed { why: "failpoint".to_owned() }));
        Ok(tally)
    }

    /// Ingests all pending tables. Returns the chunks for which that fails, each with the cause. Blocks on disk I/O.
    fn ingest_pending(&self) -> Vec<(SegmentId, StoreError)> {
        let database = &self.context.database;
        let ingested = database.ingest_pending(&database.pending_segments());
        if ingested.is_ok() { Vec::new() } else { self.retry_ingestions() }
    }

    /// Repeats the failed ingestions one by one. Returns the chunks for which that fails, each with the cause. Blocks
    /// on disk I/O.
    fn retry_ingestions(&self) -> Vec<(SegmentId, StoreError)> {
        let database = &self.context.database;
        let failure = |segment| Some((segment, database.ingest_pending(&[segment]).err()?));
        database.failed_segments().into_iter().filter_map(failure).collect()
    }

    /// Calls `visit` with the record of every sealed chunk. Blocks on disk I/O.
    fn for_each_record(&self, mut visit: impl FnMut(&ChunkRecord)) -> Result<(), StoreError> {
        let database = &self.context.database;
        let family = database.logged(LoggedFamily::Chunks);
        let mut records = database.rocks().raw_iterator_cf_opt(&family, settings::scan());
        let prefix = chunks::record_prefix();
        records.seek(&prefix);
        while let Some((_, value)) = records.item().filter(|(key, _)| key.starts_with(&prefix)) {
            visit(&ChunkRecord::decode(value)?);
            records.next();
        }
        records.status().map_err(|error| read_failure(&error))
    }
}

fn drop_last<T>(mut shared: Arc<T>) {
    while let Err(in_use) = Arc::try_unwrap(shared) {
        shared = in_use;
        std::thread::park_timeout(CLOSE_POLL_INTERVAL);
    }
}

fn start_writer(options: &StoreOptions, database: &Arc<Database>, fatal: &FatalSignal) -> Result<Writer, StoreError> {
    Writer::start(Arc::clone(database), options.shares.write_queue_bytes, options.syncing, fatal.clone())
}

impl Drop for Store {
    fn drop(&mut self) {
        self.context.table_tasks.wait();
    }
}

/// Returns the chunk's tally if a repeated seal matches the existing record, and an error otherwise.
fn check_repeated_seal(target: &Target, record: &ChunkRecord, expected: &Tally) -> Result<Tally, StoreError> {
    if !is_same_writer(record.transaction, target.transaction) || record.chunk_index != target.chunk_index {
        return Err(StoreError::AlreadySealed { segment: target.segment });
    }
    if record.tally == *expected { Ok(record.tally) } else { Err(mismatch(&record.tally, expected)) }
}

fn mismatch(held: &Tally, expected: &Tally) -> StoreError {
    let why = format!(
        "the stored chunk (cells: {}, bytes: {}) does not match the writer's totals (cells: {}, bytes: {}){}",
        held.cells,
        held.length_bytes,
        expected.cells,
        expected.length_bytes,
        if held.digest == expected.digest { "" } else { "; the digests differ" },
    );
    StoreError::SealMismatch { why }
}
