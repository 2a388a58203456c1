//! The chunk store of one device, built on RocksDB. `node/DESIGN.md` describes its segment states and key spaces.
//!
//! Cells are stored in two ways. *Logged* cells go through the write-ahead log into the newest *generation* of the
//! `cells` column family. *Bulk* cells are written to table files, which are ingested into a `files-N` family.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_codec::Frame;
use cairn_proto::ids::{SegmentId, TransactionId};
use parking_lot::Mutex;

mod cells;
mod change;
mod chunk_record;
mod database;
mod deletion;
mod error;
mod generations;
mod ingestions;
mod inspection;
mod inventory;
mod key;
mod mending;
mod moving;
mod open_segment;
mod open_segments;
mod opening;
mod placement;
mod rebuilder;
mod reclaim;
mod record_copies;
mod recovery;
mod reservation;
mod sealing;
mod settings;
mod space;
mod staging;
mod system;
mod table_check;
mod tally;
mod verification;
mod writer;

pub use cells::Cells;
pub use error::StoreError;
pub use inspection::{Inspected, Inspector};
pub use inventory::{InventoryPage, ListedChunk};
pub use key::Position;
pub use mending::Mending;
pub use placement::BULK_FROM_BYTES;
pub use record_copies::RecordCopy;
pub use settings::{Compression, MemoryShares};
pub use space::Usage;
pub use table_check::TableReport;
pub(crate) use tally::CellMark;
pub use tally::Tally;
pub use verification::{ScanStep, Verdict};
pub use writer::LogSyncing;

use crate::fatal::Fatal;
use change::{Change, LoggedFamily};
use chunk_record::ChunkRecord;
use database::Database;
use key::chunks;
use open_segment::{OpenSegment, SegmentProgress, StoreContext};
use open_segments::OpenSegments;
pub(crate) use rebuilder::rebuilder;
use reclaim::Reclaimer;
use space::Space;
use staging::StagingArea;
use table_check::Suspects;
use writer::{Durability, Writer};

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
    /// Payload bytes of a chunk that go through the write-ahead log before further rows go directly to tables. A node
    /// uses [`BULK_FROM_BYTES`].
    pub bulk_from_bytes: u64,
    /// The compression of newly written cells. Existing cells stay readable regardless of this setting.
    pub compression: Compression,
    /// Whether the write-ahead log is synced.
    pub syncing: LogSyncing,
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
    /// refused.
    pub attempt: u32,
}

/// The chunk store of one device. Dropping the store waits for its background threads, but acknowledged data does not
/// depend on a clean shutdown.
pub struct Store {
    // Field order matters: the background threads must release the database first.
    writer: Writer,
    reclaimer: Reclaimer,
    context: Arc<StoreContext>,
    segments: OpenSegments,
    space: Space,
    sealed_chunks: AtomicU64,
    failing: Mutex<Option<String>>,
    /// Held while the record of a sealed chunk is changed or deleted.
    sealed_changes: tokio::sync::Mutex<()>,
    suspects: Mutex<Suspects>,
}

