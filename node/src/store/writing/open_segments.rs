use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};

use cairn_proto::ids::{SegmentId, SessionId, TransactionId};
use parking_lot::{Mutex, MutexGuard};

use super::open_segment::OpenSegment;
use super::suspended_chunk::SuspendedChunk;
use crate::recent_ids::RecentIds;
use crate::store::error::StoreError;
use crate::store::format::rebuild_transaction::is_rebuilt_after;
use crate::store::space::reservation::Reservations;

/// Maximum number of open segments per store.
const MAX_OPEN_SEGMENTS: usize = 16_384;

/// Maximum number of deleted segments to remember, so that delayed cells cannot recreate them.
const MAX_DELETED_SEGMENTS: usize = 65_536;

/// The registry of a store's open segments and recently deleted segment ids.
pub(crate) struct OpenSegments {
    /// Held while a segment is opened, which can read from disk, and by the changes that must not race with that.
    opening: Mutex<()>,
    /// Never held during disk I/O.
    state: Mutex<OpenSegmentTable>,
    pub(crate) reservations: Reservations,
}

struct OpenSegmentTable {
    open: HashMap<SegmentId, Arc<OpenSegment>>,
    /// Segments that no longer accept cells. An entry stays until its cells are deleted or a concurrent seal completes.
    /// No segment is in both `open` and `closed`.
    closed: HashMap<SegmentId, Arc<OpenSegment>>,
    dropped: RecentIds<SegmentId>,
    /// The segments of each `DeletionFence`. Each running deletion or relocation has one.
    fenced: Vec<Weak<HashSet<SegmentId>>>,
}

/// A guard that keeps segments from being opened while their tables are deleted. Otherwise the deletion could remove
/// the table of a rebuilt chunk.
pub(crate) struct DeletionFence {
    _segments: Arc<HashSet<SegmentId>>,
}

impl Default for OpenSegments {
    fn default() -> Self {
        let dropped = RecentIds::with_limit(MAX_DELETED_SEGMENTS);
        let table = OpenSegmentTable { open: HashMap::new(), closed: HashMap::new(), dropped, fenced: Vec::new() };
        Self { opening: Mutex::default(), state: Mutex::new(table), reservations: Reservations::default() }
    }
}

impl OpenSegments {
    /// Creates a registry with the segments that the previous process suspended.
    pub(crate) fn resuming(suspended: HashMap<SegmentId, SuspendedChunk>) -> Self {
        let mut segments = Self::default();
        for (id, chunk) in suspended {
            let open = OpenSegment::resume(id, &chunk, segments.reservations.begin());
            segments.state.get_mut().open.insert(id, Arc::new(open));
        }
        segments
    }

