use bytes::Bytes;
use cairn_proto::records::Chunk;

use super::target_stream::TargetStream;
use crate::node::{PlannedTarget, TargetFailure, WriteTarget};

/// Write state of one chunk of an unsealed segment.
#[derive(Debug)]
pub(crate) enum TargetState {
    /// The masters found no node for the chunk when the segment was opened.
    Hole,
    /// No cell of the chunk has been written yet.
    Unstarted(WriteTarget),
    /// Cells are being sent directly to the node.
    Started(WriteTarget, TargetStream),
    /// The node of another chunk relays the cells. The seal verifies that all of them arrived.
    Relayed { target: WriteTarget, via_chunk: usize },
    /// The node that relayed the cells has failed.
    RelayFailed { target: WriteTarget, entry: String },
    /// The masters reported that the chunk's node restarted or died.
    Lost { target: WriteTarget, failure: TargetFailure },
    /// The chunk is durable on its node, matches `chunk`, and can be read with `token`.
    Sealed { target: WriteTarget, chunk: Chunk, token: Bytes },
}

impl From<PlannedTarget> for TargetState {
    fn from(planned: PlannedTarget) -> Self {
        let PlannedTarget { target, via_chunk } = planned;
        match via_chunk {
            None => Self::Unstarted(target),
            Some(via_chunk) => Self::Relayed { target, via_chunk },
        }
    }
}

impl TargetState {
    pub(crate) fn target(&self) -> Option<&WriteTarget> {
        match self {
            Self::Hole => None,
            Self::Unstarted(target)
            | Self::Started(target, _)
            | Self::Relayed { target, .. }
            | Self::RelayFailed { target, .. }
            | Self::Lost { target, .. }
            | Self::Sealed { target, .. } => Some(target),
        }
    }

    /// Returns the target unless it has failed.
    pub(crate) fn live_target(&self) -> Option<&WriteTarget> {
        self.target().filter(|_| self.failure().is_none())
    }

    pub(crate) fn failure(&self) -> Option<TargetFailure> {
        match self {
            Self::Hole => Some(TargetFailure::NotPlaced),
            Self::Unstarted(_) | Self::Relayed { .. } | Self::Sealed { .. } => None,
            Self::Started(_, stream) => stream.failure().cloned(),
            Self::RelayFailed { entry, .. } => Some(TargetFailure::RelayLost(entry.clone())),
            Self::Lost { failure, .. } => Some(failure.clone()),
        }
    }
}
