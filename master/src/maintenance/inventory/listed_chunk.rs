use cairn_proto::ids::{SegmentId, SessionId};
use cairn_proto::records::Segment;
use cairn_proto::{Refusal, wire};

/// A sealed chunk in a node's inventory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ListedChunk {
    /// The segment that the chunk belongs to.
    pub segment: SegmentId,
    /// The session that wrote the chunk. For a rebuilt chunk, this is not a client's session.
    pub session: SessionId,
    /// Sequence number of the writing transaction within its session.
    pub sequence: u64,
    /// Index of the chunk within its segment.
    pub chunk_index: u32,
    /// Number of cells.
    pub cells: u64,
    /// Total payload size of the cells.
    pub length_bytes: u64,
    /// Sum of the cells' digests.
    pub digest: [u8; 32],
    /// Sum of the kept cells' digests, if the chunk is trimmed.
    pub kept_digest: Option<[u8; 32]>,
}

impl ListedChunk {
    /// Returns true if this is chunk `index` of `segment`, with the recorded size and digest.
    pub(crate) fn is_chunk(&self, segment: &Segment, index: usize) -> bool {
        let recorded = segment.chunks.get(index).map(|chunk| (chunk.cells, chunk.length_bytes, chunk.digest));
        self.chunk_index as usize == index && recorded == Some((self.cells, self.length_bytes, self.digest))
    }
}

impl TryFrom<wire::ListedChunk> for ListedChunk {
    type Error = Refusal;

    fn try_from(listed: wire::ListedChunk) -> Result<Self, Refusal> {
        let invalid = |why: &str| Refusal::InvalidRequest { why: why.to_owned() };
        let transaction = listed.transaction.ok_or_else(|| invalid("listed chunk has no transaction id"))?;
        let digest = listed.digest.as_ref().try_into();
        Ok(Self {
            segment: SegmentId::from_wire(&listed.segment)?,
            session: SessionId(transaction.session),
            sequence: transaction.sequence,
            chunk_index: listed.chunk_index,
            cells: listed.cells,
            kept_digest: listed.kept_digest.first_chunk().copied(),
            length_bytes: listed.length_bytes,
            digest: digest.map_err(|_| invalid("the digest of a listed chunk must be 32 bytes long"))?,
        })
    }
}