impl Store {
    /// Opens the store and discards the unsealed data of the previous process. Blocks on disk I/O.
    pub fn open(options: &StoreOptions, fatal: Fatal) -> Result<Self, StoreError> {
        let unreadable = |error| recovery::refused_if_unreadable(&options.database, error);
        let database =
            Arc::new(Database::open(&options.database, options.shares, options.compression).map_err(unreadable)?);
        recovery::check_owner(&database, &options.owner).map_err(unreadable)?;
        let staging = StagingArea::open(&options.staging, options.shares.staging_files, options.compression)?;
        let recovered = recovery::recover(&database).map_err(unreadable)?;
        let reclaimer = Reclaimer::start(Arc::clone(&database), fatal.clone())?;
        for &(segment, bytes) in &recovered.dropped {
            reclaimer.dropped(segment, bytes);
        }
        reclaimer.left_over(recovered.left_over);
        if !recovered.dropped.is_empty() {
            tracing::info!(segments = recovered.dropped.len(), "discarded unsealed segments from the previous run");
        }
        Ok(Self {
            writer: start_writer(options, &database, &fatal)?,
            reclaimer,
            segments: OpenSegments::default(),
            space: Space::open(Arc::clone(&database), options.limit_bytes, options.shares.headroom_bytes())?,
            context: Arc::new(StoreContext {
                database,
                staging,
                ingestions: Arc::default(),
                bulk_from_bytes: options.bulk_from_bytes,
                fatal,
            }),
            sealed_chunks: AtomicU64::new(recovered.sealed_chunks),
            failing: Mutex::new(None),
            sealed_changes: tokio::sync::Mutex::default(),
            suspects: Mutex::default(),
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
        self.let_in(&frames)?;
        let segment = self.open_segment(target, may_open)?;
        let mut progress = segment.progress().await;
        segment.require_writing(&progress)?;
        segment.accept_attempt(&mut progress, target.attempt)?;
        let changes = self.absorb(&segment, &mut progress, frames).await?;
        self.write_buffered(&segment, &mut progress, changes).await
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
        Ok(Cells::new(Arc::clone(&self.context.database), segment, chunk_index, record.placement))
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
        if let Err(error) = progress.close_tables_through(last_stripe, &self.context).await {
            progress.break_off(&error);
            return Err(error);
        }
        Ok(segment.cells(&progress, &self.context))
    }

    /// Returns the index of the segment's sealed chunk in this store, if any.
    pub fn chunk_index(&self, segment: SegmentId) -> Result<Option<u8>, StoreError> {
        Ok(self.record(segment)?.map(|record| record.chunk_index))
    }

    /// Returns the store's used space and storage limit.
    pub fn usage(&self) -> Result<Usage, StoreError> {
        self.space.usage(self.context.staging.staged_bytes())
    }

    /// Returns the space reserved for further writes to open segments.
    pub fn expected_bytes(&self) -> u64 {
        self.segments.expected_bytes()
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
        if let Some(why) = self.failing.lock().clone() {
            return Some(why);
        }
        self.require_room().err().map(|error| error.to_string())
    }

    /// Returns true if the database was opened with lossy recovery, so that chunks may be missing cells.
    pub fn has_gaps(&self) -> bool {
        self.context.database.has_gaps()
    }

    /// Returns the number of sealed chunks.
    pub fn sealed_chunks(&self) -> u64 {
        self.sealed_chunks.load(Ordering::Relaxed)
    }

    /// Fails if there is not enough free space for a small write.
    pub fn require_room(&self) -> Result<(), StoreError> {
        self.space.require_room(self.context.staging.staged_bytes())
    }

    /// Returns the number of segments that are open for writing.
    pub fn open_segments(&self) -> usize {
        self.segments.count()
    }

    fn let_in(&self, frames: &[Frame]) -> Result<(), StoreError> {
        let bytes = frames.iter().map(|frame| frame.bytes().len() as u64).sum();
        self.space.let_in(bytes, self.context.staging.staged_bytes())
    }

    fn open_segment(
        &self,
        target: &Target,
        may_open: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<Arc<OpenSegment>, StoreError> {
        let database = &self.context.database;
        let newest = || database.newest_generation();
        self.segments.open(target.segment, target.transaction, target.chunk_index, newest, || {
            match self.record(target.segment)? {
                Some(_) => Err(StoreError::AlreadySealed { segment: target.segment }),
                None => may_open(),
            }
        })
    }

    async fn absorb(
        &self,
        segment: &OpenSegment,
        progress: &mut SegmentProgress,
        frames: Vec<Frame>,
    ) -> Result<Vec<Change>, StoreError> {
        let absorbed = segment.absorb(progress, frames, &self.context).await;
        absorbed.inspect_err(|error| progress.break_off(error))
    }

    async fn write_buffered(
        &self,
        segment: &OpenSegment,
        progress: &mut SegmentProgress,
        mut changes: Vec<Change>,
    ) -> Result<(), StoreError> {
        if !changes.is_empty() {
            changes.extend(segment.note(progress));
            let written = self.write(changes, Durability::Buffered).await;
            written.inspect_err(|error| progress.break_off(error))?;
            progress.noted();
        }
        progress.settle();
        Ok(())
    }

    async fn write(&self, changes: Vec<Change>, durability: Durability) -> Result<(), StoreError> {
        let written = self.writer.write(changes, durability).await;
        *self.failing.lock() = written.as_ref().err().map(ToString::to_string);
        written
    }

    fn record(&self, segment: SegmentId) -> Result<Option<ChunkRecord>, StoreError> {
        let bytes = self.context.database.record(LoggedFamily::Chunks, &chunks::record(segment))?;
        bytes.map(|bytes| ChunkRecord::decode(&bytes)).transpose()
    }
}

fn start_writer(options: &StoreOptions, database: &Arc<Database>, fatal: &Fatal) -> Result<Writer, StoreError> {
    Writer::start(Arc::clone(database), options.shares.write_queue_bytes, options.syncing, fatal.clone())
}

impl Drop for Store {
    fn drop(&mut self) {
        self.context.ingestions.wait();
    }
}
