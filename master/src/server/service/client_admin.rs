use std::sync::Arc;

use cairn_proto::ids::SessionId;
use cairn_proto::wire;
use cairn_proto::wire::client_admin_server::ClientAdmin;
use tonic::{Request, async_trait};

use super::sender::Sender;
use super::{LeaderService, RpcResult};
use crate::server::leader_state::LeaderState;

/// The gRPC service that lists and evicts clients, and acknowledges their lost writes.
#[async_trait]
impl ClientAdmin for LeaderService {
    async fn list_clients(&self, request: Request<wire::ListClientsRequest>) -> RpcResult<wire::ListClientsResponse> {
        let after = SessionId(request.get_ref().start_after);
        let list = |leader: Arc<LeaderState>| async move {
            Ok(wire::ListClientsResponse { clients: leader.sessions.list(after).await? })
        };
        self.gate.read(list).await
    }

    async fn evict_client(&self, request: Request<wire::EvictClientRequest>) -> RpcResult<wire::EvictClientResponse> {
        let (sender, session) = (Sender::of(&request), SessionId(request.get_ref().session));
        let evict = move |leader: Arc<LeaderState>| async move {
            sender.log_command("evict client", leader.sessions.describe(session)?);
            leader.evict_session(session).await?;
            Ok(wire::EvictClientResponse {})
        };
        self.gate.change(evict).await
    }

    async fn acknowledge_lost_writes(
        &self,
        request: Request<wire::AcknowledgeLostWritesRequest>,
    ) -> RpcResult<wire::AcknowledgeLostWritesResponse> {
        let acknowledge = move |leader: Arc<LeaderState>| async move {
            Sender::of(&request).log_command("acknowledge lost writes", "cluster");
            leader.sessions.acknowledge_losses(request.get_ref()).await?;
            Ok(wire::AcknowledgeLostWritesResponse {})
        };
        self.gate.change(acknowledge).await
    }
}
