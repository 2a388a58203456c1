use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use cairn_proto::ids::BootId;
use prost::Message;

use crate::store::format::chunk_record::ChunkRecord;
use crate::store::format::key::Position;

/// The state of an open segment at a clean stop. It is the value of the segment's marker, so it is logged after all its
/// cells.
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
    pub(super) fn encode(self) -> Bytes {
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
