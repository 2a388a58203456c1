//! A seal that is alone would pay for all six syncs of a pack. It logs its cells with one sync instead, and a *deferred
//! pack* later takes the chunks of many such seals. In the log they would need more memory, and free their space late.

use std::collections::{BTreeSet, VecDeque};

use cairn_proto::ids::SegmentId;

use crate::store::writing::open_segment::OpenSegment;
use crate::store::{Store, write_order};

/// A store with less free space defers nothing, because the cells need their space twice for a while.
const MIN_FREE_BYTES: u64 = 1 << 30;

/// The logged chunks that await a pack, oldest first. After a restart they stay logged.
#[derive(Default)]
pub(super) struct DeferredChunks {
    chunks: VecDeque<(SegmentId, u64)>,
    bytes: u64,
}

impl DeferredChunks {
    /// Returns the oldest chunks that fill a pack of `pack_bytes`, or `None` if there are too few.
    pub(super) fn select(&self, pack_bytes: u64) -> Option<BTreeSet<SegmentId>> {
        let mut bytes = 0;
        let last = self.chunks.iter().position(|(_, size)| {
            bytes += size;
            bytes >= pack_bytes
        })?;
        Some(self.chunks.range(..=last).map(|(segment, _)| *segment).collect())
    }

    pub(super) fn remove(&mut self, segments: &BTreeSet<SegmentId>) {
        self.chunks.retain(|(segment, _)| !segments.contains(segment));
        self.bytes = self.chunks.iter().map(|(_, bytes)| bytes).sum();
    }
}

impl Store {
    /// Returns true if the lone seal of `segment` may leave its pack for later.
    pub(crate) fn may_defer_pack(&self, segment: &OpenSegment) -> bool {
        let limit = self.context.sizes.deferred_limit(self.context.database.bulk_bytes());
        let has_capacity = self.repack.deferred.lock().bytes < limit;
        // The copy of a rebuilt chunk would take background bandwidth from further rebuilds.
        has_capacity
            && write_order(segment.transaction).is_none()
            && self.usage().is_ok_and(|usage| usage.used_bytes + MIN_FREE_BYTES <= usage.limit_bytes)
    }

    /// Adds a sealed chunk with `bytes` of logged cells to the next deferred pack.
    pub(crate) fn defer_pack(&self, segment: SegmentId, bytes: u64) {
        let mut deferred = self.repack.deferred.lock();
        deferred.chunks.push_back((segment, bytes));
        deferred.bytes += bytes;
        if deferred.bytes >= self.context.sizes.deferred_pack_bytes(self.context.database.bulk_bytes()) {
            self.repack.changed.notify_one();
        }
    }
}
