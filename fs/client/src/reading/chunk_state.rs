use cairn_proto::records::Chunk;
use cairn_proto::wire::NodeState;
use serde::Serialize;

/// Availability of a chunk, as shown to administrators.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ChunkState {
    /// The chunk's node is serving.
    Ok,
    /// The blob is too small to have cells in this chunk.
    Empty,
    /// The chunk's node has missed heartbeats.
    Suspect,
    /// The chunk's node is dead.
    Down,
    /// The chunk's node was removed or has lost its data.
    Lost,
    /// The chunk was never stored; repair will rebuild it.
    Missing,
}

impl ChunkState {
    /// Derives the state of a chunk from the state of its node. `node` is `None` if the node was removed or has a new
    /// incarnation.
    pub(crate) fn of(chunk: &Chunk, node: Option<NodeState>) -> Self {
        match (chunk.place, node) {
            _ if chunk.cells == 0 => Self::Empty,
            (None, _) => Self::Missing,
            (Some(_), None | Some(NodeState::Removed | NodeState::Unspecified)) => Self::Lost,
            (Some(_), Some(NodeState::Dead)) => Self::Down,
            (Some(_), Some(NodeState::Suspect)) => Self::Suspect,
            (Some(_), Some(NodeState::Active | NodeState::ReadOnly | NodeState::Maintenance | NodeState::Draining)) => {
                Self::Ok
            }
        }
    }

    /// Returns whether the chunk is currently readable.
    #[must_use]
    pub fn can_be_read(self) -> bool {
        match self {
            Self::Ok | Self::Empty | Self::Suspect => true,
            Self::Down | Self::Lost | Self::Missing => false,
        }
    }

    /// Returns the lowercase display name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Empty => "empty",
            Self::Suspect => "suspect",
            Self::Down => "down",
            Self::Lost => "lost",
            Self::Missing => "missing",
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::{IncarnationId, NodeId};
    use cairn_proto::records::{Chunk, ChunkPlace};
    use cairn_proto::wire::NodeState;

    use super::ChunkState;

    #[test]
    fn chunk_state_follows_from_place_and_node() {
        let place = ChunkPlace { node: NodeId::generate(), incarnation: IncarnationId::generate() };
        let stored = Chunk { place: Some(place), cells: 1, length_bytes: 1, digest: [1; 32] };
        let hole = Chunk { place: None, ..stored.clone() };
        let empty = Chunk { cells: 0, ..hole.clone() };
        assert_eq!(ChunkState::of(&stored, Some(NodeState::Active)), ChunkState::Ok);
        assert_eq!(ChunkState::of(&stored, Some(NodeState::Suspect)), ChunkState::Suspect);
        assert_eq!(ChunkState::of(&stored, Some(NodeState::Dead)), ChunkState::Down);
        assert_eq!(ChunkState::of(&stored, None), ChunkState::Lost);
        assert_eq!(ChunkState::of(&hole, None), ChunkState::Missing);
        assert_eq!(ChunkState::of(&empty, None), ChunkState::Empty);
    }
}
