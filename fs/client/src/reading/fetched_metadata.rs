use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use cairn_proto::ids::{NodeId, PageId, SegmentId};
use cairn_proto::records::{Extent, ExtentPage, Node, Segment};
use cairn_proto::{Refusal, wire};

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
