use std::sync::Arc;

use cairn_proto::ids::{SegmentId, SessionId, TransactionId};
use fail::fail_point;
use rocksdb::{Direction, IteratorMode, ReadOptions};

use super::database::Database;
use super::database::change::Change;
use super::database::writer::Durability;
use super::error::StoreError;
use super::format::chunk_record::ChunkRecord;
use super::format::families::LoggedFamily;
use super::format::key::{chunks, end_of_cells, first_cell};
use super::format::placement::Placement;
use super::format::rebuild_transaction::is_rebuilt_after;
use super::space::reclaim::drop_tables;
use super::writing::open_segment::task_failure;
use super::writing::open_segments::DeletionFence;
use super::{OpenSegment, Store, Target};

/// Maximum number of logged cells that are deleted key by key. Range deletions are avoided for small segments, because
/// many range tombstones slow down every read.
const MAX_POINT_DELETIONS: u64 = 64;

/// Maximum number of segments deleted in one write batch.
const DELETE_BATCH_SEGMENTS: usize = 256;

/// A segment to delete, with the location of its cells.
struct PendingDeletion {
    segment: SegmentId,
    placement: Placement,
    /// The session that sealed the segment, or `None` if it is unsealed.
    sealed_by: Option<SessionId>,
}

impl Store {
    /// Deletes sealed and unsealed segments, as decided by the master at Raft log index `deleted_at`.
    ///
    /// Segments that do not exist, or that were rebuilt at a later log index, are skipped. The deletion is durable on
    /// return, even if a concurrent call started it. The space is reclaimed shortly afterwards.
    pub async fn delete(&self, segments: &[SegmentId], deleted_at: u64) -> Result<(), StoreError> {
        for group in segments.chunks(DELETE_BATCH_SEGMENTS) {
            let closed = group.iter().filter_map(|segment| self.segments.close(*segment, deleted_at));
            let closed: Vec<Arc<OpenSegment>> = closed.collect();
            self.drop_closed(&closed).await?;
            self.delete_sealed(group, |writer| !is_rebuilt_after(writer, deleted_at)).await?;
        }
        Ok(())
    }

    /// Deletes the chunk that `writer` sealed. The caller must have verified an equal chunk on another device.
    pub(crate) async fn delete_duplicate(&self, segment: SegmentId, writer: TransactionId) -> Result<(), StoreError> {
        self.delete_sealed(&[segment], |found| found == writer).await
    }

    /// Returns true if the segment was deleted recently.
    pub(crate) fn was_deleted(&self, segment: SegmentId) -> bool {
        self.segments.was_deleted(segment)
    }

    /// Discards a session's unsealed segments. The caller must end the session first.
    pub async fn drop_session(&self, session: SessionId) -> Result<(), StoreError> {
        for group in self.segments.close_session(session).chunks(DELETE_BATCH_SEGMENTS) {
            self.drop_closed(group).await?;
        }
        Ok(())
    }

    /// Allows a deleted segment to be written again, so that one of its chunks can be rebuilt in this store.
    pub fn readmit(&self, segment: SegmentId) {
        self.segments.readmit(segment);
    }

    /// Discards a transaction's unsealed cells of a segment. The segment can be written again afterwards.
    pub async fn drop_unsealed(&self, target: &Target) -> Result<(), StoreError> {
        self.drop_closed(self.segments.take(target.segment, target.transaction).as_slice()).await
    }

    /// Discards the segment's unsealed cells if `target` replaces their chunk. The segment stays open meanwhile, so
    /// delayed cells of the earlier chunk cannot open it again. After a failure it accepts no more cells.
    pub(super) async fn drop_replaced_chunk(&self, target: &Target) -> Result<(), StoreError> {
        let segment = target.segment;
        let Some(open) = self.segments.get(segment).filter(|open| open.is_replaced_by(target)) else { return Ok(()) };
        let mut progress = open.progress().await;
        if open.is_replaced_by(target) && !progress.has_ended() {
            progress.drop_cells().await;
            self.delete_stored(&[PendingDeletion { segment, placement: progress.placement(), sealed_by: None }])
                .await?;
            open.reset(&mut progress, target);
        }
        Ok(())
    }

    /// Discards the cells of closed segments. Waits for in-flight writes, and keeps a segment that such a write seals.
    async fn drop_closed(&self, closed: &[Arc<OpenSegment>]) -> Result<(), StoreError> {
        let mut unsealed = Vec::with_capacity(closed.len());
        for open in closed {
            let mut progress = open.progress().await;
            if !progress.drop_cells().await {
                unsealed.push((open, progress.placement()));
            }
        }
        if unsealed.is_empty() {
            return Ok(());
        }
        let _changing = self.record_lock.lock().await;
        // A concurrent call may already have discarded a segment, and a new writer may have stored cells since.
        let left = unsealed.into_iter().filter(|(open, _)| self.segments.is_closed(open));
        let to_delete =
            left.map(|(open, placement)| PendingDeletion { segment: open.id, placement, sealed_by: None }).collect();
        self.apply_deletions(to_delete).await
    }