    /// Returns the open segment, or opens a new segment if `may_open` allows it. `may_open` runs under the lock that
    /// `close` and `close_session` take, so it cannot race with either.
    pub(crate) fn open(
        &self,
        segment: SegmentId,
        transaction: TransactionId,
        chunk_index: u8,
        generation: impl FnOnce() -> u32,
        may_open: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<Arc<OpenSegment>, StoreError> {
        let _opening = self.opening.lock();
        let mut state = self.state.lock();
        if let Some(open) = state.open.get(&segment) {
            return Self::matching(open, transaction, chunk_index);
        }
        if state.dropped.contains(segment) {
            return Err(StoreError::Dropped { segment });
        }
        if state.open.len() + state.closed.len() >= MAX_OPEN_SEGMENTS {
            return Err(StoreError::TooManyOpenSegments { limit: MAX_OPEN_SEGMENTS });
        }
        MutexGuard::unlocked(&mut state, may_open)?;
        if state.closed.contains_key(&segment) || state.is_fenced(segment) {
            return Err(StoreError::Broken { segment, why: "its previous cells are still being deleted".to_owned() });
        }
        // Choose the generation under the lock, so that `uses_generation` cannot miss a new segment in a retired
        // generation.
        let reservation = self.reservations.begin();
        let open = Arc::new(OpenSegment::new(segment, transaction, chunk_index, generation(), reservation));
        state.open.insert(segment, Arc::clone(&open));
        Ok(open)
    }

    /// Returns the open segment, if any. Fails if it has a different transaction or chunk index.
    pub(crate) fn find(
        &self,
        segment: SegmentId,
        transaction: TransactionId,
        chunk_index: u8,
    ) -> Result<Option<Arc<OpenSegment>>, StoreError> {
        self.get(segment).map(|open| Self::matching(&open, transaction, chunk_index)).transpose()
    }

    /// Returns the open segment, regardless of its transaction and chunk index.
    pub(crate) fn get(&self, segment: SegmentId) -> Option<Arc<OpenSegment>> {
        self.state.lock().open.get(&segment).cloned()
    }

    /// Removes a segment from the registry after it was sealed or its cells were deleted.
    pub(crate) fn forget(&self, segment: SegmentId) {
        let _opening = self.opening.lock();
        let mut state = self.state.lock();
        state.open.remove(&segment);
        state.closed.remove(&segment);
    }

    /// Returns true if the closed segment's cells still need to be deleted. A concurrent caller may have deleted them.
    pub(crate) fn is_closed(&self, segment: &Arc<OpenSegment>) -> bool {
        self.state.lock().closed.get(&segment.id).is_some_and(|closed| Arc::ptr_eq(closed, segment))
    }

    /// Closes a segment that the master deleted at Raft log index `deleted_at`, and refuses further cells for it.
    /// Returns the segment if it still has cells to delete. A rebuild requested at a later index is not affected.
    pub(crate) fn close(&self, segment: SegmentId, deleted_at: u64) -> Option<Arc<OpenSegment>> {
        let _opening = self.opening.lock();
        let mut state = self.state.lock();
        if state.open.get(&segment).is_some_and(|open| is_rebuilt_after(open.transaction, deleted_at)) {
            return None;
        }
        state.dropped.insert(segment);
        state.close(segment)
    }

    /// Refuses to open `segments` until the returned guard is dropped.
    pub(crate) fn fence(&self, segments: HashSet<SegmentId>) -> DeletionFence {
        let segments = Arc::new(segments);
        let _opening = self.opening.lock();
        let mut state = self.state.lock();
        state.fenced.retain(|fence| fence.strong_count() > 0);
        state.fenced.push(Arc::downgrade(&segments));
        DeletionFence { _segments: segments }
    }

    /// Returns all segments that accept cells.
    pub(crate) fn all_open(&self) -> Vec<Arc<OpenSegment>> {
        self.state.lock().open.values().cloned().collect()
    }

    /// Returns true if any unsealed segment has cells in `generation`.
    pub(crate) fn uses_generation(&self, generation: u32) -> bool {
        self.state.lock().all().any(|open| open.generation == generation)
    }

    /// Returns true if any unsealed segment among `segments` has cells in `generation`.
    pub(crate) fn uses_range(&self, generation: u32, segments: &std::ops::RangeInclusive<SegmentId>) -> bool {
        self.state.lock().all().any(|open| open.generation == generation && segments.contains(&open.id))
    }

    pub(crate) fn was_deleted(&self, segment: SegmentId) -> bool {
        self.state.lock().dropped.contains(segment)
    }

    /// Allows a deleted segment to be opened again.
    pub(crate) fn readmit(&self, segment: SegmentId) {
        self.state.lock().dropped.remove(segment);
    }

    /// Closes a transaction's open segment without marking it as deleted, and returns it. Also returns a segment that
    /// was already closed, regardless of its writer, because its remaining cells block the next write.
    pub(crate) fn take(&self, segment: SegmentId, transaction: TransactionId) -> Option<Arc<OpenSegment>> {
        let mut state = self.state.lock();
        let has_other_writer = state.open.get(&segment).is_some_and(|open| open.transaction != transaction);
        if has_other_writer { None } else { state.close(segment) }
    }

    /// Closes and returns all unsealed segments of a session. The caller must end the session first.
    pub(crate) fn close_session(&self, session: SessionId) -> Vec<Arc<OpenSegment>> {
        let _opening = self.opening.lock();
        let mut state = self.state.lock();
        let of_session = state.all().filter(|open| open.transaction.session == session);
        let segments: Vec<SegmentId> = of_session.map(|open| open.id).collect();
        segments.into_iter().filter_map(|segment| state.close(segment)).collect()
    }

    /// Returns true if the segment is open, or is closed and still has cells.
    pub(crate) fn contains(&self, segment: SegmentId) -> bool {
        let state = self.state.lock();
        state.open.contains_key(&segment) || state.closed.contains_key(&segment)
    }

    /// Returns the space reserved for further writes to open segments.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.reservations.bytes()
    }

    pub(crate) fn count(&self) -> usize {
        self.state.lock().open.len()
    }

    fn matching(
        open: &Arc<OpenSegment>,
        transaction: TransactionId,
        chunk_index: u8,
    ) -> Result<Arc<OpenSegment>, StoreError> {
        if open.transaction == transaction && open.chunk_index() == chunk_index {
            Ok(Arc::clone(open))
        } else {
            Err(StoreError::ChunkConflict { segment: open.id })
        }
    }
}

impl OpenSegmentTable {
    /// Iterates over all open and closed segments.
    fn all(&self) -> impl Iterator<Item = &Arc<OpenSegment>> {
        self.open.values().chain(self.closed.values())
    }

