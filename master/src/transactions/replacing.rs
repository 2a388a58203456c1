use std::collections::HashSet;

use cairn_proto::ids::{BootId, NodeId, SessionId};
use cairn_proto::{Refusal, wire};

use super::aborting::NODES_LIMIT;
use super::opening::{AVOIDED_LIMIT, PLACEMENT_TRIES};
use super::{NamedTransaction, Opener};
use crate::failure::Failure;
use crate::nodes::Member;
use crate::scheduler::{Candidate, place_beside};

/// A request to replace a node that failed during a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplaceRequest {
    /// The transaction, with every node that the client sent cells to.
    pub open: NamedTransaction,
    /// The transaction's nodes that keep their chunks.
    pub kept: Vec<NodeId>,
    /// Nodes on which this client's requests recently failed.
    pub avoid: Vec<NodeId>,
    /// The boot ids of the nodes when they received cells. Empty for format 1 clients.
    pub boots: Vec<BootId>,
}

impl TryFrom<wire::ReplaceTargetRequest> for ReplaceRequest {
    type Error = Refusal;

    fn try_from(request: wire::ReplaceTargetRequest) -> Result<Self, Refusal> {
        let invalid = |why: &str| Refusal::InvalidRequest { why: why.to_owned() };
        let is_too_long = request.kept_nodes.len().max(request.avoid_nodes.len()) > AVOIDED_LIMIT;
        if is_too_long || request.boots.len() > NODES_LIMIT {
            return Err(invalid("the replacement request lists too many nodes"));
        }
        let open = request.open.ok_or_else(|| invalid("the replacement request specifies no transaction"))?;
        let ids = |nodes: &[bytes::Bytes]| nodes.iter().map(|id| NodeId::from_wire(id)).collect::<Result<_, _>>();
        Ok(Self {
            open: open.try_into()?,
            kept: ids(&request.kept_nodes)?,
            avoid: ids(&request.avoid_nodes)?,
            boots: request.boots.iter().map(|boot| BootId::from_wire(boot)).collect::<Result<_, _>>()?,
        })
    }
}

impl ReplaceRequest {
    /// Returns the session that owns the transaction.
    pub fn session(&self) -> SessionId {
        self.open.id.session
    }

    /// Returns whether a node that received cells may still have them in its current `boot`. A restart drops unsealed
    /// cells.
    fn may_have_cells(&self, node: NodeId, boot: Option<BootId>) -> bool {
        self.kept.contains(&node) || self.boots.is_empty() || boot.is_none_or(|boot| self.boots.contains(&boot))
    }

    /// Returns whether the client can send a lost chunk to this node again, although the node has not restarted.
    fn is_reusable(&self, node: NodeId) -> bool {
        !self.kept.contains(&node) && self.open.roles.as_ref().is_some_and(|roles| roles.is_reusable(node))
    }
}

impl Opener {
    /// Chooses a replacement node for an open transaction and adds it to the transaction's locations. If the commit
    /// does not use the node, its chunk becomes garbage.
    pub async fn replace(&self, request: &ReplaceRequest) -> Result<wire::NodeInfo, Failure> {
        let transaction = request.open.id;
        self.nodes.first_round().await;
        let boot_of = |node: NodeId| self.nodes.table().look(node, Member::boot);
        let used = request.open.nodes.iter().copied();
        let (reusable, mut failed): (HashSet<NodeId>, HashSet<NodeId>) = used
            .filter(|node| request.may_have_cells(*node, boot_of(*node)))
            .partition(|node| request.is_reusable(*node));
        for _ in 0..PLACEMENT_TRIES {
            let node = self.place_beside(request, &failed, &reusable)?;
            let Ok(boot) = self.nodes.admit(transaction.session, node).await else {
                failed.insert(node);
                continue;
            };
            let info = self.target_info(Some((node, boot)))?;
            let place = self.nodes.table().get(node).map(|member| member.place());
            if place.is_none_or(|place| !self.table.add_place(transaction, request.open.segment, place)) {
                return Err(Refusal::InvalidRequest { why: format!("transaction {transaction} is not open") }.into());
            }
            return Ok(info);
        }
        Err(Refusal::NotReady { why: "cannot replace the lost node: the chosen nodes failed repeatedly".to_owned() }.into())
    }

    /// Chooses a replacement node outside `failed`. Prefers nodes that the client has not asked to avoid, and uses a
    /// `reusable` node only as a last resort.
    fn place_beside(
        &self,
        request: &ReplaceRequest,
        failed: &HashSet<NodeId>,
        reusable: &HashSet<NodeId>,
    ) -> Result<NodeId, Refusal> {
        let (mut candidates, missing) = self.nodes.candidates();
        candidates.retain(|candidate| !failed.contains(&candidate.node));
        let empty: Vec<Candidate> =
            candidates.iter().filter(|candidate| !reusable.contains(&candidate.node)).cloned().collect();
        let wanted: Vec<Candidate> =
            empty.iter().filter(|candidate| !request.avoid.contains(&candidate.node)).cloned().collect();
        let kept = self.nodes.keepers(request.kept.iter().copied());
        let room = self.table.get(request.open.id).map_or(0, |open| open.reserved_bytes());
        let random = &mut rand::rng();
        place_beside(&kept, &wanted, &missing, room, self.score, random)
            .or_else(|_| place_beside(&kept, &empty, &missing, room, self.score, random))
            .or_else(|_| place_beside(&kept, &candidates, &missing, room, self.score, random))
            .map_err(Refusal::from)
    }
}
