//! The records of recodings.

use bytes::Bytes;
use cairn_codec::Layout;
use cairn_proto::ids::{BlobId, NodeId, PageId, SegmentId};
use cairn_proto::records::{ChunkPlace, Extent, ExtentPage};
use cairn_proto::wire::NodeState;

use crate::state::failure::StateError;
use crate::state::garbage::{add_garbage, garbage_places, garbage_record};
use crate::state::records::GarbageRecord;
use crate::state::{State, damaged, encode, keys};
use crate::store::StoreSession;

/// Records the places to which a recoding is about to write a segment, so that the sweep spares its chunks.
pub(crate) fn stage_segment(session: &mut StoreSession, id: SegmentId, places: impl IntoIterator<Item = ChunkPlace>) {
    session.put(keys::staged_segment(id), encode(&garbage_record(places)));
}

/// Gives a staged segment up. Its chunks become garbage, unless an adoption has recorded the segment.
pub(crate) fn abandon_segment(session: &mut StoreSession, id: SegmentId) -> Result<(), StateError> {
    let at = keys::staged_segment(id);
    let Some(found) = State(session).message::<GarbageRecord>(&at)? else { return Ok(()) };
    if !State(session).exists(&keys::segment(id))? {
        add_garbage(session, id, garbage_places(&found.record).map_err(|error| damaged(&at, &error))?)?;
    }
    session.delete(at);
    Ok(())
}

/// The drains for which an administrator has accepted a lower tolerance.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct AcceptedDrains {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    nodes: Vec<Bytes>,
    /// The number of code chunks that was accepted.
    #[prost(uint64, tag = "2")]
    code: u64,
}

impl AcceptedDrains {
    /// Reads the record, without the nodes whose drains have ended.
    pub(crate) fn read(state: State<'_>) -> Result<Self, StateError> {
        let mut accepted = state.message::<Self>(keys::ACCEPTED_DRAINS)?.map_or_default(|found| found.record);
        for node in std::mem::take(&mut accepted.nodes) {
            let id = NodeId::from_wire(&node).map_err(|error| damaged(keys::ACCEPTED_DRAINS, &error))?;
            if state.node(id)?.is_some_and(|found| found.record.intended_state == NodeState::Draining) {
                accepted.nodes.push(node);
            }
        }
        Ok(accepted)
    }

    /// Returns whether drains may recode unlocked data to `layout` although it then survives fewer failures.
    pub(crate) fn allow(&self, layout: &Layout) -> bool {
        !self.nodes.is_empty() && layout.code() as u64 >= self.code
    }

    pub(crate) fn includes(&self, node: NodeId) -> bool {
        self.nodes.contains(&node.to_wire())
    }

    /// Adds the drains of `nodes` to the default `layout`, and drops those that have ended. It must precede the start
    /// of every drain, which would otherwise inherit the acceptance of a cancelled one.
    pub(crate) fn plan_update(session: &mut StoreSession, nodes: &[NodeId], layout: &Layout) -> Result<(), StateError> {
        let mut accepted = Self::read(State(session))?;
        for node in nodes {
            if !accepted.includes(*node) {
                accepted.nodes.push(node.to_wire());
            }
            accepted.code = layout.code() as u64;
        }
        if !accepted.nodes.is_empty() {
            session.put(keys::ACCEPTED_DRAINS, encode(&accepted));
        } else if State(session).exists(keys::ACCEPTED_DRAINS)? {
            session.delete(keys::ACCEPTED_DRAINS);
        }
        Ok(())
    }
}

/// A recoded blob that has bytes of an old segment. Other users of that segment can share its rows.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Donor {
    #[prost(bytes = "bytes", tag = "1")]
    blob: Bytes,
    /// The extents of the old segment that the blob replaced, in order.
    #[prost(message, repeated, tag = "2")]
    pub extents: Vec<DonatedExtent>,
    /// The blob's serial, and a hash of its own extents. Clients choose ids, so another blob may have the id by now.
    #[prost(uint64, tag = "3")]
    serial: u64,
    #[prost(bytes = "bytes", tag = "4")]
    extents_hash: Bytes,
}

/// An extent of an old segment, and its offset in the donor.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct DonatedExtent {
    #[prost(uint64, tag = "1")]
    pub offset: u64,
    #[prost(uint64, tag = "2")]
    pub first_row: u64,
    #[prost(uint64, tag = "3")]
    pub length_bytes: u64,
}

impl Donor {
    /// Describes `blob` by the old `extents` that it had in one segment, each with its offset.
    pub(crate) fn new(blob: DonorIdentity, extents: &[(u64, Extent)]) -> Self {
        let donated = |&(offset, Extent { first_row, length_bytes, .. }): &(u64, Extent)| DonatedExtent {
            offset,
            first_row,
            length_bytes,
        };
        Self {
            blob: blob.id.to_wire(),
            extents: extents.iter().map(donated).collect(),
            serial: blob.serial,
            extents_hash: blob.extents_hash.to_wire(),
        }
    }

    /// Returns the donor of `segment` with the identity of its blob, which may have been dropped since.
    pub(crate) fn read(state: State<'_>, segment: SegmentId) -> Result<Option<(DonorIdentity, Self)>, StateError> {
        let at = keys::donor(segment);
        let Some(donor) = state.message::<Self>(&at)?.map(|found| found.record) else { return Ok(None) };
        let id = BlobId::from_wire(&donor.blob).map_err(|error| damaged(&at, &error))?;
        let extents_hash = PageId::from_wire(&donor.extents_hash).map_err(|error| damaged(&at, &error))?;
        Ok(Some((DonorIdentity { id, serial: donor.serial, extents_hash }, donor)))
    }
}

/// Identifies a blob and its contents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DonorIdentity {
    pub id: BlobId,
    serial: u64,
    extents_hash: PageId,
}

impl DonorIdentity {
    pub(crate) fn new(id: BlobId, serial: u64, extents: &[Extent]) -> Self {
        Self { id, serial, extents_hash: ExtentPage::new(extents.to_vec()).id() }
    }
}
