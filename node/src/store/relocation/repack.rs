//! Copying of chunks into a new pack. A *merge* does that to reduce the number of tables, and a *rewrite* to free the
//! space of deleted members. The pack is ingested first, then the records change, and then the sources are dropped.
//!
//! RocksDB's compactions are not used, because one damaged block would make the database refuse all writes.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use cairn_proto::ids::{SegmentId, TransactionId};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;

use super::ObsoleteRows;
use super::deferred_pack::DeferredChunks;
use crate::store::database::change::Change;
use crate::store::database::writer::Durability;
use crate::store::error::StoreError;
use crate::store::format::chunk_record::ChunkRecord;
use crate::store::format::families::LoggedFamily;
use crate::store::format::key::{CellKey, RowSpan};
use crate::store::format::placement::{BulkLocation, Placement};
use crate::store::integrity::verification::ChunkVerifier;
use crate::store::space::reclaim::{drop_empty, drop_if_unused};
use crate::store::tables::catalog::{Pin, Source};
use crate::store::tables::pack::PackWriter;
use crate::store::writing::open_segment::task_failure;
use crate::store::{Store, VerifyResult};

/// Maximum number of records changed in one batch.
const BATCH_RECORDS: usize = 256;

/// The requests to the task that calls [`Store::repack`].
#[derive(Default)]
pub(crate) struct RepackRequests {
    lacks_space: AtomicBool,
    pub(super) deferred: Mutex<DeferredChunks>,
    pub(super) changed: Notify,
}

/// A chunk whose cells were copied.
struct CopiedChunk {
    segment: SegmentId,
    /// The writer and placement in the record. The copy is discarded if they change.
    before: (TransactionId, Placement),
    after: Option<BulkLocation>,
    /// The copied cells of a chunk that had only logged cells.
    logged: Vec<CellKey>,
}

impl Store {
    /// Runs one merge of small tables or logged chunks, or one rewrite of tables with deleted chunks. Returns false if
    /// none is due or `pause` interrupted it. One blocking thread of a Tokio runtime must call
    /// this regularly.
    ///
    /// `pause` is called as in [`Self::verify`]. A damaged chunk stays in place, and is passed to `on_damage` with its
    /// index and the cause. So is a chunk whose table cannot be ingested, which every call tries again.
    pub fn repack(
        &self,
        pause: &dyn Fn(u64) -> bool,
        on_damage: &mut dyn FnMut(SegmentId, u8, &str),
    ) -> Result<bool, StoreError> {
        let (database, runtime) = (&self.context.database, Handle::current());
        for (segment, error) in self.retry_ingestions() {
            let _changing = self.record_lock.blocking_lock();
            if let Some(record) = self.record(segment)? {
                on_damage(segment, record.chunk_index, &error.to_string());
            }
        }
        if !database.has_packs() && !self.enable_packs()? {
            return Ok(false);
        }
        runtime.block_on(self.drop_empty_packs())?;
        let (sources, is_merge) = self.select_sources()?;
        if sources.is_empty() {
            return self.write_deferred_pack(pause, on_damage);
        }
        runtime.block_on(self.await_queued_records())?;
        let (pin, mut segments) = (Pin::default(), BTreeSet::new());
        for source in &sources {
            database.catalog().pin(source.id, &pin);
            segments.extend(if source.is_pack { database.members(source.id)? } else { vec![source.id] });
        }
        let Some(copied) = self.move_to_pack(&segments, is_merge, pause, on_damage)? else { return Ok(false) };
        for source in sources.iter().filter(|source| source.is_pack) {
            drop_if_unused(database, source)?;
            if copied == 0 {
                database.catalog().set_aside(source.id);
            }
        }
        Ok(true)
    }

    /// Waits until [`Self::repack`] has urgent work.
    pub(crate) async fn repack_requested(&self) {
        self.repack.changed.notified().await;
    }

