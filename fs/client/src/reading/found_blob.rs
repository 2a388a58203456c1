use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_codec::Layout;
use cairn_proto::ids::{BlobId, NodeId, PageId, SegmentId};
use cairn_proto::records::{
    Blob, Chunk, Extent, ExtentPage, KeyEntry, Node, Segment, StampedEntry, UserAttributes, open_id_of_paged_blob,
};
use cairn_proto::{Refusal, wire};

use super::chunk_state::ChunkState;
use crate::error::ClientError;
use crate::responses::checked_layout;
use crate::session::OpenSegments;

/// The result of a lookup: a blob's validated metadata, including its chunk locations. Its segments are protected from
/// garbage collection until this value is dropped.
#[derive(Debug)]
pub struct FoundBlob {
    stamped: StampedEntry,
    user_attributes: UserAttributes,
    is_public: bool,
    blob: Blob,
    layout: Option<Layout>,
    segments: Vec<Segment>,
    nodes: HashMap<NodeId, Node>,
    slow_nodes: HashSet<NodeId>,
    /// Read token for each segment, required by the nodes of a secured cluster.
    tokens: HashMap<SegmentId, Bytes>,
    /// For each extent, its first row in the blob and its segment's index, which a hole lacks.
    starts: Vec<(u64, Option<usize>)>,
    /// For each extent page, the indexes of its extents.
    pages: Vec<(PageId, Range<usize>)>,
    /// The byte ranges that are not holes.
    data: Vec<Range<u64>>,
    _open: BlobHold,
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

/// Protects a blob from garbage collection until it is dropped.
#[doc(hidden)]
#[derive(Debug)]
pub struct BlobHold {
    registry: Arc<OpenSegments>,
    blob: BlobId,
}

impl BlobHold {
    pub(crate) fn new(registry: &Arc<OpenSegments>, blob: BlobId, extents: &[Extent], is_paged: bool) -> Self {
        // Versions of a paged file share most segments, so listing those would keep every version from being collected.
        registry.add(blob, if is_paged { vec![open_id_of_paged_blob(blob)] } else { Extent::segments_of(extents) });
        Self { registry: Arc::clone(registry), blob }
    }
}

impl Drop for BlobHold {
    fn drop(&mut self) {
        self.registry.remove(self.blob);
    }
}

impl FoundBlob {
    /// Sets the extended attributes, which a lookup by blob id does not return.
    pub(crate) fn replacing_user_attributes(self, user_attributes: UserAttributes) -> Self {
        Self { user_attributes, ..self }
    }

    /// Returns the key's entry at the time of the lookup.
    pub fn entry(&self) -> &KeyEntry {
        &self.stamped.entry
    }

    /// Returns [`Self::entry`] with the file's change time.
    pub fn stamped_entry(&self) -> StampedEntry {
        self.stamped
    }

    /// Returns the file's extended attributes at the time of the lookup.
    pub fn user_attributes(&self) -> &UserAttributes {
        &self.user_attributes
    }

    /// Returns whether the key had a public ACL at the time of the lookup.
    #[doc(hidden)]
    pub fn is_public(&self) -> bool {
        self.is_public
    }

    /// Returns the blob's metadata record, with all its extents.
    pub fn blob(&self) -> &Blob {
        &self.blob
    }

    /// Returns the layout of the blob's segments, or `None` if the blob is empty or is one hole.
    pub fn layout(&self) -> Option<&Layout> {
        self.layout.as_ref()
    }

    /// Returns the blob's segments in order of first use.
    pub fn segments(&self) -> &[Segment] {
        &self.segments
    }

    /// Returns the byte ranges of the blob that are not holes, in order.
    pub fn data_ranges(&self) -> &[Range<u64>] {
        &self.data
    }

