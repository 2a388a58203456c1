use cairn_codec::Layout;
use cairn_proto::ids::{BootId, NodeId, SessionId, TransactionId};
use cairn_proto::records::{Key, Precondition, checked_layout};
use cairn_proto::{Refusal, wire};

use super::TransactionReport;
use super::abort::NODES_LIMIT;
use super::table::AvoidedNodes;

/// Maximum number of nodes that a client may ask to avoid.
pub(super) const MAX_AVOIDED_NODES: usize = 255;
/// Maximum number of locality labels of a client.
const LABELS_LIMIT: usize = 64;
/// Maximum number of additional transactions that one request may open in advance.
const MAX_ADVANCE_TRANSACTIONS: u32 = 16;

/// A request to open a transaction that has passed all checks that need no state.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct OpenRequest {
    /// The transaction id, chosen by the client.
    pub transaction: TransactionId,
    /// The key that the transaction will commit under.
    pub key: Key,
    /// The condition that the key must meet.
    pub precondition: Precondition,
    /// The requested layout, or `None` for the cluster's default.
    pub layout: Option<Layout>,
    /// Nodes on which this client's requests recently failed.
    pub avoid: AvoidedNodes,
    /// Number of additional transactions to open in advance, for keys that are not known yet.
    pub further: u32,
    /// The client's locality labels, widest failure domain first.
    pub locality: Vec<(String, String)>,
    /// Present if the segment continues a write whose nodes are full.
    pub continuation: Option<wire::Continuation>,
    /// Whether the client keeps its contents where a placement rule wants them.
    pub follows_placement: bool,
    /// Present if the segment is for further rows of an open file.
    pub continued_file: Option<wire::ContinuedFile>,
}

impl TryFrom<wire::OpenTransactionRequest> for OpenRequest {
    type Error = Refusal;

    fn try_from(request: wire::OpenTransactionRequest) -> Result<Self, Refusal> {
        let invalid = |why: &str| Refusal::invalid(why.to_owned());
        let full_nodes = request.continuation.as_ref().map_or(0, |continuation| continuation.full_nodes.len());
        if request.avoid_nodes.len().max(full_nodes) > MAX_AVOIDED_NODES {
            return Err(invalid("the request lists too many nodes to avoid"));
        }
        if request.further > MAX_ADVANCE_TRANSACTIONS {
            return Err(invalid("the request opens too many transactions in advance"));
        }
        if request.continuation.is_some() && request.precondition != Precondition::None.to_wire() {
            return Err(invalid("the continuation of a write must have no precondition"));
        }
        if request.locality.len() > LABELS_LIMIT {
            return Err(invalid("the request has too many locality labels"));
        }
        Ok(Self {
            transaction: request.transaction.ok_or_else(|| invalid("the transaction id is missing"))?.into(),
            key: request.key.try_into()?,
            precondition: request.precondition.try_into()?,
            layout: request.layout.as_ref().map(checked_layout).transpose()?,
            avoid: AvoidedNodes::from_wire(&request.avoid_nodes, &request.avoid_boots)?,
            further: request.further,
            locality: request.locality.into_iter().map(|label| (label.key, label.value)).collect(),
            continuation: request.continuation,
            follows_placement: request.follows_placement,
            continued_file: request.continued_file,
        })
    }
}

/// A request to replace a node that failed during a write, or whose failure domain has too many chunks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReplaceRequest {
    /// The transaction, with every node that the client sent cells to.
    pub open: TransactionReport,
    /// The transaction's nodes that keep their chunks.
    pub kept: Vec<NodeId>,
    /// Nodes on which this client's requests recently failed.
    pub avoid: AvoidedNodes,
    /// Whether the replaced node is intact, so that only a node that improves the spread is wanted.
    pub moves_chunk: bool,
    /// The boot ids of the nodes when they received cells.
    pub boots: Vec<BootId>,
}

impl TryFrom<wire::ReplaceTargetRequest> for ReplaceRequest {
    type Error = Refusal;

    fn try_from(request: wire::ReplaceTargetRequest) -> Result<Self, Refusal> {
        let invalid = |why: &str| Refusal::invalid(why.to_owned());
        let is_too_long = request.kept_nodes.len().max(request.avoid_nodes.len()) > MAX_AVOIDED_NODES;
        if is_too_long || request.boots.len() > NODES_LIMIT {
            return Err(invalid("the replacement request lists too many nodes"));
        }
        let open = request.open.ok_or_else(|| invalid("the replacement request specifies no transaction"))?;
        let ids = |nodes: &[bytes::Bytes]| nodes.iter().map(|id| NodeId::from_wire(id)).collect::<Result<_, _>>();
        Ok(Self {
            open: open.try_into()?,
            kept: ids(&request.kept_nodes)?,
            avoid: AvoidedNodes::from_wire(&request.avoid_nodes, &request.avoid_boots)?,
            moves_chunk: request.moves_chunk,
            boots: request.boots.iter().map(|boot| BootId::from_wire(boot)).collect::<Result<_, _>>()?,
        })
    }
}

impl ReplaceRequest {
    /// Returns the session that owns the transaction.
    pub(crate) fn session(&self) -> SessionId {
        self.open.id.session
    }

    /// Returns whether a node that received cells may still have them in its current `boot`. A restart drops unsealed
    /// cells.
    pub(super) fn may_have_cells(&self, node: NodeId, boot: Option<BootId>) -> bool {
        self.kept.contains(&node) || boot.is_none_or(|boot| self.boots.contains(&boot))
    }

    /// Returns whether the client can send a lost chunk to this node again, although the node has not restarted.
    pub(super) fn is_reusable(&self, node: NodeId) -> bool {
        !self.kept.contains(&node) && self.open.roles.as_ref().is_some_and(|roles| roles.is_reusable(node))
    }
}
