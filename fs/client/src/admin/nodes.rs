//! Storage nodes: status, draining, maintenance, removal, rebalancing.

use std::time::Duration;

use cairn_proto::ids::NodeId;
use cairn_proto::transport::{Method, WireMessage};
use cairn_proto::wire::node_admin_client::NodeAdminClient;
use cairn_proto::{RefusalCause, wire};

use crate::client::Client;
use crate::error::ClientError;
use crate::master_calls::{CallError, CallKind};

impl Client {
    /// Lists all nodes that have not been removed, with their state and usage.
    pub async fn nodes(&self) -> Result<Vec<wire::NodeStatus>, ClientError> {
        let request = wire::ListNodesRequest {};
        Ok(self.connection.overview("list the nodes", NodeAdminClient::LIST_NODES, request).await?.nodes)
    }

    /// Returns the client traffic of each node and the latest `events` node events, newest first.
    pub async fn activity(&self, events: u32) -> Result<wire::GetActivityResponse, ClientError> {
        let request = wire::GetActivityRequest { events };
        self.connection.overview("get the node activity", NodeAdminClient::GET_ACTIVITY, request).await
    }

    /// Returns the latest events of a node, oldest first. The node may have been removed.
    pub async fn node_events(&self, node: NodeId) -> Result<Vec<wire::NodeEvent>, ClientError> {
        let request = wire::ListNodeEventsRequest { node: node.to_wire() };
        Ok(self.connection.overview("list the node's events", NodeAdminClient::LIST_NODE_EVENTS, request).await?.events)
    }

    /// Returns the chunks that draining a node would move and their destinations, without changing anything.
    ///
    /// Like the other calls that drain or remove a node, it waits for as long as the elected master works on the plan.
    /// [`Self::nodes`] shows the progress.
    pub async fn plan_drain(&self, node: NodeId) -> Result<wire::PlanDrainResponse, ClientError> {
        let request = wire::PlanDrainRequest { node: node.to_wire() };
        self.await_plan("plan the drain", NodeAdminClient::PLAN_DRAIN, request).await
    }

    /// Sets the intended state of a node. `maintenance` is the duration of the maintenance state, and is otherwise
    /// ignored.
    pub async fn set_node_intent(
        &self,
        node: NodeId,
        intent: wire::NodeState,
        maintenance: Duration,
    ) -> Result<(), ClientError> {
        let maintenance_ms = u64::try_from(maintenance.as_millis()).unwrap_or(u64::MAX);
        let request = wire::SetNodeIntentRequest { node: node.to_wire(), intent: intent.into(), maintenance_ms };
        // Retrying is safe, because the request sets a state.
        self.await_plan("change the node's state", NodeAdminClient::SET_NODE_INTENT, request).await?;
        Ok(())
    }

    /// Plans the retirement of nodes, and starts it if the request says so.
    #[doc(hidden)]
    pub async fn retire(&self, request: wire::RetireRequest) -> Result<wire::RetireResponse, ClientError> {
        self.await_plan("plan the retirement", NodeAdminClient::RETIRE, request).await
    }

    /// Plans the move of nodes to another pool, and starts it if the request says so. Each node is drained first.
    pub async fn set_node_pool(&self, request: wire::SetNodePoolRequest) -> Result<wire::RetireResponse, ClientError> {
        self.await_plan("change the pool", NodeAdminClient::SET_NODE_POOL, request).await
    }

    /// Returns the data that removing a node would lose, without changing anything.
    pub async fn plan_removal(&self, node: NodeId) -> Result<wire::PlanRemovalResponse, ClientError> {
        let request = wire::PlanRemovalRequest { node: node.to_wire() };
        self.await_plan("plan the removal", NodeAdminClient::PLAN_REMOVAL, request).await
    }

    /// Removes a node permanently. With `accept_loss`, a dead node is removed even if that loses data.
    pub async fn remove_node(&self, node: NodeId, accept_loss: bool) -> Result<wire::RemoveNodeResponse, ClientError> {
        let request = wire::RemoveNodeRequest { node: node.to_wire(), accept_loss };
        self.await_plan("remove the node", NodeAdminClient::REMOVE_NODE, request).await
    }

    /// Repeats an idempotent request while the elected master computes its plan. The master delays each refusal.
    pub(crate) async fn await_plan<Q: WireMessage + Clone, A: WireMessage>(
        &self,
        what: &'static str,
        method: Method<Q, A>,
        request: Q,
    ) -> Result<A, ClientError> {
        loop {
            match self
                .connection
                .masters
                .call(self.connection.call(CallKind::Scan, what), method, request.clone())
                .await
            {
                Err(CallError::Refused { refusal, .. }) if refusal.specific_cause() == Some(RefusalCause::Planning) => {
                }
                response => return response.map_err(|error| error.into_client_error(what)),
            }
        }
    }

    /// Returns the status of the rebalancer, which moves chunks from fuller nodes to emptier ones.
    pub async fn rebalance(&self) -> Result<wire::GetRebalanceResponse, ClientError> {
        let request = wire::GetRebalanceRequest {};
        self.connection.overview("get the rebalance status", NodeAdminClient::GET_REBALANCE, request).await
    }

    /// Stops rebalancing, or resumes it.
    pub async fn set_rebalance(&self, stopped: bool) -> Result<(), ClientError> {
        let request = wire::SetRebalanceRequest { stopped };
        self.connection.send_idempotent("start or stop rebalancing", NodeAdminClient::SET_REBALANCE, request).await?;
        Ok(())
    }
}
