//! Keeps unsealed chunks through a clean restart. Their writers could not restore them if many nodes restart together.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use cairn_proto::ids::{BootId, SegmentId};
use prost::Message;

use super::open_segment::OpenSegment;
use crate::store::database::change::Change;
use crate::store::format::chunk_record::ChunkRecord;
use crate::store::format::families::LoggedFamily;
use crate::store::format::key::{Position, chunks};
use crate::store::{Durability, Store, StoreError, Target, write_order};

/// The state of an open segment at a clean stop. It is the value of the segment's marker, so it is logged after all its
/// cells, and an older release discards it together with them.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SuspendedChunk {
    pub(super) record: ChunkRecord,
    /// The boot in which the writer began the chunk, and which its requests name.
    pub(super) boot: BootId,
    pub(super) attempt: u32,
    pub(super) highest: Position,
    pub(super) tables: u64,
}

#[derive(Clone, PartialEq, Message)]
struct SuspendedChunkProto {
    #[prost(bytes = "bytes", tag = "1")]
    record: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    boot: Bytes,
    #[prost(uint32, tag = "3")]
    attempt: u32,
    #[prost(uint32, tag = "4")]
    stripe: u32,
    #[prost(uint32, tag = "5")]
    row: u32,
    #[prost(uint64, tag = "6")]
    tables: u64,
}

impl SuspendedChunk {
    fn encode(self) -> Bytes {
        let Self { record, boot, attempt, highest: Position { stripe, row }, tables } = self;
        let (record, boot) = (record.encode(), boot.to_wire());
        SuspendedChunkProto { record, boot, attempt, stripe, row, tables }.encode_to_vec().into()
    }

    /// Returns `None` for the empty marker that a crash leaves, and for any other value that cannot be resumed.
    pub(crate) fn decode(marker: &[u8]) -> Option<Self> {
        let SuspendedChunkProto { record, boot, attempt, stripe, row, tables } = Message::decode(marker).ok()?;
        let (record, boot) = (ChunkRecord::decode(&record).ok()?, BootId::from_wire(&boot).ok()?);
        Some(Self { record, boot, attempt, highest: Position { stripe, row }, tables })
    }
}

/// The origin of an open segment that an earlier process suspended.
pub(crate) struct Resumption {
    pub(super) boot: BootId,
    /// Whether the writer has used the segment since the restart.
    pub(super) is_claimed: AtomicBool,
}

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
