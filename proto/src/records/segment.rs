use bytes::Bytes;
use cairn_codec::Layout;

use super::{digest, missing};
use crate::ids::{IncarnationId, NodeId, SegmentId, TransactionId};
use crate::{Refusal, wire};

/// The location of a chunk: a node and its incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ChunkPlace {
    /// The node that stores the chunk.
    pub node: NodeId,
    /// The node incarnation in which the chunk was sealed.
    pub incarnation: IncarnationId,
}

/// One chunk of a sealed segment.
///
/// The default value is an empty chunk, which needs no node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Chunk {
    /// The chunk's location, or `None` for a hole that awaits repair.
    pub place: Option<ChunkPlace>,
    /// Number of cells in the chunk. If 0, the chunk was never written and does not count as missing.
    pub cells: u64,
    /// Total payload bytes of the chunk's cells.
    pub length_bytes: u64,
    /// Sum of the cells' digests; all zero when there is no cell.
    pub digest: [u8; 32],
}

impl Chunk {
    /// Returns whether the chunk has cells but no node stores them.
    #[must_use]
    pub fn is_hole(&self) -> bool {
        self.place.is_none() && self.cells > 0
    }
}

/// The metadata record of a segment: the sealed rows of one write.
#[derive(Debug, Clone, PartialEq)]
pub struct Segment {
    /// The segment's id.
    pub id: SegmentId,
    /// The erasure coding layout, not yet validated.
    pub layout: wire::Layout,
    /// Number of user bytes in the segment.
    pub length_bytes: u64,
    /// The data chunks followed by the code chunks.
    pub chunks: Vec<Chunk>,
    /// The segment's inline data. If set, no chunk has cells.
    pub contents: Option<InlineData>,
    /// Reference count: the number of blobs, live or awaiting collection, that list an extent of this segment in their
    /// own record. Extent pages are counted separately.
    pub uses: u64,
    /// Incremented each time a chunk's location changes.
    pub version: u64,
    /// The transaction that wrote the segment.
    pub transaction: TransactionId,
}

impl Segment {
    /// Creates a segment with inline data and no chunks on nodes.
    #[must_use]
    pub fn inline(id: SegmentId, layout: wire::Layout, contents: InlineData, transaction: TransactionId) -> Self {
        let chunks = (0..layout.data + layout.code).map(|_| Chunk::default()).collect();
        let length_bytes = contents.bytes().len() as u64;
        Self { id, layout, length_bytes, chunks, contents: Some(contents), uses: 0, version: 0, transaction }
    }
}

impl TryFrom<wire::Chunk> for Chunk {
    type Error = Refusal;

    fn try_from(chunk: wire::Chunk) -> Result<Self, Refusal> {
        let node = NodeId::from_wire_opt(&chunk.node)?;
        let incarnation = IncarnationId::from_wire_opt(&chunk.incarnation)?;
        let place = match (node, incarnation) {
            (Some(node), Some(incarnation)) => Some(ChunkPlace { node, incarnation }),
            (None, None) => None,
            _ => return Err(missing("chunk node or incarnation")),
        };
        let digest =
            if chunk.cells == 0 && chunk.digest.is_empty() { [0; 32] } else { digest("chunk digest", &chunk.digest)? };
        Ok(Self { place, cells: chunk.cells, length_bytes: chunk.length_bytes, digest })
    }
}

impl From<&Chunk> for wire::Chunk {
    fn from(chunk: &Chunk) -> Self {
        Self {
            node: chunk.place.map_or_default(|place| place.node.to_wire()),
            incarnation: chunk.place.map_or_default(|place| place.incarnation.to_wire()),
            cells: chunk.cells,
            length_bytes: chunk.length_bytes,
            digest: if chunk.cells == 0 { Bytes::new() } else { Bytes::copy_from_slice(&chunk.digest) },
        }
    }
}

impl TryFrom<wire::Segment> for Segment {
    type Error = Refusal;

    fn try_from(segment: wire::Segment) -> Result<Self, Refusal> {
        let layout = segment.layout.ok_or_else(|| missing("segment layout"))?;
        let chunks = segment.chunks.into_iter().map(Chunk::try_from).collect::<Result<Vec<_>, _>>()?;
        if chunks.len() as u64 != u64::from(layout.data) + u64::from(layout.code) {
            return Err(Refusal::invalid(format!(
                "wrong number of chunks in segment: got {} for layout {}+{}",
                chunks.len(),
                layout.data,
                layout.code
            )));
        }
        let contents = InlineData::from_wire(segment.contents, segment.contents_crc32c)?;
        if let Some(contents) = &contents {
            let has_chunks = chunks.iter().any(|chunk| chunk.cells > 0 || chunk.place.is_some());
            if has_chunks || contents.bytes().len() as u64 != segment.length_bytes {
                let why = "a segment with inline data must have the same length as the data, and no chunks on nodes"
                    .to_owned();
                return Err(Refusal::InvalidRequest { why });
            }
        }
        Ok(Self {
            id: SegmentId::from_wire(&segment.id)?,
            layout,
            length_bytes: segment.length_bytes,
            chunks,
            contents,
            uses: segment.uses,
            version: segment.version,
            transaction: segment.transaction.ok_or_else(|| missing("segment transaction"))?.into(),
        })
    }
}

