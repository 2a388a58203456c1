//! Storage nodes: status, draining, maintenance, removal, rebalancing.

use std::time::Duration;

use cairn_proto::ids::NodeId;
use cairn_proto::wire;
use cairn_proto::wire::node_admin_client::NodeAdminClient;

use crate::client::error::ClientError;
use crate::client::master::CallKind;
use crate::client::shared::Client;

impl Client {
    /// All nodes except removed ones, with what each of them stores.
    pub async fn nodes(&self) -> Result<Vec<wire::NodeStatus>, ClientError> {
        let answer = self.connection.ask_as(
            CallKind::Overview,
            "list the nodes",
            NodeAdminClient::LIST_NODES,
            wire::ListNodesRequest {},
        );
        Ok(answer.await?.nodes)
    }

    /// What clients read and wrote at each node, and as many of the latest events of all nodes, the latest first.
    pub async fn activity(&self, events: u32) -> Result<wire::GetActivityResponse, ClientError> {
        let request = wire::GetActivityRequest { events };
        self.connection.overview("ask what goes on at the nodes", NodeAdminClient::GET_ACTIVITY, request).await
    }

    /// The latest events of a node, oldest first. Works for removed nodes, too.
    pub async fn node_events(&self, node: NodeId) -> Result<Vec<wire::NodeEvent>, ClientError> {
        let answer = self.connection.ask_as(
            CallKind::Overview,
            "list what happened to the node",
            NodeAdminClient::LIST_NODE_EVENTS,
            wire::ListNodeEventsRequest { node: node.to_wire() },
        );
        Ok(answer.await?.events)
    }

    /// What draining a node would move, and where to.
    pub async fn plan_drain(&self, node: NodeId) -> Result<wire::PlanDrainResponse, ClientError> {
        let answer = self.connection.ask_as(
            CallKind::Scan,
            "plan the draining",
            NodeAdminClient::PLAN_DRAIN,
            wire::PlanDrainRequest { node: node.to_wire() },
        );
        answer.await
    }

    /// Sets the intended state of a node; `maintenance` is its duration, if that is the state.
    pub async fn set_node_intent(
        &self,
        node: NodeId,
        intent: wire::NodeState,
        maintenance: Duration,
    ) -> Result<(), ClientError> {
        let maintenance_ms = u64::try_from(maintenance.as_millis()).unwrap_or(u64::MAX);
        let request = wire::SetNodeIntentRequest { node: node.to_wire(), intent: intent.into(), maintenance_ms };
        // Idempotent: it sets a state.
        let answer =
            self.connection.ask_as(CallKind::Scan, "change the node", NodeAdminClient::SET_NODE_INTENT, request);
        answer.await.map(drop)
    }

    /// What removing a node would lose.
    pub async fn plan_removal(&self, node: NodeId) -> Result<wire::PlanRemovalResponse, ClientError> {
        let answer = self.connection.ask_as(
            CallKind::Scan,
            "plan the removal",
            NodeAdminClient::PLAN_REMOVAL,
            wire::PlanRemovalRequest { node: node.to_wire() },
        );
        answer.await
    }

    /// Removes a node for ever. With `accept_loss`, the chunks of a dead one are given up.
    pub async fn remove_node(&self, node: NodeId, accept_loss: bool) -> Result<wire::RemoveNodeResponse, ClientError> {
        let answer = self.connection.ask_as(
            CallKind::Scan,
            "remove the node",
            NodeAdminClient::REMOVE_NODE,
            wire::RemoveNodeRequest { node: node.to_wire(), accept_loss },
        );
        answer.await
    }

    /// Accepts the masters' state although nodes have seen a newer one, and gives up the orphans of the nodes that respond.
    /// No orphan is deleted while another node is unreviewed.
    pub async fn accept_older_state(&self) -> Result<(), ClientError> {
        self.send_acceptance(None).await
    }

    /// As [`Self::accept_older_state`], but gives up only the orphans of the `reviewed` nodes: those that every page of
    /// [`Self::orphans_page`] has listed.
    pub async fn accept_older_state_of(&self, reviewed: &[NodeId]) -> Result<(), ClientError> {
        let nodes = reviewed.iter().map(|node| node.to_wire()).collect();
        self.send_acceptance(Some(wire::ReviewedNodes { nodes })).await
    }

    async fn send_acceptance(&self, reviewed: Option<wire::ReviewedNodes>) -> Result<(), ClientError> {
        let answer = self.connection.ask_as(
            CallKind::Idempotent,
            "accept the older state",
            NodeAdminClient::ACCEPT_OLDER_STATE,
            wire::AcceptOlderStateRequest { reviewed },
        );
        answer.await.map(drop)
    }

    /// The state of rebalancing: chunks move from fuller nodes to emptier ones.
    pub async fn rebalance(&self) -> Result<wire::GetRebalanceResponse, ClientError> {
        let answer = self.connection.ask_as(
            CallKind::Overview,
            "get the state of the rebalancing",
            NodeAdminClient::GET_REBALANCE,
            wire::GetRebalanceRequest {},
        );
        answer.await
    }

    /// Stops rebalancing, or resumes it.
    pub async fn set_rebalance(&self, stopped: bool) -> Result<(), ClientError> {
        let answer = self.connection.ask_as(
            CallKind::Idempotent,
            "change the rebalancing",
            NodeAdminClient::SET_REBALANCE,
            wire::SetRebalanceRequest { stopped },
        );
        answer.await.map(drop)
    }
}
