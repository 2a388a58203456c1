use std::sync::Arc;

use cairn_proto::wire;
use cairn_proto::wire::settings_server::Settings;
use tonic::{Request, async_trait};

use super::sender::Sender;
use super::{LeaderService, RpcResult};
use crate::cluster::cluster_settings::describe;
use crate::server::leader_state::LeaderState;

/// The gRPC service for the cluster settings.
#[async_trait]
impl Settings for LeaderService {
    async fn get_settings(&self, _request: Request<wire::GetSettingsRequest>) -> RpcResult<wire::GetSettingsResponse> {
        self.gate.read(|leader: Arc<LeaderState>| async move { leader.cluster_settings.get().await }).await
    }

    async fn change_settings(
        &self,
        request: Request<wire::ChangeSettingsRequest>,
    ) -> RpcResult<wire::ChangeSettingsResponse> {
        let (caller, request) = (Sender::of(&request), request.into_inner());
        let change = |leader: Arc<LeaderState>| async move {
            caller.log_command("change settings", describe(&request.change.unwrap_or_default()));
            leader.cluster_settings.change(request).await
        };
        self.gate.change(change).await
    }
}
