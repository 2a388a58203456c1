use std::sync::Arc;

use cairn_proto::wire;
use cairn_proto::wire::settings_server::{Settings, SettingsServer};
use tonic::{Request, Response, Status, async_trait};

use super::command_log::Caller;
use super::request_gate::RequestGate;
use crate::cluster::cluster_settings::describe;
use crate::server::leader_state::LeaderState;
use crate::server::leadership::Leadership;

/// The gRPC service for the cluster settings.
pub(crate) struct SettingsService(RequestGate);

impl SettingsService {
    /// Creates the service. Requests succeed only while this master is elected.
    pub(crate) fn new(leadership: Arc<Leadership>) -> Self {
        Self(RequestGate::new(leadership))
    }

    /// Wraps the service in its gRPC server type.
    pub(crate) fn into_server(self) -> SettingsServer<Self> {
        SettingsServer::new(self)
    }
}

type RpcResult<T> = Result<Response<T>, Status>;

#[async_trait]
impl Settings for SettingsService {
    async fn get_settings(&self, _request: Request<wire::GetSettingsRequest>) -> RpcResult<wire::GetSettingsResponse> {
        self.0.read(|leader: Arc<LeaderState>| async move { leader.cluster_settings().get().await }).await
    }

    async fn change_settings(
        &self,
        request: Request<wire::ChangeSettingsRequest>,
    ) -> RpcResult<wire::ChangeSettingsResponse> {
        let (caller, request) = (Caller::of(&request), request.into_inner());
        let change = |leader: Arc<LeaderState>| async move {
            caller.log_command("change settings", describe(&request.change.unwrap_or_default()));
            leader.cluster_settings().change(request).await
        };
        self.0.change(change).await
    }
}
