use std::sync::Arc;

use cairn_proto::wire;
use cairn_proto::wire::settings_server::Settings;
use tonic::{Request, async_trait};

use super::sender::Sender;
use super::{LeaderService, RpcResult, plain_handlers};
use crate::cluster::cluster_settings::describe;
use crate::server::leader_state::LeaderState;

/// The gRPC service for the cluster settings.
#[async_trait]
impl Settings for LeaderService {
    plain_handlers! {
        get_settings(GetSettingsRequest) -> GetSettingsResponse:
            read |leader, _| leader.cluster_settings.get().await;
    }

    async fn change_settings(
        &self,
        request: Request<wire::ChangeSettingsRequest>,
    ) -> RpcResult<wire::ChangeSettingsResponse> {
        let (caller, request) = (Sender::of(&request), request.into_inner());
        let change = move |leader: Arc<LeaderState>| async move {
            caller.log_command("change settings", describe(&request.change.unwrap_or_default()));
            leader.cluster_settings.change(request).await
        };
        self.gate.change(change).await
    }
}
