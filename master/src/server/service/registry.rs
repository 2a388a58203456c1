use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::{BootId, ClusterId, NodeId};
use cairn_proto::wire::registry_server::{Registry, RegistryServer};
use cairn_proto::{Refusal, wire};
use tonic::{Request, Response, Status, async_trait};

use super::request_gate::RequestGate;
use crate::server::group_status::{Group, addresses};
use crate::server::leader_state::LeaderState;
use crate::server::leadership::Leadership;

/// The gRPC service through which storage nodes join, leave and locate each other.
pub(crate) struct RegistryService {
    gate: RequestGate,
    group: Arc<dyn Group>,
}

impl RegistryService {
    /// Creates the service. `group` supplies the addresses of the masters.
    pub(crate) fn new(leadership: Arc<Leadership>, group: Arc<dyn Group>) -> Self {
        Self { gate: RequestGate::new(leadership), group }
    }

    /// Wraps the service in its gRPC server type.
    pub(crate) fn into_server(self) -> RegistryServer<Self> {
        RegistryServer::new(self)
    }
}

#[async_trait]
impl Registry for RegistryService {
    async fn join(&self, request: Request<wire::JoinRequest>) -> Result<Response<wire::JoinResponse>, Status> {
        let request = request.into_inner();
        let cluster = ClusterId::from_wire_opt(&request.cluster).map_err(Refusal::from)?;
        let missing = || Refusal::InvalidRequest { why: "the join request does not describe a node".to_owned() };
        let node = request.node.ok_or_else(missing)?;
        let masters = addresses(self.group.as_ref());
        let change = |leader: Arc<LeaderState>| async move {
            let cluster = leader.nodes().join(cluster, node).await?;
            Ok(wire::JoinResponse { cluster: cluster.to_wire(), masters })
        };
        self.gate.change(change).await
    }

    async fn leave(&self, request: Request<wire::LeaveRequest>) -> Result<Response<wire::LeaveResponse>, Status> {
        let request = request.into_inner();
        let node = NodeId::from_wire(&request.node).map_err(Refusal::from)?;
        let boot = BootId::from_wire(&request.boot).map_err(Refusal::from)?;
        let maintenance = (request.maintenance_ms > 0).then(|| Duration::from_millis(request.maintenance_ms));
        let change = move |leader: Arc<LeaderState>| async move {
            leader.nodes().leave(node, boot, maintenance).await?;
            Ok(wire::LeaveResponse {})
        };
        self.gate.change(change).await
    }

    async fn locate(&self, request: Request<wire::LocateRequest>) -> Result<Response<wire::LocateResponse>, Status> {
        let node = NodeId::from_wire(&request.into_inner().node).map_err(Refusal::from)?;
        let read = |leader: Arc<LeaderState>| async move {
            let unknown = || Refusal::InvalidRequest { why: format!("node {node} is not registered") };
            let found = leader.nodes().info(node).ok_or_else(unknown)?;
            Ok(wire::LocateResponse { node: Some(found) })
        };
        self.gate.read(read).await
    }
}
