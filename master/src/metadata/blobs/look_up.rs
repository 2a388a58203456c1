use cairn_proto::ids::{BlobId, NodeId};
use cairn_proto::records::{Blob, Key, Segment, StampedEntry};
use cairn_proto::{Refusal, wire};

use crate::state::failure::Failure;
use crate::state::keys;
use crate::state::{State, damaged};

/// The target of a lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LookupTarget {
    /// The blob that a key points at.
    Key(Key),
    /// A blob by id. A deleted blob is found until it is garbage collected.
    Blob(BlobId),
}

impl TryFrom<Option<wire::look_up_request::Target>> for LookupTarget {
    type Error = Refusal;

    fn try_from(target: Option<wire::look_up_request::Target>) -> Result<Self, Refusal> {
        match target {
            Some(wire::look_up_request::Target::Key(key)) => Ok(Self::Key(key.try_into()?)),
            Some(wire::look_up_request::Target::Blob(id)) => Ok(Self::Blob(BlobId::from_wire(&id)?)),
            None => Err(Refusal::InvalidRequest { why: "the lookup specifies neither a key nor a blob".to_owned() }),
        }
    }
}

/// The result of a lookup.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct LookupResult {
    /// The key's entry. `None` for a lookup by blob id.
    pub entry: Option<StampedEntry>,
    /// The blob. `None` if only the entry was requested.
    pub blob: Option<Blob>,
    /// The distinct segments that the blob's extents refer to.
    pub segments: Vec<Segment>,
}

impl LookupResult {
    /// Returns the distinct nodes that store chunks of the segments.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        let chunks = self.segments.iter().flat_map(|segment| &segment.chunks);
        let mut nodes: Vec<NodeId> = chunks.filter_map(|chunk| chunk.place.map(|place| place.node)).collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes
    }
}

/// Looks up a key or a blob, reading all records from one consistent view.
pub(crate) fn look_up(state: &State<'_>, target: &LookupTarget, entry_only: bool) -> Result<LookupResult, Failure> {
    let (entry, id) = match target {
        LookupTarget::Key(key) => {
            let found = state.stamped_entry(key)?.ok_or_else(|| Refusal::KeyNotFound { key: key.to_string() })?;
            (Some(found), found.entry.blob)
        }
        LookupTarget::Blob(id) => (None, *id),
    };
    if entry_only && entry.is_some() {
        return Ok(LookupResult { entry, blob: None, segments: Vec::new() });
    }
    let blob = state.blob(id)?.ok_or_else(|| Refusal::BlobNotFound { blob: id.to_string() })?.record;
    let mut segments: Vec<Segment> = Vec::new();
    for extent in &blob.extents {
        if segments.iter().any(|segment| segment.id == extent.segment) {
            continue;
        }
        let why = || damaged(&keys::blob(id), &format!("segment {} has no record", extent.segment));
        let segment = state.segment(extent.segment)?.ok_or_else(|| Failure::State(why().into()))?;
        segments.push(segment.record);
    }
    Ok(LookupResult { entry, blob: Some(blob), segments })
}
