use bytes::Bytes;
use cairn_proto::records::Chunk;

use super::target_stream::TargetStream;
use crate::client::node::{PlannedTarget, TargetFailure, WriteTarget};

/// Where the cells of one chunk go.
#[derive(Debug)]
pub(crate) enum TargetState {
    /// The segment opened with this hole.
    Hole,
    /// No cell of the chunk exists yet.
    Quiet(WriteTarget),
    /// Cells were sent.
    Started(WriteTarget, TargetStream),
    /// Its cells are relayed by the node of another chunk. The seal shows whether all arrived.
    Relayed { target: WriteTarget, via_chunk: usize },
    /// Its cells were relayed by a node that was lost.
    CutOff { target: WriteTarget, entry: String },
    /// The masters reported that its node restarted or died.
    Lost { target: WriteTarget, failure: TargetFailure },
    /// The chunk is durable on its node, exactly as recorded here, and can be read there with a token.
    Sealed { target: WriteTarget, chunk: Chunk, token: Bytes },
}

impl From<PlannedTarget> for TargetState {
    fn from(planned: PlannedTarget) -> Self {
        let PlannedTarget { target, via_chunk } = planned;
        match via_chunk {
            None => Self::Quiet(target),
            Some(via_chunk) => Self::Relayed { target, via_chunk },
        }
    }
}

impl TargetState {
    pub(crate) fn target(&self) -> Option<&WriteTarget> {
        match self {
            Self::Hole => None,
            Self::Quiet(target)
            | Self::Started(target, _)
            | Self::Relayed { target, .. }
            | Self::CutOff { target, .. }
            | Self::Lost { target, .. }
            | Self::Sealed { target, .. } => Some(target),
        }
    }

    /// Returns the target unless it is lost.
    pub(crate) fn live_target(&self) -> Option<&WriteTarget> {
        self.target().filter(|_| self.failure().is_none())
    }

    pub(crate) fn failure(&self) -> Option<TargetFailure> {
        match self {
            Self::Hole => Some(TargetFailure::NotPlaced),
            Self::Quiet(_) | Self::Relayed { .. } | Self::Sealed { .. } => None,
            Self::Started(_, stream) => stream.failure().cloned(),
            Self::CutOff { entry, .. } => Some(TargetFailure::RelayLost(entry.clone())),
            Self::Lost { failure, .. } => Some(failure.clone()),
        }
    }
}
