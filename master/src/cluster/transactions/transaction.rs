use std::sync::Arc;

use cairn_proto::ids::{NodeId, SegmentId, TransactionId};
use cairn_proto::records::{ChunkPlace, Key, Segment};
use cairn_proto::wire;
use tokio::time::Instant;

use super::SegmentNodes;

/// An open write transaction.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct OpenTransaction {
    /// The segment being written.
    pub segment: SegmentId,
    /// The key to commit under. A transaction that was opened in advance has the key of the request that opened it.
    pub key: Key,
    /// Whether the key must not exist. The key is then locked until the transaction ends.
    pub exclusive: bool,
    /// The locations of the segment's chunks.
    pub places: Vec<ChunkPlace>,
    /// The nodes that were only ever chosen for one chunk, with its index. Empty after an election.
    pub first_chunks: Vec<(NodeId, usize)>,
    /// The boot and role of each node. `None` if the client does not restore lost chunks of the segment.
    pub nodes: Option<Arc<SegmentNodes>>,
    /// Number of code chunks in the layout.
    pub code_chunks: usize,
    /// Bytes sent to each node.
    pub sent_bytes: u64,
    /// The cell size, which is the minimum reservation on each node.
    pub cell_size_bytes: u64,
    /// The response to the open request, kept for retries. `None` if the transaction was restored from a heartbeat or
    /// opened in advance.
    pub response: Option<wire::OpenTransactionResponse>,
    /// The log index of the placement rules by which the segment was placed. 0 after an election.
    pub rules_index: u64,
    /// The time at which the transaction was opened or last reported.
    pub last_reported: Instant,
}

/// The part of an open transaction that determines its redundancy.
#[derive(Debug)]
pub(crate) struct OpenSegment {
    pub(super) id: TransactionId,
    pub(super) nodes: Arc<SegmentNodes>,
    pub(super) code_chunks: usize,
    /// The space reserved on each node.
    pub(super) reserved_bytes: u64,
}

impl OpenTransaction {
    /// Returns the locations that may have received cells of `sealed`. Nothing is sent for an empty chunk.
    pub(crate) fn written_places(mut self, sealed: &Segment) -> Vec<ChunkPlace> {
        self.first_chunks.retain(|(_, index)| sealed.chunks.get(*index).is_some_and(|chunk| chunk.cells == 0));
        self.places.retain(|place| self.first_chunks.iter().all(|(unused, _)| *unused != place.node));
        self.places
    }

    /// Returns the space reserved on each of the transaction's nodes.
    pub(crate) fn reserved_bytes(&self) -> u64 {
        reserved_bytes(self.sent_bytes, self.cell_size_bytes)
    }
}

/// Maximum space reserved on a node beyond the bytes already sent.
const MAX_RESERVATION_BYTES: u64 = 64 << 20;

/// Returns the space to reserve on each node of a transaction: one cell at first, then as much as was already sent, up
/// to a limit. The node itself accounts for the bytes already sent.
pub(crate) fn reserved_bytes(sent_bytes: u64, cell_size_bytes: u64) -> u64 {
    sent_bytes.clamp(cell_size_bytes, MAX_RESERVATION_BYTES.max(cell_size_bytes))
}

#[cfg(test)]
mod tests {
    use super::reserved_bytes;

    #[test]
    fn a_reservation_starts_with_a_row_and_doubles_up_to_its_limit() {
        let cell = 64 << 10;
        assert_eq!(reserved_bytes(0, cell), cell);
        assert_eq!(reserved_bytes(1 << 20, cell), 1 << 20);
        assert_eq!(reserved_bytes(1 << 30, cell), 64 << 20);
    }
}
