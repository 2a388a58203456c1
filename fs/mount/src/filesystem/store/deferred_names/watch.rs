use std::sync::Arc;
use std::sync::atomic::Ordering;

use cairn_client::{ClientError, WatchEvent};
use cairn_proto::records::KeyChange;

use super::queue::SharedQueue;
use crate::filesystem::store::blob_store::{BlobStore, Watch};

/// A watch that filters out the events caused by queued changes. If the kernel may have cached a wrong result, the
/// watch reports lost history, which invalidates every name.
pub(crate) struct FilteredWatch {
    store: Arc<dyn BlobStore>,
    watch: Box<dyn Watch>,
    pending: Arc<SharedQueue>,
    /// The number of invalidations reported so far.
    invalidations: u64,
    /// The log index up to which changes have been reported.
    reported_index: u64,
}

impl FilteredWatch {
    pub(super) fn new(store: Arc<dyn BlobStore>, pending: Arc<SharedQueue>) -> Self {
        let invalidations = pending.queue.lock().invalidations();
        Self { watch: store.watch(), store, pending, invalidations, reported_index: 0 }
    }

    fn without_queued_changes(&self, event: WatchEvent) -> WatchEvent {
        let WatchEvent::Changes { mut changes, applied_index } = event else { return event };
        let mut queue = self.pending.queue.lock();
        changes.retain(|change| !queue.expects(change));
        // Queued attributes come with a whole entry, which hides another client's change until they are settled.
        let is_hidden = |change: &KeyChange| queue.hides(change) && !self.store.made_change(change.index);
        if changes.iter().any(is_hidden) {
            queue.invalidate_when_settled();
        }
        WatchEvent::Changes { changes, applied_index }
    }

    /// Waits for the next event, without a timeout.
    pub(crate) async fn next(&mut self) -> Result<WatchEvent, ClientError> {
        let event = tokio::select! {
            event = self.watch.next() => event,
            invalidations = self.pending.wait_for_invalidation(self.invalidations) => {
                self.invalidations = invalidations;
                return Ok(WatchEvent::HistoryLost { applied_index: self.reported_index });
            }
        };
        match &event {
            Ok(
                WatchEvent::Begun { applied_index }
                | WatchEvent::Changes { applied_index, .. }
                | WatchEvent::HistoryLost { applied_index },
            ) => self.reported_index = *applied_index,
            Ok(WatchEvent::CutOff) | Err(_) => {}
        }
        let is_watching = !matches!(event, Ok(WatchEvent::CutOff) | Err(_));
        self.pending.is_watching.store(is_watching, Ordering::Relaxed);
        event.map(|event| self.without_queued_changes(event))
    }
}

impl Drop for FilteredWatch {
    fn drop(&mut self) {
        self.pending.is_watching.store(false, Ordering::Relaxed);
    }
}
