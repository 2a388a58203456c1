use std::collections::HashMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::SetOnce;

use super::shard::CellKey;
use crate::error::ClientError;

/// Cells that are in flight or held by a reader. Concurrent reads of a cell share one fetch through this table.
#[derive(Debug, Default)]
pub(crate) struct SlotTable {
    slots: Mutex<HashMap<CellKey, Weak<CellSlot>>>,
}

/// Shared result of the fetch of one cell.
#[derive(Debug)]
pub(crate) struct CellSlot {
    key: CellKey,
    state: Arc<SetOnce<SlotState>>,
    table: Arc<SlotTable>,
}

/// The result of a fetch, or `None` if it was cancelled.
type SlotState = Option<Result<Bytes, ClientError>>;

/// Write end of a slot, held by the task that fetches the cell. Dropping it unfilled wakes all waiters.
#[derive(Debug)]
pub(crate) struct SlotFiller {
    key: CellKey,
    state: Arc<SetOnce<SlotState>>,
}

impl SlotTable {
    /// Returns the slot of a cell. Also returns a filler if no other task is fetching the cell, in which case the
    /// caller must.
    pub(crate) fn join(self: &Arc<Self>, key: CellKey) -> (Arc<CellSlot>, Option<SlotFiller>) {
        let mut slots = self.slots.lock();
        let found = slots.get(&key).and_then(Weak::upgrade);
        if let Some(slot) = found.as_ref().filter(|slot| !slot.is_broken()) {
            return (Arc::clone(slot), None);
        }
        let state = Arc::new(SetOnce::new());
        let filler = Arc::clone(&state);
        let slot = Arc::new(CellSlot { key, state, table: Arc::clone(self) });
        slots.insert(key, Arc::downgrade(&slot));
        // `found` may be the last owner of its slot, whose drop takes the lock too.
        drop(slots);
        (slot, Some(SlotFiller { key, state: filler }))
    }
}

impl CellSlot {
    /// Waits for the payload. Returns `None` if the fetch was cancelled.
    pub(crate) async fn wait(&self) -> Option<Result<Bytes, ClientError>> {
        self.state.wait().await.clone()
    }

    /// Returns whether the fetch has failed or was cancelled.
    pub(crate) fn is_broken(&self) -> bool {
        matches!(self.state.get(), Some(None | Some(Err(_))))
    }
}

impl Drop for CellSlot {
    fn drop(&mut self) {
        let mut slots = self.table.slots.lock();
        if slots.get(&self.key).is_some_and(|slot| std::ptr::eq(slot.as_ptr(), self)) {
            slots.remove(&self.key);
        }
    }
}

impl SlotFiller {
    pub(crate) fn key(&self) -> CellKey {
        self.key
    }

    pub(crate) fn fill(self, payload: Bytes) {
        self.finish(Some(Ok(payload)));
    }

    pub(crate) fn fail(self, error: ClientError) {
        self.finish(Some(Err(error)));
    }

    fn finish(&self, result: SlotState) {
        // Only the drop after a result finds the slot set.
        let _ = self.state.set(result);
    }
}

impl Drop for SlotFiller {
    fn drop(&mut self) {
        self.finish(None);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use cairn_proto::ids::SegmentId;

    use super::SlotTable;
    use crate::ClientError;
    use crate::cache::CellKey;

    fn key() -> CellKey {
        CellKey { segment: SegmentId::from_bytes([1; 16]), row: 1, chunk: 2 }
    }

    #[tokio::test]
    async fn concurrent_waiters_share_one_fetch() {
        let table = Arc::new(SlotTable::default());
        let (first, filler) = table.join(key());
        let (second, none) = table.join(key());
        assert!(none.is_none());
        filler.unwrap().fill(Bytes::from_static(b"cell"));
        assert_eq!(first.wait().await, Some(Ok(Bytes::from_static(b"cell"))));
        assert_eq!(second.wait().await, Some(Ok(Bytes::from_static(b"cell"))));
    }

    #[tokio::test]
    async fn failed_or_abandoned_fetch_is_retried() {
        let table = Arc::new(SlotTable::default());
        let (slot, filler) = table.join(key());
        drop(filler);
        assert_eq!(slot.wait().await, None);
        let (again, filler) = table.join(key());
        filler.unwrap().fail(ClientError::InvalidRequest { why: "test".to_owned() });
        assert!(again.wait().await.unwrap().is_err());
        assert!(table.join(key()).1.is_some());
    }

    #[test]
    fn unused_slot_is_removed() {
        let table = Arc::new(SlotTable::default());
        let (slot, _filler) = table.join(key());
        drop(slot);
        assert!(table.slots.lock().is_empty());
    }
}