    async fn delete_sealed(
        &self,
        segments: &[SegmentId],
        is_obsolete: impl Fn(TransactionId) -> bool,
    ) -> Result<(), StoreError> {
        let _changing = self.record_lock.lock().await;
        let mut to_delete = Vec::new();
        for &segment in segments {
            // Read under the lock, so that only one of two concurrent deletions finds the record.
            let record = self.record(segment)?.filter(|record| is_obsolete(record.transaction));
            if let Some(ChunkRecord { placement, transaction, .. }) = record {
                to_delete.push(PendingDeletion { segment, placement, sealed_by: Some(transaction.session) });
            }
        }
        self.apply_deletions(to_delete).await
    }

    /// Deletes the given segments. The caller must have held `record_lock` since it looked them up.
    async fn apply_deletions(&self, to_delete: Vec<PendingDeletion>) -> Result<(), StoreError> {
        if to_delete.is_empty() {
            return Ok(());
        }
        self.delete_stored(&to_delete).await?;
        for unsealed in to_delete.iter().filter(|pending| pending.sealed_by.is_none()) {
            self.segments.forget(unsealed.segment);
        }
        if let Err(error) = self.drop_empty_packs().await {
            tracing::warn!(%error, "cannot drop the packs of deleted chunks; retrying later");
        }
        Ok(())
    }

    /// Deletes the records, logged cells and own tables of segments.
    async fn delete_stored(&self, to_delete: &[PendingDeletion]) -> Result<(), StoreError> {
        let changes = to_delete.iter().flat_map(|segment| segment.changes(&self.context.database)).collect();
        let tables: Vec<(u32, SegmentId)> =
            to_delete.iter().filter_map(|pending| Some((pending.placement.own_family()?, pending.segment))).collect();
        let fence = self.segments.fence(tables.iter().map(|(_, segment)| *segment).collect());
        self.write(changes, Durability::Synced).await?;
        fail_point!("chunks-deleted");
        for PendingDeletion { segment, placement, .. } in to_delete {
            self.reclaimer.dropped(*segment, placement.logged_bytes);
        }
        self.delete_tables(tables, fence).await
    }

    /// Deletes the tables of each segment from its bulk family. Runs on the blocking thread pool, because each segment
    /// costs a sync of the manifest.
    async fn delete_tables(&self, tables: Vec<(u32, SegmentId)>, fence: DeletionFence) -> Result<(), StoreError> {
        if tables.is_empty() {
            return Ok(());
        }
        let deletion = self.context.spawn_table_task(move |context| {
            let _fence = fence;
            tables.into_iter().try_for_each(|(family, segment)| drop_tables(&context.database, family, segment))
        });
        deletion.await.map_err(|error| task_failure(&error))?
    }
}

impl PendingDeletion {
    /// Returns the changes that delete the segment. The record and the logged cells are deleted in one batch, so a
    /// record never references missing cells. Tables are deleted afterwards; recovery removes tables that have no
    /// record.
    fn changes(&self, database: &Database) -> Vec<Change> {
        let family = LoggedFamily::Chunks;
        let mut changes = self.cell_changes(database);
        match self.sealed_by {
            None => changes.push(Change::Delete { family, key: chunks::open(self.segment) }),
            Some(session) => changes.extend([
                Change::Delete { family, key: chunks::record(self.segment) },
                Change::Delete { family, key: chunks::of_session(session, self.segment) },
            ]),
        }
        changes
    }

    /// Returns the changes that delete the segment's cells from every generation. An interrupted move or repair may
    /// have left cells outside the generation in the record.
    fn cell_changes(&self, database: &Database) -> Vec<Change> {
        database.generations().into_iter().flat_map(|generation| self.changes_in(database, generation)).collect()
    }

