use bytes::Bytes;
use cairn_proto::ids::{SegmentId, TransactionId};

use super::Tally;

/// An inventory entry for one sealed chunk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedChunk {
    /// The segment that the chunk belongs to.
    pub segment: SegmentId,
    /// The transaction that wrote the chunk.
    pub transaction: TransactionId,
    /// The chunk's index within the segment.
    pub chunk_index: u8,
    /// The chunk's cell count, size and digest.
    pub tally: Tally,
    /// The writer's encoded commit request. Empty if unknown.
    pub commit: Bytes,
}

/// One page of a store's inventory, sorted by segment id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InventoryPage {
    /// The chunks on this page.
    pub chunks: Vec<ListedChunk>,
    /// Whether more chunks follow this page.
    pub more: bool,
}
