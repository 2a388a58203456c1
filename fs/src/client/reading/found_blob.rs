use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use cairn_codec::Layout;
use cairn_proto::ids::{NodeId, SegmentId};
use cairn_proto::records::{Blob, Chunk, KeyEntry, Node, Segment, StampedEntry};
use cairn_proto::wire;

use super::chunk_state::ChunkState;
use crate::client::client_session::OpenSegments;
use crate::client::coding::wire_layout;
use crate::client::error::ClientError;

const PEER: &str = "master";

/// The result of a lookup: a blob's validated metadata, including its chunk locations. Its segments are protected from
/// garbage collection until this value is dropped.
#[derive(Debug)]
pub struct FoundBlob {
    stamped: StampedEntry,
    blob: Blob,
    layout: Option<Layout>,
    segments: Vec<Segment>,
    nodes: HashMap<NodeId, Node>,
    /// Read token for each segment, required by the nodes of a secured cluster.
    tokens: HashMap<SegmentId, Bytes>,
    /// For each extent, its first row in the blob and its segment's index.
    starts: Vec<(u64, usize)>,
    _open: OpenSegmentsGuard,
}

/// Location of a blob row within a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RowPlace {
    /// Index of the segment.
    pub(crate) segment: usize,
    /// Row index within the segment.
    pub(crate) row: u64,
    /// User bytes of the row in the segment. The blob's last row may use only a part of them.
    pub(crate) length: usize,
}

/// Keeps segments open until it is dropped.
#[derive(Debug)]
struct OpenSegmentsGuard {
    registry: Arc<OpenSegments>,
    segments: Vec<SegmentId>,
}

impl Drop for OpenSegmentsGuard {
    fn drop(&mut self) {
        self.registry.remove(&self.segments);
    }
}

impl FoundBlob {
    /// Returns the key's entry at the time of the lookup.
    pub fn entry(&self) -> &KeyEntry {
        &self.stamped.entry
    }

    /// Returns [`Self::entry`] with the file's change time.
    pub fn stamped_entry(&self) -> StampedEntry {
        self.stamped
    }

    /// Returns the blob's metadata record.
    pub fn blob(&self) -> &Blob {
        &self.blob
    }

    /// Returns the layout of the blob's segments, or `None` for an empty blob.
    pub fn layout(&self) -> Option<&Layout> {
        self.layout.as_ref()
    }

    /// Returns the blob's segments in order of first use.
    pub fn segments(&self) -> &[Segment] {
        &self.segments
    }