impl From<&Segment> for wire::Segment {
    fn from(segment: &Segment) -> Self {
        let (contents, contents_crc32c) = InlineData::to_wire(segment.contents.as_ref());
        Self {
            id: segment.id.to_wire(),
            layout: Some(segment.layout),
            length_bytes: segment.length_bytes,
            chunks: segment.chunks.iter().map(wire::Chunk::from).collect(),
            uses: segment.uses,
            version: segment.version,
            transaction: Some(segment.transaction.into()),
            contents,
            contents_crc32c,
        }
    }
}

/// Validates a wire layout and converts it to a [`Layout`].
pub fn checked_layout(layout: &wire::Layout) -> Result<Layout, Refusal> {
    Layout::new(layout.data, layout.code, layout.cell_size_bytes, layout.stripe_size_bytes)
        .map_err(|error| Refusal::InvalidLayout { why: error.to_string() })
}

/// Converts a [`Layout`] to its wire form.
pub fn wire_layout(layout: &Layout) -> wire::Layout {
    let narrow = |number: usize| u32::try_from(number).expect("layout parameters fit in 32 bits");
    wire::Layout {
        data: narrow(layout.data()),
        code: narrow(layout.code()),
        cell_size_bytes: narrow(layout.cell_size_bytes()),
        stripe_size_bytes: layout.stripe_size_bytes(),
    }
}

/// Maximum size of the inline data in a segment record.
pub const INLINE_DATA_LIMIT_BYTES: usize = 4096;

/// The contents of a small segment, stored in its metadata record instead of on nodes. Holds 1 to
/// [`INLINE_DATA_LIMIT_BYTES`] bytes and an end-to-end checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InlineData {
    bytes: Bytes,
    crc32c: u32,
}

impl InlineData {
    /// Computes the checksum of `bytes`. Returns `None` if `bytes` is empty or too long.
    #[must_use]
    pub fn new(bytes: Bytes) -> Option<Self> {
        let crc32c = crc32c::crc32c(&bytes);
        (1..=INLINE_DATA_LIMIT_BYTES).contains(&bytes.len()).then_some(Self { bytes, crc32c })
    }

    /// Returns the inline bytes.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Decodes a record's inline data, or returns `None` if it has none. Fails on a checksum mismatch or excess length.
    pub(super) fn from_wire(bytes: Bytes, crc32c: u32) -> Result<Option<Self>, Refusal> {
        if bytes.is_empty() {
            return Ok(None);
        }
        let length = bytes.len();
        let contents = Self::new(bytes).ok_or_else(|| {
            Refusal::invalid(format!("inline data of {length} bytes exceeds the limit of {INLINE_DATA_LIMIT_BYTES}"))
        })?;
        if contents.crc32c != crc32c {
            return Err(Refusal::invalid(format!(
                "inline data checksum mismatch: computed {:08x}, expected {crc32c:08x}",
                contents.crc32c
            )));
        }
        Ok(Some(contents))
    }

    pub(super) fn to_wire(contents: Option<&Self>) -> (Bytes, u32) {
        contents.map_or_else(Default::default, |contents| (contents.bytes.clone(), contents.crc32c))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::super::{INLINE_DATA_LIMIT_BYTES, InlineData};
    use super::Segment;
    use crate::ids::SegmentId;
    use crate::{Refusal, wire};

    fn inline(bytes: &'static [u8]) -> wire::Segment {
        let layout = wire::Layout { data: 4, code: 2, cell_size_bytes: 4096, stripe_size_bytes: 1 << 20 };
        let contents = InlineData::new(Bytes::from_static(bytes)).unwrap();
        let transaction = wire::TransactionId { session: 1, sequence: 1 }.into();
        wire::Segment::from(&Segment::inline(SegmentId::generate(), layout, contents, transaction))
    }

    #[test]
    fn inline_segment_round_trips() {
        let segment = Segment::try_from(inline(b"some bytes")).unwrap();
        assert_eq!(segment.contents.as_ref().unwrap().bytes(), &b"some bytes"[..]);
        assert_eq!((segment.length_bytes, segment.chunks.len()), (10, 6));
        assert_eq!(Segment::try_from(wire::Segment::from(&segment)), Ok(segment));
    }

    #[test]
    fn corrupt_inline_data_is_rejected() {
        let changed = wire::Segment { contents: Bytes::from_static(b"same bytes"), ..inline(b"some bytes") };
        assert!(Segment::try_from(changed).unwrap_err().to_string().contains("checksum"));
    }

    #[test]
    fn inconsistent_inline_segment_is_rejected() {
        let longer = wire::Segment { length_bytes: 11, ..inline(b"some bytes") };
        let mut placed = inline(b"some bytes");
        placed.chunks[0].cells = 1;
        placed.chunks[0].digest = vec![0; 32].into();
        let large = vec![1; INLINE_DATA_LIMIT_BYTES + 1];
        let crc32c = crc32c::crc32c(&large);
        let large = wire::Segment {
            length_bytes: large.len() as u64,
            contents: large.into(),
            contents_crc32c: crc32c,
            ..inline(b"some bytes")
        };
        for refused in [longer, placed, large] {
            assert!(matches!(Segment::try_from(refused), Err(Refusal::InvalidRequest { .. })));
        }
    }
}
