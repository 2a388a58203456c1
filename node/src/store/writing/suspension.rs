//! Keeps unsealed chunks through a clean restart. Their writers could not restore them if many nodes restart together.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use cairn_proto::ids::{BootId, SegmentId};

use super::open_segment::OpenSegment;
use crate::store::database::change::Change;
use crate::store::format::families::LoggedFamily;
use crate::store::format::key::chunks;
use crate::store::{Durability, Store, StoreError, Target, write_order};

impl Store {
    /// Makes the clients' open segments durable for the next start. They accept no more cells.
    pub(crate) async fn suspend(&self, boot: BootId) -> Result<(), StoreError> {
        let mut markers = Vec::new();
        for segment in self.segments.all_open().iter().filter(|segment| write_order(segment.transaction).is_none()) {
            let mut progress = segment.progress().await;
            if segment.require_writing(&progress).is_err() {
                continue;
            }
            if let Err(error) = self.make_readable(segment, &mut progress, u32::MAX).await {
                tracing::warn!(segment = %segment.id, %error, "cannot keep an unsealed chunk for the next start");
            } else if let Some(suspended) = segment.suspend(&mut progress, boot) {
                markers.push((Arc::clone(segment), suspended));
            }
        }
        // A deletion that is still running must not be followed by a marker.
        let _changing = self.record_lock.lock().await;
        markers.retain(|(segment, _)| self.segments.get(segment.id).is_some_and(|open| Arc::ptr_eq(&open, segment)));
        let changes = markers.into_iter().map(|(segment, suspended)| Change::Put {
            family: LoggedFamily::Chunks,
            key: chunks::open(segment.id),
            value: suspended.encode(),
        });
        self.write(changes.collect(), Durability::Synced).await
    }

    /// Returns true if the store has resumed the chunk that `target` began in `boot`, and then keeps it for its writer.
    pub(crate) fn claim_resumed(&self, target: &Target, boot: BootId) -> bool {
        let Ok(Some(open)) = self.segments.find(target.segment, target.transaction, target.chunk_index) else {
            return false;
        };
        let resumption = open.resumption.as_ref().filter(|resumption| resumption.boot == boot);
        resumption.inspect(|resumption| resumption.is_claimed.store(true, Ordering::Relaxed)).is_some()
    }

    /// Returns the target of the segment's resumed chunk, if it has one.
    pub(crate) fn resumed_target(&self, segment: SegmentId) -> Option<Target> {
        self.segments.get(segment).filter(|open| open.resumption.is_some()).as_deref().map(OpenSegment::target)
    }

    /// Discards the resumed chunks that no writer has claimed.
    pub(crate) async fn drop_unclaimed(&self) -> Result<(), StoreError> {
        for open in self.segments.all_open() {
            if open.resumption.as_ref().is_some_and(|resumption| !resumption.is_claimed.load(Ordering::Relaxed)) {
                self.drop_unsealed(&open.target()).await?;
            }
        }
        Ok(())
    }
}