    /// Frees the space of deleted cells now, even at a high cost. Does not block.
    pub(crate) fn expedite_reclaim(&self) {
        self.reclaimer.expedite();
        self.repack.lacks_space.store(true, Ordering::Relaxed);
        self.repack.changed.notify_one();
    }

    /// Drops the packs whose members are all gone.
    pub(crate) async fn drop_empty_packs(&self) -> Result<(), StoreError> {
        let empty = self.context.database.catalog().empty_packs();
        if empty.is_empty() {
            return Ok(());
        }
        self.await_queued_records().await?;
        let task = self.context.spawn_table_task(move |context| drop_empty(&context.database, &empty));
        task.await.map_err(|error| task_failure(&error))?
    }

    fn enable_packs(&self) -> Result<bool, StoreError> {
        let database = &self.context.database;
        if self.space.copy_bytes()? > 0 {
            database.enable_packs()?;
            tracing::info!(dir = %database.dir().display(), "packs are enabled");
        }
        Ok(database.has_packs())
    }

    /// Waits until the packs that were unpinned can gain no member. A cancelled seal releases its pin while its record
    /// may still be queued.
    async fn await_queued_records(&self) -> Result<(), StoreError> {
        self.writer.write(Vec::new(), Durability::Buffered).await
    }

    /// Returns the sources of the next pack, and true if it is a merge.
    fn select_sources(&self) -> Result<(Vec<Source>, bool), StoreError> {
        let (database, sizes) = (&self.context.database, &self.context.sizes);
        let (pack_bytes, free_bytes) = (sizes.pack_bytes(database.bulk_bytes()), self.space.copy_bytes()?);
        let is_urgent = self.repack.lacks_space.swap(false, Ordering::Relaxed);
        let sparse = database.catalog().select_rewrite(pack_bytes, free_bytes, is_urgent, Instant::now());
        if !sparse.is_empty() || database.bulk_tables() <= sizes.budget {
            return Ok((sparse, false));
        }
        if !self.has_space_to_merge(pack_bytes)? {
            return Ok((Vec::new(), true));
        }
        Ok((database.catalog().select_merge(pack_bytes, usize::try_from(sizes.budget).unwrap_or(usize::MAX)), true))
    }

    /// Returns false if a merge, which frees nothing, would take the last space from writers.
    fn has_space_to_merge(&self, pack_bytes: u64) -> Result<bool, StoreError> {
        self.usage().map(|usage| usage.used_bytes + 2 * pack_bytes <= usage.limit_bytes)
    }

    /// Merges the logged chunks of lone seals. Returns false if they do not fill a pack, or if interrupted.
    fn write_deferred_pack(
        &self,
        pause: &dyn Fn(u64) -> bool,
        on_damage: &mut dyn FnMut(SegmentId, u8, &str),
    ) -> Result<bool, StoreError> {
        let pack_bytes = self.context.sizes.deferred_pack_bytes(self.context.database.bulk_bytes());
        let Some(segments) = self.repack.deferred.lock().select(pack_bytes) else { return Ok(false) };
        if !self.has_space_to_merge(pack_bytes)? || self.move_to_pack(&segments, true, pause, on_damage)?.is_none() {
            return Ok(false);
        }
        self.repack.deferred.lock().remove(&segments);
        Ok(true)
    }

    /// Moves chunks to a new pack. Returns the number of chunks that it copied, or `None` if interrupted.
    fn move_to_pack(
        &self,
        segments: &BTreeSet<SegmentId>,
        is_merge: bool,
        pause: &dyn Fn(u64) -> bool,
        on_damage: &mut dyn FnMut(SegmentId, u8, &str),
    ) -> Result<Option<usize>, StoreError> {
        let mut pack = PackWriter::begin(&self.context.database, &self.context.staging)?;
        let Some(copied) = self.copy_chunks(segments, &mut pack, pause, on_damage)? else { return Ok(None) };
        // If most chunks were deleted meanwhile, the pack is small and may need another merge.
        let is_merged = is_merge && 2 * copied.len() >= segments.len();
        let _ingested = (!copied.is_empty()).then(|| pack.ingest(is_merged)).transpose()?;
        for group in copied.chunks(BATCH_RECORDS) {
            Handle::current().block_on(self.switch_to_copies(group))?;
        }
        Ok(Some(copied.len()))
    }