    /// Returns a node that stores chunks of the blob, or `None` if it is no longer registered.
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(&id)
    }

    /// Returns the state of one of the blob's chunks at the time of the lookup.
    pub fn chunk_state(&self, chunk: &Chunk) -> ChunkState {
        let node = chunk.place.and_then(|place| {
            let node = self.node(place.node)?;
            (node.incarnation == place.incarnation).then_some(node.state)
        });
        ChunkState::of(chunk, node)
    }

    /// Returns whether every segment had enough readable chunks at the time of the lookup.
    pub fn is_readable(&self) -> bool {
        self.segments.iter().all(|segment| {
            let readable = segment.chunks.iter().filter(|chunk| self.chunk_state(chunk).can_be_read());
            segment.contents.is_some() || readable.count() as u64 >= u64::from(segment.layout.data)
        })
    }

    /// Validates a lookup response. `known` supplies the entry if the blob was looked up by id.
    pub(crate) fn from_wire(
        response: wire::LookUpResponse,
        known: Option<StampedEntry>,
        registry: &Arc<OpenSegments>,
    ) -> Result<Self, ClientError> {
        let broken = |error: cairn_proto::Refusal| ClientError::protocol(PEER, error);
        let stamped = response.entry.map(StampedEntry::try_from).transpose().map_err(broken)?.or(known);
        let stamped = stamped.ok_or_else(|| ClientError::protocol(PEER, "the lookup response has no entry"))?;
        let blob = response.blob.ok_or_else(|| ClientError::protocol(PEER, "the lookup response has no blob"))?;
        let blob = Blob::try_from(blob).map_err(broken)?;
        let nodes = response.nodes.into_iter().map(Node::try_from).collect::<Result<Vec<_>, _>>().map_err(broken)?;
        let records =
            response.segments.into_iter().map(Segment::try_from).collect::<Result<Vec<_>, _>>().map_err(broken)?;
        let tokens = records.iter().map(|segment| segment.id).zip(response.tokens).collect();
        let (layout, segments, starts) = map(&blob, records)?;
        if stamped.entry.blob != blob.id || stamped.entry.size_bytes != blob.size_bytes {
            return Err(ClientError::protocol(PEER, "the entry in the lookup response belongs to another blob"));
        }
        let ids: Vec<SegmentId> = segments.iter().map(|segment| segment.id).collect();
        registry.add(&ids);
        let open = OpenSegmentsGuard { registry: Arc::clone(registry), segments: ids };
        let nodes = nodes.into_iter().map(|node| (node.id, node)).collect();
        Ok(Self { stamped, blob, layout, segments, nodes, tokens, starts, _open: open })
    }

    /// Returns the token that authorizes reads of a segment's chunks.
    pub(crate) fn token(&self, segment: SegmentId) -> Bytes {
        self.tokens.get(&segment).cloned().unwrap_or_default()
    }

    /// Returns the location of `row`, which must be within the blob.
    pub(crate) fn place(&self, layout: &Layout, row: u64) -> RowPlace {
        let extent = self.starts.partition_point(|(first, _)| *first <= row) - 1;
        let (first, segment) = self.starts[extent];
        let row = self.blob.extents[extent].first_row + (row - first);
        RowPlace { segment, row, length: layout.row_length(self.segments[segment].length_bytes, row) }
    }

    /// Returns the node that stores a chunk, if there is one.
    pub(crate) fn chunk_node(&self, segment: usize, chunk: usize) -> Option<&Node> {
        let place = self.segments[segment].chunks[chunk].place?;
        self.node(place.node)
    }

    /// Returns the name of the node that stores a chunk, for error messages.
    pub(crate) fn chunk_node_name(&self, segment: usize, chunk: usize) -> String {
        match (self.segments[segment].chunks[chunk].place, self.chunk_node(segment, chunk)) {
            (_, Some(node)) => node.name.clone(),
            (Some(place), None) => format!("unregistered node {}", place.node),
            (None, _) => "no node".to_owned(),
        }
    }
}

type Map = (Option<Layout>, Vec<Segment>, Vec<(u64, usize)>);

/// Checks that the extents cover whole rows of the given segments, share one layout, and add up to the blob's size.
fn map(blob: &Blob, records: Vec<Segment>) -> Result<Map, ClientError> {
    let mut records: HashMap<SegmentId, Segment> = records.into_iter().map(|segment| (segment.id, segment)).collect();
    let (mut layout, mut segments, mut starts) = (None, Vec::<Segment>::new(), Vec::new());
    let mut indexes = HashMap::new();
    let (mut rows, mut length) = (0_u64, 0_u64);
    for (number, extent) in blob.extents.iter().enumerate() {
        let broken = |why: &str| ClientError::protocol(PEER, format!("blob {}, extent {number}: {why}", blob.id));
        if let Some(record) = records.remove(&extent.segment) {
            indexes.insert(extent.segment, segments.len());
            segments.push(record);
        }
        let index = *indexes.get(&extent.segment).ok_or_else(|| broken("its segment is missing"))?;
        let segment = &segments[index];
        let own = wire_layout::from_wire(PEER, Some(&segment.layout))?;
        if *layout.get_or_insert(own) != own {
            return Err(broken("its layout differs from that of the first extent"));
        }
        if segment.length_bytes > own.largest_length_bytes() || segment.chunks.len() != own.chunks() {
            return Err(broken("its segment does not match the layout"));
        }
        let row_size = own.row_size_bytes() as u64;
        let start = extent.first_row.checked_mul(row_size).ok_or_else(|| broken("rows out of range"))?;
        let end = start.checked_add(extent.length_bytes).ok_or_else(|| broken("bytes out of range"))?;
        let is_last = number + 1 == blob.extents.len();
        if end > segment.length_bytes || own.row_count(extent.length_bytes) != extent.rows {
            return Err(broken("it exceeds its segment"));
        }
        if !is_last && !extent.length_bytes.is_multiple_of(row_size) {
            return Err(broken("it ends within a row but is not the last extent"));
        }
        starts.push((rows, index));
        rows += extent.rows;
        length += extent.length_bytes;
        if length > own.largest_length_bytes() {
            return Err(broken("the blob is longer than the layout allows"));
        }
    }
    if length != blob.size_bytes {
        let why = format!("blob {} has size {}, but its extents add up to {length}", blob.id, blob.size_bytes);
        return Err(ClientError::protocol(PEER, why));
    }
    Ok((layout, segments, starts))
}
