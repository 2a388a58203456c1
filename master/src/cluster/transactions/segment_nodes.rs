use cairn_proto::ids::{BootId, NodeId};
use cairn_proto::wire::{NodeRole, NodeState};
use cairn_proto::{Refusal, wire};

/// Maximum number of chunks in a layout. It bounds the work that a report can cause.
const CHUNKS_LIMIT: usize = 255;

/// The nodes of an open segment, from its placement or from the client's latest report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SegmentNodes {
    chunks: usize,
    used: Vec<UsedNode>,
    /// False while the client cannot move a chunk.
    moves_chunks: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct UsedNode {
    node: NodeId,
    boot: BootId,
    role: NodeRole,
}

/// The current state of a node. `boot` is `None` until the node has responded to this master.
#[derive(Debug, Clone, Copy)]
pub(super) struct NodeStatus {
    pub(super) boot: Option<BootId>,
    pub(super) state: NodeState,
}

/// The reasons why an open segment lacks redundancy, and the possible remedies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Deficit {
    pub(super) ended_boots: Vec<BootId>,
    pub(super) dead_boots: Vec<BootId>,
    pub(super) has_free_node: bool,
    /// The holder whose chunk should move to another failure domain.
    pub(super) crowded_node: Option<NodeId>,
    /// Whether one of the segment's nodes is suspect. Within seconds, that node will be either active or dead.
    pub(super) has_suspect_node: bool,
}

impl SegmentNodes {
    /// Parses a client's report. Returns `None` if the client does not restore the segment.
    pub(super) fn from_report(state: &wire::OpenTransactionState) -> Result<Option<Self>, Refusal> {
        if state.chunks == 0 {
            return Ok(None);
        }
        if state.boots.len() != state.nodes.len() || state.roles.len() != state.nodes.len() {
            let why = "the transaction's lists of nodes, boot ids and roles differ in length".to_owned();
            return Err(Refusal::InvalidRequest { why });
        }
        let used = state.nodes.iter().zip(&state.boots).zip(&state.roles).map(|((node, boot), role)| {
            let role = NodeRole::try_from(*role).unwrap_or(NodeRole::Lost);
            Ok(UsedNode { node: NodeId::from_wire(node)?, boot: BootId::from_wire(boot)?, role })
        });
        let used = used.collect::<Result<_, Refusal>>()?;
        Ok(Some(Self { chunks: state.chunks as usize, used, moves_chunks: state.moves_chunks }))
    }

    /// Builds the node list of a newly placed segment. A target without an id is a hole.
    pub(super) fn from_targets(targets: &[wire::NodeInfo]) -> Result<Self, Refusal> {
        let used = targets.iter().filter(|target| !target.id.is_empty()).map(|target| {
            let (node, boot) = (NodeId::from_wire(&target.id)?, BootId::from_wire(&target.boot)?);
            Ok(UsedNode { node, boot, role: NodeRole::Holds })
        });
        Ok(Self { chunks: targets.len(), used: used.collect::<Result<_, Refusal>>()?, moves_chunks: true })
    }

    /// Returns the number of chunks in the segment's layout.
    pub(super) fn chunks(&self) -> usize {
        self.chunks.min(CHUNKS_LIMIT)
    }

    /// Returns whether the client can send a lost chunk to this node again.
    pub(super) fn is_reusable(&self, node: NodeId) -> bool {
        self.used.iter().any(|used| used.node == node && used.role == NodeRole::Reusable)
    }

    /// Returns the nodes that store a chunk.
    pub(super) fn holders(&self) -> impl Iterator<Item = NodeId> {
        let holders = self.used.iter().filter(|used| used.role == NodeRole::Holds);
        holders.map(|used| used.node).take(CHUNKS_LIMIT)
    }

    /// Returns whether the client is rebuilding or moving a chunk.
    pub(super) fn is_filling(&self) -> bool {
        self.used.iter().any(|used| used.role == NodeRole::Filling)
    }

    /// Returns whether the client can move a chunk to `node`, whose current boot id is `boot`.
    pub(super) fn can_move_to(&self, node: NodeId, boot: Option<BootId>) -> bool {
        let is_free = |used: &UsedNode| match used.role {
            NodeRole::Reusable => true,
            NodeRole::Lost => boot != Some(used.boot),
            NodeRole::Holds | NodeRole::Filling => false,
        };
        self.moves_chunks && self.used.iter().find(|used| used.node == node).is_none_or(is_free)
    }

    /// Returns `None` if every chunk is on an available node. `writable` lists the nodes with enough free space.
    pub(super) fn deficit(
        &self,
        status: impl Fn(NodeId) -> NodeStatus,
        writable: impl FnOnce() -> Vec<NodeId>,
    ) -> Option<Deficit> {
        let (mut deficit, mut intact, mut occupied) = (Deficit::default(), 0, Vec::new());
        for used in &self.used {
            let NodeStatus { boot, state } = status(used.node);
            let has_restarted = boot.is_some_and(|boot| boot != used.boot);
            let is_dead = matches!(state, NodeState::Dead | NodeState::Removed);
            match used.role {
                NodeRole::Holds | NodeRole::Filling if has_restarted => deficit.ended_boots.push(used.boot),
                NodeRole::Holds if is_dead => deficit.dead_boots.push(used.boot),
                NodeRole::Holds => intact += usize::from(state != NodeState::Suspect),
                NodeRole::Filling | NodeRole::Lost | NodeRole::Reusable => {}
            }
            deficit.has_suspect_node |= state == NodeState::Suspect;
            if !has_restarted && used.role != NodeRole::Reusable {
                occupied.push(used.node);
            }
        }
        (intact < self.chunks)
            .then(|| Deficit { has_free_node: writable().iter().any(|node| !occupied.contains(node)), ..deficit })
    }
}
