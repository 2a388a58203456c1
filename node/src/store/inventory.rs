use bytes::Bytes;
use cairn_proto::ids::{SegmentId, TransactionId};

use super::Tally;

/// Total size of commits at which a page of the inventory ends, so that the page fits in a message.
const PAGE_COMMITS_LIMIT_BYTES: usize = 1 << 20;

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

impl InventoryPage {
    /// Collects up to `limit` chunks, or fewer if their commits are large. `more` tells whether others follow `chunks`.
    pub(crate) fn collect<E>(
        chunks: impl IntoIterator<Item = Result<ListedChunk, E>>,
        limit: usize,
        more: bool,
    ) -> Result<Self, E> {
        let (mut page, mut commit_bytes) = (Vec::new(), 0);
        for chunk in chunks {
            if page.len() == limit || commit_bytes >= PAGE_COMMITS_LIMIT_BYTES {
                return Ok(Self { chunks: page, more: true });
            }
            let chunk = chunk?;
            commit_bytes += chunk.commit.len();
            page.push(chunk);
        }
        Ok(Self { chunks: page, more })
    }
}
