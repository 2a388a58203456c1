use std::time::Duration;

use cairn_proto::ids::{ClusterId, NodeId};
use cairn_proto::records::Node;
use cairn_proto::{Refusal, wire};

use super::manager::Nodes;
use super::{JoinDecision, decide_join};
use crate::failure::Failure;

/// Maximum number of registered nodes.
const NODES_LIMIT: usize = 4096;
/// Timeout for checking whether a moved node still responds at its old address.
const PROBE_DEADLINE: Duration = Duration::from_secs(1);

impl Nodes {
    /// Registers a new node or records a node's restart. The record is durable when this returns.
    pub async fn join(&self, cluster: Option<ClusterId>, joining: wire::NodeInfo) -> Result<ClusterId, Failure> {
        let _writing = self.writing.lock().await;
        let id = NodeId::from_wire(&joining.id).map_err(Refusal::from)?;
        let address = joining.address.clone();
        let joined = self.let_in(id, cluster, joining).await;
        // `NotReady` is not logged, because the node retries automatically.
        if let Err(Failure::Refused(refusal)) = &joined
            && !matches!(refusal, Refusal::NotReady { .. })
        {
            self.note_refusal(id, &address, refusal).await;
        }
        joined
    }

    async fn let_in(
        &self,
        id: NodeId,
        cluster: Option<ClusterId>,
        joining: wire::NodeInfo,
    ) -> Result<ClusterId, Failure> {
        loop {
            let recorded = self.recorded(id)?;
            if recorded.is_none() && self.registered().len() >= NODES_LIMIT {
                let why = format!("the limit of {NODES_LIMIT} registered nodes is reached; remove a node first");
                return Err(Refusal::NotReady { why }.into());
            }
            let before = recorded.as_ref().map(|recorded| &recorded.record);
            let node = match decide_join(self.orders.cluster(), cluster, before, joining.clone())? {
                JoinDecision::Known(node) => return Ok(self.joined(node)),
                JoinDecision::Register(node) => node,
                JoinDecision::RegisterUnlessAlive(node) => {
                    self.refuse_if_alive(before, &node).await?;
                    node
                }
            };
            if self.write(&node, recorded.as_ref()).await? {
                tracing::info!(node = %node.name, id = %node.id, address = %node.address, "node joined");
                return Ok(self.joined(node));
            }
        }
    }

    fn joined(&self, node: Node) -> ClusterId {
        let id = node.id;
        self.table.join(node, self.clock.now(), self.clock.unix_ms());
        self.newcomers.add(id);
        self.orders.cluster()
    }

    /// Fails if the same node still responds at its recorded address, which means that its data was copied.
    async fn refuse_if_alive(&self, recorded: Option<&Node>, joining: &Node) -> Result<(), Failure> {
        let Some(recorded) = recorded else { return Ok(()) };
        let Ok(answer) = self.orders.get_stats(recorded, 0, PROBE_DEADLINE).await else { return Ok(()) };
        let found = answer.node.unwrap_or_default();
        if found.id == recorded.id.as_bytes().as_slice() && found.boot != joining.boot.as_bytes().as_slice() {
            let why = format!(
                "node {} is already running at {}; check whether its data directory was copied",
                recorded.id, recorded.address
            );
            return Err(Refusal::InvalidRequest { why }.into());
        }
        Ok(())
    }
}