    fn is_fenced(&self, segment: SegmentId) -> bool {
        self.fenced.iter().filter_map(Weak::upgrade).any(|fenced| fenced.contains(&segment))
    }

    fn close(&mut self, segment: SegmentId) -> Option<Arc<OpenSegment>> {
        if let Some(open) = self.open.remove(&segment) {
            self.closed.insert(segment, open);
        }
        self.closed.get(&segment).cloned()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cairn_proto::ids::{SegmentId, SessionId, TransactionId};

    use super::OpenSegments;
    use crate::store::{StoreError, rebuild_transaction};

    const TRANSACTION: TransactionId = TransactionId { session: SessionId(3), sequence: 1 };

    #[test]
    fn deleted_segment_cannot_be_reopened() {
        let segments = OpenSegments::default();
        let id = SegmentId::generate();
        segments.open(id, TRANSACTION, 0, || 0, || Ok(())).unwrap();
        assert!(segments.close(id, 0).is_some());
        assert!(matches!(segments.open(id, TRANSACTION, 0, || 0, || Ok(())), Err(StoreError::Dropped { .. })));
    }

    #[test]
    fn readmitted_segment_can_be_reopened() {
        let segments = OpenSegments::default();
        let id = SegmentId::generate();
        assert!(segments.close(id, 0).is_none());
        segments.readmit(id);
        segments.open(id, TRANSACTION, 0, || 0, || Ok(())).unwrap();
        let other = TransactionId { sequence: 2, ..TRANSACTION };
        assert!(segments.take(id, other).is_none());
        assert!(segments.take(id, TRANSACTION).is_some());
        segments.forget(id);
        segments.open(id, other, 0, || 0, || Ok(())).unwrap();
    }

    #[test]
    fn closed_segment_reopens_only_after_cells_are_deleted() {
        let segments = OpenSegments::default();
        let id = SegmentId::generate();
        segments.open(id, TRANSACTION, 0, || 0, || Ok(())).unwrap();
        let first = segments.close(id, 0).unwrap();
        segments.readmit(id);
        assert!(matches!(
            segments.open(id, rebuild_transaction(8), 0, || 0, || Ok(())),
            Err(StoreError::Broken { .. })
        ));
        assert!(segments.contains(id) && segments.uses_generation(0), "the closed segment still has cells");
        let of_session = segments.close_session(SessionId(3)).pop();
        let again = [segments.close(id, 0), segments.take(id, rebuild_transaction(8)), of_session];
        assert_eq!(again.iter().flatten().filter(|again| Arc::ptr_eq(again, &first)).count(), 3);
        segments.forget(id);
        assert!(!segments.is_closed(&first) && segments.close(id, 0).is_none());
    }

    #[test]
    fn fenced_segment_opens_only_after_the_fence_is_dropped() {
        let segments = OpenSegments::default();
        let id = SegmentId::generate();
        let fence = segments.fence([id].into());
        assert!(matches!(segments.open(id, TRANSACTION, 0, || 0, || Ok(())), Err(StoreError::Broken { .. })));
        segments.open(SegmentId::generate(), TRANSACTION, 0, || 0, || Ok(())).unwrap();
        drop(fence);
        segments.open(id, TRANSACTION, 0, || 0, || Ok(())).unwrap();
    }

    #[test]
    fn delayed_delete_keeps_later_rebuild_open() {
        let segments = OpenSegments::default();
        let id = SegmentId::generate();
        segments.open(id, rebuild_transaction(8), 0, || 0, || Ok(())).unwrap();
        assert!(segments.close(id, 7).is_none());
        segments.open(id, rebuild_transaction(8), 0, || 0, || panic!("the segment is already open")).unwrap();
        assert!(segments.close(id, 8).is_some());
    }

    #[test]
    fn second_chunk_or_writer_is_rejected() {
        let segments = OpenSegments::default();
        let id = SegmentId::generate();
        segments.open(id, TRANSACTION, 0, || 0, || Ok(())).unwrap();
        let other = TransactionId { sequence: 2, ..TRANSACTION };
        assert!(matches!(segments.open(id, TRANSACTION, 1, || 0, || Ok(())), Err(StoreError::ChunkConflict { .. })));
        assert!(matches!(segments.open(id, other, 0, || 0, || Ok(())), Err(StoreError::ChunkConflict { .. })));
    }

    #[test]
    fn closing_session_keeps_other_sessions_open() {
        let segments = OpenSegments::default();
        segments.open(SegmentId::generate(), TRANSACTION, 0, || 0, || Ok(())).unwrap();
        let other = TransactionId { session: SessionId(4), sequence: 1 };
        segments.open(SegmentId::generate(), other, 0, || 0, || Ok(())).unwrap();
        assert_eq!(segments.close_session(SessionId(3)).len(), 1);
        assert_eq!(segments.count(), 1);
    }
}
