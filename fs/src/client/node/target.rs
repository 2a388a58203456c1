use std::collections::HashMap;
use std::sync::Arc;

use cairn_codec::Layout;
use cairn_proto::ids::{IncarnationId, NodeId, SegmentId, TransactionId};
use cairn_proto::records::{ChunkPlace, Node};
use cairn_proto::transport::Gone;
use cairn_proto::{Refusal, wire};

use super::node_pool::{NodeConnections, NodePool};
use crate::client::error::ClientError;

/// The node that one chunk of a new segment goes to.
#[derive(Debug, Clone)]
pub(crate) struct WriteTarget {
    pub(crate) node: NodeId,
    pub(crate) name: String,
    pub(crate) incarnation: IncarnationId,
    /// What every request for the chunk carries.
    pub(crate) chunk: wire::ChunkTarget,
    pub(crate) connections: Arc<NodeConnections>,
}

impl WriteTarget {
    /// The target that a master names for `chunk`; `None` where it has no node for it.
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
        let node = Node::try_from(node.clone()).map_err(|error| ClientError::protocol("master", error))?;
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

    /// This target as another node relays cells to it.
    pub(crate) fn as_relay(&self) -> wire::RelayTarget {
        wire::RelayTarget { node: self.node.to_wire(), target: Some(self.chunk.clone()) }
    }

    pub(crate) fn place(&self) -> ChunkPlace {
        ChunkPlace { node: self.node, incarnation: self.incarnation }
    }
}

/// A target, and whether its cells are sent directly or relayed.
#[derive(Debug, Clone)]
pub(crate) struct PlannedTarget {
    pub(crate) target: WriteTarget,
    /// The chunk whose node relays them; `None`: they are sent directly.
    pub(crate) via_chunk: Option<usize>,
}

/// Combines targets with the transfer plan of the masters. Only copies may be relayed, and only by nodes that are sent
/// to.
pub(crate) fn with_transfer_plan(
    layout: &Layout,
    targets: Vec<Option<WriteTarget>>,
    relayed: &[wire::RelayedChunk],
) -> Result<Vec<Option<PlannedTarget>>, &'static str> {
    if layout.data() > 1 && !relayed.is_empty() {
        return Err("chunks to relay that are no copies");
    }
    let via: HashMap<usize, usize> =
        relayed.iter().map(|relayed| (relayed.chunk as usize, relayed.via_chunk as usize)).collect();
    let is_target = |chunk: &usize| targets.get(*chunk).is_some_and(Option::is_some);
    if !via.iter().all(|(chunk, entry)| is_target(chunk) && is_target(entry) && !via.contains_key(entry)) {
        return Err("a chunk to relay by way of none");
    }
    let plan = |(chunk, target): (usize, Option<WriteTarget>)| {
        Some(PlannedTarget { target: target?, via_chunk: via.get(&chunk).copied() })
    };
    Ok(targets.into_iter().enumerate().map(plan).collect())
}

/// Why a target was lost.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum TargetFailure {
    #[error("{0}")]
    Refused(Refusal),
    #[error("{0}")]
    Transport(String),
    #[error(transparent)]
    Gone(#[from] Gone),
    #[error("answered {0}")]
    WrongAnswer(String),
    #[error("its cells went by way of {0}, which was lost")]
    RelayLost(String),
    #[error("no node was free for this chunk")]
    NotPlaced,
    #[error("restarted, which drops unsealed cells")]
    Restarted,
    #[error("the masters report it dead")]
    Dead,
}

impl TargetFailure {
    pub(crate) fn is_full(&self) -> bool {
        matches!(self, Self::Refused(Refusal::NodeRefusesWrites { .. }))
    }

    /// Whether the node, rather than this write on it, is to be passed over.
    pub(crate) fn is_of_node(&self) -> bool {
        match self {
            Self::Transport(_) | Self::Gone(_) | Self::Dead | Self::Refused(Refusal::NotReady { .. }) => true,
            Self::Refused(_) | Self::RelayLost(_) | Self::WrongAnswer(_) | Self::NotPlaced | Self::Restarted => false,
        }
    }
}