    /// Returns the first range of data that ends after `offset`, or `None` if only a hole follows.
    pub fn next_data(&self, offset: u64) -> Option<Range<u64>> {
        self.data.get(self.data.partition_point(|range| range.end <= offset)).cloned()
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

    /// Validates the last response of a lookup with the metadata of all its responses. `known` supplies the entry if
    /// the blob was looked up by id.
    pub(super) fn from_wire(
        mut response: wire::LookUpResponse,
        fetched: FetchedMetadata,
        known: Option<StampedEntry>,
        registry: &Arc<OpenSegments>,
    ) -> Result<Self, ClientError> {
        let broken = |error: cairn_proto::Refusal| ClientError::invalid_response(error);
        let user_attributes = response.entry.as_mut().map(UserAttributes::take_from).transpose();
        let user_attributes = user_attributes.map_err(broken)?.unwrap_or_default();
        let stamped = response.entry.map(StampedEntry::try_from).transpose().map_err(broken)?.or(known);
        let stamped = stamped.ok_or_else(|| ClientError::invalid_response("the lookup response has no entry"))?;
        let mut blob = response.blob.ok_or_else(|| ClientError::invalid_response("the lookup response has no blob"))?;
        let page_ids = std::mem::take(&mut blob.pages);
        let mut blob = Blob::try_from(blob).map_err(broken)?;
        if stamped.entry.blob != blob.id || stamped.entry.size_bytes != blob.size_bytes {
            return Err(ClientError::invalid_response("the entry in the lookup response belongs to another blob"));
        }
        let is_paged = ExtentPage::are_used_by(&blob.extents, blob.size_bytes);
        if is_paged && page_ids.is_empty() && stamped.hole_bytes != blob.size_bytes && known.is_none() {
            return Err(ClientError::invalid_response(format!("blob {} has data but no extents", blob.id)));
        }
        let FetchedMetadata { pages: page_extents, segments, mut tokens, nodes, slow_nodes } = fetched;
        let mut pages = Vec::with_capacity(page_ids.len());
        for id in page_ids {
            let page = PageId::from_wire(&id).ok().and_then(|id| page_extents.get_key_value(&id));
            let (id, extents) = page.ok_or_else(|| ClientError::invalid_response("an extent page is missing"))?;
            pages.push((*id, blob.extents.len()..blob.extents.len() + extents.len()));
            blob.extents.extend_from_slice(extents);
        }
        let (layout, segments, starts) = map(&blob, segments)?;
        let tokens = segments.iter().filter_map(|segment| tokens.remove_entry(&segment.id)).collect();
        let open = BlobHold::new(registry, blob.id, &blob.extents, is_paged);
        let data = Extent::data_ranges(&blob.extents);
        Ok(Self {
            stamped,
            user_attributes,
            is_public: response.is_public,
            blob,
            layout,
            segments,
            nodes,
            slow_nodes,
            tokens,
            starts,
            pages,
            data,
            _open: open,
        })
    }

    /// Returns the metadata that a lookup of a later version need not fetch again.
    pub(super) fn reusable_metadata(&self) -> FetchedMetadata {
        if self.pages.is_empty() {
            return FetchedMetadata::default();
        }
        FetchedMetadata {
            pages: self.pages.iter().map(|(id, range)| (*id, self.blob.extents[range.clone()].to_vec())).collect(),
            segments: self.segments.iter().map(|segment| (segment.id, segment.clone())).collect(),
            tokens: self.tokens.clone(),
            nodes: self.nodes.clone(),
            slow_nodes: HashSet::new(),
        }
    }

    /// Returns the token that authorizes reads of a segment's chunks.
    pub(crate) fn token(&self, segment: SegmentId) -> Bytes {
        self.tokens.get(&segment).cloned().unwrap_or_default()
    }

    /// Returns whether `row`, which must be within the blob, is in a hole.
    #[doc(hidden)]
    pub fn is_hole(&self, row: u64) -> bool {
        self.starts.get(self.extent_of(row)).is_none_or(|(_, segment)| segment.is_none())
    }

    fn extent_of(&self, row: u64) -> usize {
        self.starts.partition_point(|(first, _)| *first <= row).saturating_sub(1)
    }

    /// Returns the location of `row`, which must be within the blob and not in a hole.
    pub(crate) fn place(&self, layout: &Layout, row: u64) -> RowPlace {
        let extent = self.extent_of(row);
        let (first, segment) = self.starts[extent];
        let segment = segment.expect("rows in holes are never fetched");
        let row = self.blob.extents[extent].first_row + (row - first);
        RowPlace { segment, row, length: layout.row_length(self.segments[segment].length_bytes, row) }
    }

    /// Returns whether the masters had marked the node as slow at the time of the lookup.
    pub(crate) fn is_slow(&self, node: NodeId) -> bool {
        self.slow_nodes.contains(&node)
    }

    /// Returns the nodes that were dead at the time of the lookup.
    pub(super) fn dead_nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| node.state == wire::NodeState::Dead)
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

type Map = (Option<Layout>, Vec<Segment>, Vec<(u64, Option<usize>)>);

/// Checks that the extents cover whole rows of the given segments, share one layout, and add up to the blob's size.
fn map(blob: &Blob, mut records: HashMap<SegmentId, Segment>) -> Result<Map, ClientError> {
    if blob.extents.is_empty() {
        return Ok(Map::default());
    }
    let first = blob.extents.iter().find_map(|extent| records.get(&extent.segment)).map(|segment| segment.layout);
    let first =
        first.ok_or_else(|| ClientError::invalid_response(format!("blob {}: its segments are missing", blob.id)))?;
    let layout = checked_layout(Some(&first))?;
    let row_size = layout.row_size_bytes() as u64;
    let (mut segments, mut starts, mut indexes) = (Vec::<Segment>::new(), Vec::new(), HashMap::new());
    let (mut rows, mut length) = (0_u64, 0_u64);
    for (number, extent) in blob.extents.iter().enumerate() {
        let broken = |why: &str| ClientError::invalid_response(format!("blob {}, extent {number}: {why}", blob.id));
        if let Some(record) = records.remove(&extent.segment) {
            if record.layout != first {
                return Err(broken("its layout differs from that of the first extent"));
            }
            if record.length_bytes > layout.largest_length_bytes() || record.chunks.len() != layout.chunks() {
                return Err(broken("its segment does not match the layout"));
            }
            indexes.insert(extent.segment, segments.len());
            segments.push(record);
        }
        let index = indexes.get(&extent.segment).copied();
        if !extent.is_hole() {
            let segment = &segments[index.ok_or_else(|| broken("its segment is missing"))?];
            let end = extent.first_row.checked_mul(row_size).and_then(|start| start.checked_add(extent.length_bytes));
            if end.is_none_or(|end| end > segment.length_bytes) {
                return Err(broken("it exceeds its segment"));
            }
        }
        if layout.row_count(extent.length_bytes) != extent.rows {
            return Err(broken("its row count does not match its length"));
        }
        if number + 1 < blob.extents.len() && !extent.length_bytes.is_multiple_of(row_size) {
            return Err(broken("it ends within a row but is not the last extent"));
        }
        length = length.saturating_add(extent.length_bytes);
        if length > layout.largest_length_bytes() {
            return Err(broken("the blob is longer than the layout allows"));
        }
        starts.push((rows, index.filter(|_| !extent.is_hole())));
        rows += extent.rows;
    }
    if length != blob.size_bytes {
        let why = format!("blob {} has size {}, but its extents add up to {length}", blob.id, blob.size_bytes);
        return Err(ClientError::invalid_response(why));
    }
    Ok((Some(layout), segments, starts))
}

/// The pages, segments and nodes that one lookup has received. A paged blob may need several responses.
#[derive(Debug, Default)]
pub(super) struct FetchedMetadata {
    pub(super) pages: HashMap<PageId, Vec<Extent>>,
    pub(super) segments: HashMap<SegmentId, Segment>,
    pub(super) tokens: HashMap<SegmentId, Bytes>,
    pub(super) nodes: HashMap<NodeId, Node>,
    /// The nodes that the masters have marked as slow.
    pub(super) slow_nodes: HashSet<NodeId>,
}

impl FetchedMetadata {
    /// Moves the pages, segments, tokens and nodes out of `response`, and validates them. Drops the pages that the
    /// response's blob does not list, because the key may have changed since the previous response.
    pub(super) fn add(&mut self, response: &mut wire::LookUpResponse) -> Result<(), Refusal> {
        let mut earlier = std::mem::take(&mut self.pages);
        for id in response.blob.iter().flat_map(|blob| &blob.pages) {
            self.pages.extend(earlier.remove_entry(&PageId::from_wire(id)?));
        }
        for page in response.pages.drain(..) {
            let page = ExtentPage::try_from(page)?;
            self.pages.insert(page.id(), page.extents().to_vec());
        }
        let mut tokens = response.tokens.drain(..);
        for segment in response.segments.drain(..) {
            let segment = Segment::try_from(segment)?;
            self.tokens.extend(tokens.next().map(|token| (segment.id, token)));
            self.segments.insert(segment.id, segment);
        }
        for node in response.nodes.drain(..) {
            let is_slow = !node.slow.is_empty();
            let node = Node::try_from(node)?;
            self.slow_nodes.extend(is_slow.then_some(node.id));
            self.nodes.insert(node.id, node);
        }
        Ok(())
    }

    /// Returns the ids of the pages that a further request need not fetch.
    pub(super) fn known_pages(&self) -> Vec<Bytes> {
        self.pages.keys().map(|id| id.to_wire()).collect()
    }

    /// Returns whether all pages of `blob` have been received.
    pub(super) fn has_pages_of(&self, blob: &wire::Blob) -> bool {
        blob.pages.iter().all(|id| PageId::from_wire(id).is_ok_and(|id| self.pages.contains_key(&id)))
    }
}
