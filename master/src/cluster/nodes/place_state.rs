use cairn_proto::records::ChunkPlace;

use crate::cluster::scheduler::Candidate;

/// The availability of the chunks stored on one incarnation of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PlaceState {
    /// The chunks are readable, or are expected to be readable again soon.
    Present,
    /// The chunks are readable, and the node is draining.
    Leaving,
    /// The node is down for a planned maintenance.
    Stopped,
    /// The node or its device has failed but may return.
    Away,
    /// The node was removed, replaced or wiped, died while draining, or has been dead beyond the grace period.
    Gone,
}

impl PlaceState {
    /// Returns true if the chunks at this place can be read.
    pub(crate) fn is_readable(self) -> bool {
        matches!(self, Self::Present | Self::Leaving)
    }

    /// Returns true if the chunks at this place are unavailable but may return.
    pub(crate) fn is_awaited(self) -> bool {
        matches!(self, Self::Stopped | Self::Away)
    }
}

/// A snapshot of the place states of all nodes. The repair job surveys the segments whenever it changes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct PlaceStates {
    /// The place and state of each node, sorted by node id.
    pub places: Vec<(ChunkPlace, PlaceState)>,
    /// The state of the chunks on offline devices, for each node that has such a device.
    pub offline_devices: Vec<(ChunkPlace, PlaceState)>,
    /// The failure domains of the present nodes. Full and read-only nodes count, because a file that avoids them is no
    /// safer for it.
    pub domains: Vec<Candidate>,
    /// Number of changes to any node's intended state. It reveals a node that was drained, used again and is draining
    /// once more: such a node has the same state as before, but different chunks.
    pub intents: u64,
}
