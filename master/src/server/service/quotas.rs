use std::sync::Arc;

use cairn_proto::security::Right;
use cairn_proto::wire;
use cairn_proto::wire::quotas_server::{Quotas, QuotasServer};
use tonic::{Request, Response, Status, async_trait};

use super::command_log::Caller;
use super::request_gate::RequestGate;
use super::sender::has_right;
use crate::server::leader_state::LeaderState;
use crate::server::leadership::Leadership;

/// The gRPC service for quotas.
pub(crate) struct QuotaService(RequestGate);

impl QuotaService {
    /// Creates the service. Requests succeed only while this master is elected.
    pub(crate) fn new(leadership: Arc<Leadership>) -> Self {
        Self(RequestGate::new(leadership))
    }

    /// Wraps the service in its gRPC server type.
    pub(crate) fn into_server(self) -> QuotasServer<Self> {
        QuotasServer::new(self)
    }
}

type RpcResult<T> = Result<Response<T>, Status>;

#[async_trait]
impl Quotas for QuotaService {
    async fn set_quota(&self, request: Request<wire::SetQuotaRequest>) -> RpcResult<wire::SetQuotaResponse> {
        let set = |leader: Arc<LeaderState>| async move {
            let command = if request.get_ref().limits.is_some() { "set quota" } else { "remove quota" };
            Caller::of(&request).log_command(command, &request.get_ref().prefix);
            leader.quotas().set(request.into_inner()).await
        };
        self.0.change(set).await
    }

    async fn list_quotas(&self, request: Request<wire::ListQuotasRequest>) -> RpcResult<wire::ListQuotasResponse> {
        let list = |leader: Arc<LeaderState>| async move {
            let mut quotas = leader.quotas().list(*request.get_ref()).await?;
            quotas.retain(|quota| has_right(&request, Right::List, &quota.prefix));
            Ok(wire::ListQuotasResponse { quotas, known_to_mounts_index: leader.limits_index_of_mounts() })
        };
        self.0.read(list).await
    }

    async fn get_quotas(&self, request: Request<wire::GetQuotasRequest>) -> RpcResult<wire::GetQuotasResponse> {
        self.0.read(|leader| async move { leader.quotas().get(request.into_inner()).await }).await
    }
}