    fn changes_in(&self, database: &Database, generation: u32) -> Vec<Change> {
        let family = LoggedFamily::Cells(generation);
        let whole_range =
            || Change::DeleteRange { family, from: first_cell(self.segment).to_vec(), to: end_of_cells(self.segment) };
        if self.placement.logged_cells > MAX_POINT_DELETIONS {
            return vec![whole_range()];
        }
        let Some(cells) = database.generation(generation) else { return Vec::new() };
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(end_of_cells(self.segment));
        options.fill_cache(false);
        let from = first_cell(self.segment);
        let keys = database.rocks().iterator_cf_opt(&cells, options, IteratorMode::From(&from, Direction::Forward));
        let single: Result<Vec<Change>, _> =
            keys.map(|entry| entry.map(|(key, _)| Change::Delete { family, key: key.into_vec() })).collect();
        // Fall back to a range deletion if a damaged table prevents listing the keys.
        single.unwrap_or_else(|_| vec![whole_range()])
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::pin::pin;

    use futures_util::FutureExt;

    use crate::fixtures::{Chunk, at, open, payload};
    use crate::store::{ScanStep, Store, StoreError, Target, rebuild_transaction};

    /// Returns a chunk of the same segment, as written by a rebuild requested at log index `ordered_at`.
    fn rebuilt(chunk: &Chunk, ordered_at: u64) -> Chunk {
        let target = Target { transaction: rebuild_transaction(ordered_at), ..chunk.target };
        Chunk { target, cells: BTreeMap::new() }
    }

    async fn write(store: &Store, chunk: &mut Chunk) -> Result<(), StoreError> {
        let frame = chunk.cell(at(0, 0), &payload(7, 700));
        chunk.put(store, vec![frame]).await
    }

    #[tokio::test]
    async fn repeated_delete_waits_and_keeps_later_rebuild() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let mut chunk = Chunk::new(1);
        write(&store, &mut chunk).await.unwrap();
        let Target { segment, transaction, chunk_index, .. } = chunk.target;
        let written = store.segments.find(segment, transaction, chunk_index).unwrap().unwrap();
        // Simulate a write that is blocked on the disk.
        let stalled = written.progress().await;
        let to_delete = [segment];
        let (mut first, mut again) = (pin!(store.delete(&to_delete, 5)), pin!(store.delete(&to_delete, 5)));
        assert!(first.as_mut().now_or_never().is_none());
        assert!(again.as_mut().now_or_never().is_none(), "the second deletion must wait until the cells are gone");

        store.readmit(segment);
        let mut rebuilt = rebuilt(&chunk, 6);
        let early = write(&store, &mut rebuilt).await;
        assert!(matches!(early, Err(StoreError::Broken { .. })), "{early:?}");
        drop(stalled);
        first.await.unwrap();
        write(&store, &mut rebuilt).await.unwrap();
        rebuilt.seal(&store).await.unwrap();
        again.await.unwrap();
        rebuilt.assert_reads(&rebuilt.sealed(&store).unwrap());
    }

    #[tokio::test]
    async fn interrupted_delete_is_completed_by_retry() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let mut chunk = Chunk::new(1);
        write(&store, &mut chunk).await.unwrap();
        let to_delete = [chunk.target.segment];
        {
            let _changing = store.record_lock.lock().await;
            assert!(pin!(store.delete(&to_delete, 5)).now_or_never().is_none());
        }
        assert!(matches!(store.scan_generation(0, &[]), ScanStep::End(1..)));
        store.delete(&to_delete, 5).await.unwrap();
        assert_eq!(store.scan_generation(0, &[]), ScanStep::End(0));
    }

    #[tokio::test]
    async fn abandoned_rebuild_must_be_dropped_before_the_next_one_writes() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let mut abandoned = rebuilt(&Chunk::new(1), 6);
        let mut next = rebuilt(&abandoned, 7);
        write(&store, &mut abandoned).await.unwrap();
        {
            let _changing = store.record_lock.lock().await;
            assert!(pin!(store.drop_unsealed(&abandoned.target)).now_or_never().is_none());
        }
        let early = write(&store, &mut next).await;
        assert!(matches!(early, Err(StoreError::Broken { .. })), "{early:?}");
        // A failed rebuild cleans up with this call.
        store.drop_unsealed(&next.target).await.unwrap();
        assert_eq!(store.scan_generation(0, &[]), ScanStep::End(0));
        write(&store, &mut next).await.unwrap();
        next.seal(&store).await.unwrap();
        next.assert_reads(&next.sealed(&store).unwrap());
    }

    #[tokio::test]
    async fn concurrent_deletes_decrement_chunk_count_once() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let mut chunk = Chunk::new(1);
        write(&store, &mut chunk).await.unwrap();
        chunk.seal(&store).await.unwrap();
        let to_delete = [chunk.target.segment];
        let changing = store.record_lock.lock().await;
        let (mut first, mut again) = (pin!(store.delete(&to_delete, 5)), pin!(store.delete(&to_delete, 5)));
        assert!(first.as_mut().now_or_never().is_none() && again.as_mut().now_or_never().is_none());
        drop(changing);
        first.await.unwrap();
        again.await.unwrap();
        assert_eq!(store.sealed_chunks(), 0);
    }
}
