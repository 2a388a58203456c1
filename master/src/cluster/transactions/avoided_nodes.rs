use bytes::Bytes;
use cairn_proto::Refusal;
use cairn_proto::ids::{BootId, NodeId};

use crate::cluster::nodes::{Member, Nodes};

/// The nodes on which a client's requests recently failed, each with the boot that failed if the client knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AvoidedNodes(Vec<(NodeId, Option<BootId>)>);

impl AvoidedNodes {
    /// Parses the fields `avoid_nodes` and `avoid_boots` of a request.
    pub(super) fn from_wire(nodes: &[Bytes], boots: &[Bytes]) -> Result<Self, Refusal> {
        let parse = |(index, node): (usize, &Bytes)| {
            let boot = boots.get(index).map_or(Ok(None), |boot| BootId::from_wire_opt(boot))?;
            Ok((NodeId::from_wire(node)?, boot))
        };
        nodes.iter().enumerate().map(parse).collect::<Result<_, Refusal>>().map(Self)
    }

    /// Returns whether `node` is listed and has not restarted since it failed. Avoiding a host that is back would
    /// spread new segments poorly.
    pub(super) fn contains(&self, node: NodeId, nodes: &Nodes) -> bool {
        let is_current = |boot: BootId| nodes.table().look(node, Member::boot) == Some(boot);
        self.0.iter().any(|(listed, boot)| *listed == node && boot.is_none_or(is_current))
    }
}