    /// Verifies chunks and adds their cells to `pack`. Returns the intact chunks, or `None` if interrupted.
    fn copy_chunks(
        &self,
        segments: &BTreeSet<SegmentId>,
        pack: &mut PackWriter<'_>,
        pause: &dyn Fn(u64) -> bool,
        on_damage: &mut dyn FnMut(SegmentId, u8, &str),
    ) -> Result<Option<Vec<CopiedChunk>>, StoreError> {
        let (database, mut copied) = (&self.context.database, Vec::new());
        for &segment in segments {
            let Some(record) = self.record(segment)?.filter(|record| self.is_movable(record)) else { continue };
            let (bulk, mut logged) = (record.placement.bulk, Vec::new());
            let result = ChunkVerifier::verify(database, segment, &record, pause, &mut |key, frame| {
                logged.extend(bulk.is_none().then_some(*key));
                pack.put(key, frame)
            })?;
            let after = pack.end_member(bulk.map_or(RowSpan::ALL.first, |bulk| bulk.first));
            match result {
                VerifyResult::Intact(_) if pause(0) => {
                    copied.push(CopiedChunk { segment, before: (record.transaction, record.placement), after, logged });
                }
                VerifyResult::Damaged { chunk_index, why, .. } => {
                    let _changing = self.record_lock.blocking_lock();
                    if self.record(segment)? == Some(record) {
                        let member = bulk.and_then(|bulk| bulk.packed);
                        database.catalog().set_aside(member.map_or(segment, |member| member.pack));
                        on_damage(segment, chunk_index, &why);
                    }
                }
                _ => return Ok(None),
            }
        }
        Ok(Some(copied))
    }

    /// Returns false for a logged chunk that a trim or an evacuation may be changing.
    fn is_movable(&self, record: &ChunkRecord) -> bool {
        let is_current = record.placement.generation == self.context.database.current_generation();
        record.placement.bulk.is_some() || (record.kept.is_none() && is_current)
    }

    /// Points the unchanged records to the copies, and drops the chunks' own tables or copied logged cells.
    async fn switch_to_copies(&self, copied: &[CopiedChunk]) -> Result<(), StoreError> {
        let changing = self.record_lock.lock().await;
        let (mut changes, mut obsolete, mut unlogged) = (Vec::new(), Vec::new(), Vec::new());
        for &CopiedChunk { segment, before, after, ref logged } in copied {
            let unchanged = self.record(segment)?.filter(|record| (record.transaction, record.placement) == before);
            let Some(mut record) = unchanged.filter(|record| self.is_movable(record)) else { continue };
            if let Placement { bulk: None, generation, logged_bytes, .. } = record.placement {
                let family = LoggedFamily::Cells(generation);
                changes.extend(logged.iter().map(|key| Change::Delete { family, key: key.to_vec() }));
                unlogged.push((segment, logged_bytes));
                record.placement = Placement { generation, ..Placement::default() };
            }
            obsolete.extend(record.placement.bulk.map(|bulk| ObsoleteRows { segment, bulk, rows: RowSpan::ALL }));
            record.placement.bulk = after;
            changes.push(Change::chunk_record(segment, &record));
            self.damaged_tables.lock().remove(&segment);
        }
        let tables = self.switch_records(changes, obsolete, Durability::Synced).await?;
        drop(changing);
        self.reclaimer.all_dropped(&unlogged);
        self.drop_obsolete(tables).await
    }
}
