use std::collections::HashMap;
use std::sync::Arc;

use cairn_codec::Layout;
use cairn_proto::ids::{IncarnationId, NodeId, SegmentId, TransactionId};
use cairn_proto::records::{ChunkPlace, Node};
use cairn_proto::transport::PeerFailure;
use cairn_proto::{Refusal, wire};

use super::node_pool::{NodeConnections, NodePool};
use crate::error::ClientError;

/// The node that stores one chunk of a new segment.
#[derive(Debug, Clone)]
pub(crate) struct WriteTarget {
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) incarnation: IncarnationId,
    /// Identifies the chunk in every request to the node.
    pub(crate) chunk: wire::ChunkTarget,
    pub(crate) connections: Arc<NodeConnections>,
}

impl WriteTarget {
    /// Validates the target that a master chose for `chunk`. Returns `None` if the master found no node for it.
    pub(crate) fn from_wire(
        nodes: &NodePool,
        node: &wire::NodeInfo,
        chunk: usize,
        segment: SegmentId,
        id: TransactionId,
    ) -> Result<Option<Self>, ClientError> {
        if node.id.is_empty() {
            return Ok(None);
        }
        let node = Node::try_from(node.clone()).map_err(ClientError::invalid_response)?;
        Ok(Some(Self {
            node: node.id,
            incarnation: node.incarnation,
            chunk: wire::ChunkTarget {
                transaction: Some(id.into()),
                segment: segment.to_wire(),
                chunk_index: u32::try_from(chunk).expect("a layout has at most 255 chunks"),
                incarnation: node.incarnation.to_wire(),
                boot: node.boot.to_wire(),
                attempt: 0,
            },
            connections: nodes.at(&node.address)?,
            name: node.name,
        }))
    }

    /// Returns the description that another node needs to relay cells to this target.
    pub(crate) fn as_relay(&self) -> wire::RelayTarget {
        wire::RelayTarget { node: self.node.to_wire(), target: Some(self.chunk.clone()) }
    }

    /// Records that the node failed, so that later reads and writes avoid it.
    pub(crate) fn mark_unreachable(&self, nodes: &NodePool) {
        nodes.unreachable.add(self.node, self.chunk.boot.clone(), self.connections.until_responsive());
    }

    pub(crate) fn place(&self) -> ChunkPlace {
        ChunkPlace { node: self.node, incarnation: self.incarnation }
    }
}

/// A write target and the route of its cells.
#[derive(Debug, Clone)]
pub(crate) struct PlannedTarget {
    pub(crate) target: WriteTarget,
    /// Index of the chunk whose node relays the cells; `None` if the client sends them directly.
    pub(crate) via_chunk: Option<usize>,
}

/// Combines the targets with the masters' transfer plan. Only copies may be relayed, and only by nodes that receive
/// their cells directly.
pub(crate) fn with_transfer_plan(
    layout: &Layout,
    targets: Vec<Option<WriteTarget>>,
    relayed: &[wire::RelayedChunk],
) -> Result<Vec<Option<PlannedTarget>>, &'static str> {
    if layout.data() > 1 && !relayed.is_empty() {
        return Err("the transfer plan relays chunks that are not copies");
    }
    let via: HashMap<usize, usize> =
        relayed.iter().map(|relayed| (relayed.chunk as usize, relayed.via_chunk as usize)).collect();
    let is_target = |chunk: &usize| targets.get(*chunk).is_some_and(Option::is_some);
    if !via.iter().all(|(chunk, entry)| is_target(chunk) && is_target(entry) && !via.contains_key(entry)) {
        return Err("the transfer plan relays a chunk through an invalid node");
    }
    let plan = |(chunk, target): (usize, Option<WriteTarget>)| {
        Some(PlannedTarget { target: target?, via_chunk: via.get(&chunk).copied() })
    };
    Ok(targets.into_iter().enumerate().map(plan).collect())
}

/// Reason why a write target failed.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum TargetFailure {
    #[error("{0}")]
    Refused(Refusal),
    #[error("{0}")]
    Transport(String),
    #[error(transparent)]
    Gone(#[from] PeerFailure),
    #[error("invalid response: {0}")]
    InvalidResponse(String),
    #[error("its relay node {0} failed")]
    RelayLost(String),
    #[error("no node was available for this chunk")]
    NotPlaced,
    #[error("the node restarted and dropped its unsealed cells")]
    Restarted,
    #[error("the masters report the node as dead")]
    Dead,
}

impl TargetFailure {
    pub(crate) fn is_full(&self) -> bool {
        matches!(self, Self::Refused(Refusal::NodeRefusesWrites { .. }))
    }

    /// Returns whether the failure affects the whole node and not only this write.
    pub(crate) fn is_node_failure(&self) -> bool {
        match self {
            Self::Transport(_) | Self::Gone(_) | Self::Dead | Self::Refused(Refusal::NotReady { .. }) => true,
            Self::Refused(_) | Self::RelayLost(_) | Self::InvalidResponse(_) | Self::NotPlaced | Self::Restarted => {
                false
            }
        }
    }
}
