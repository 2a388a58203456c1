use std::sync::Arc;

use cairn_proto::security::Right;
use cairn_proto::wire;
use cairn_proto::wire::quotas_server::Quotas;
use tonic::{Request, async_trait};

use super::sender::{Sender, has_right};
use super::{LeaderService, RpcResult, plain_handlers};
use crate::server::leader_state::LeaderState;

/// The gRPC service for quotas.
#[async_trait]
impl Quotas for LeaderService {
    plain_handlers! {
        get_quotas(GetQuotasRequest) -> GetQuotasResponse:
            read |leader, request, rights| leader.quotas.get(rights.as_ref(), request).await;
    }

    async fn set_quota(&self, request: Request<wire::SetQuotaRequest>) -> RpcResult<wire::SetQuotaResponse> {
        let set = |leader: Arc<LeaderState>| async move {
            let command = if request.get_ref().limits.is_some() { "set quota" } else { "remove quota" };
            Sender::of(&request).log_command(command, &request.get_ref().prefix);
            leader.quotas.set(request.into_inner()).await
        };
        self.gate.change(set).await
    }

    async fn list_quotas(&self, request: Request<wire::ListQuotasRequest>) -> RpcResult<wire::ListQuotasResponse> {
        let list = |leader: Arc<LeaderState>| async move {
            let mut quotas = leader.quotas.list(*request.get_ref()).await?;
            quotas.retain(|quota| has_right(&request, Right::List, &quota.prefix));
            Ok(wire::ListQuotasResponse { quotas, known_to_mounts_index: leader.limits_index_of_mounts() })
        };
        self.gate.read(list).await
    }
}
