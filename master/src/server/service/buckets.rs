use std::sync::Arc;

use cairn_proto::security::{AUDIT_TARGET, Requester};
use cairn_proto::wire;
use cairn_proto::wire::buckets_server::Buckets;
use prost::Message;
use tonic::{Request, async_trait};

use super::access::describe;
use super::sender::{Sender, audit_denial, peer_of};
use super::{LeaderService, RpcResult, plain_handlers};
use crate::server::leader_state::LeaderState;

/// The gRPC service for the records of S3 gateways.
#[async_trait]
impl Buckets for LeaderService {
    plain_handlers! {
        get_bucket_settings(GetBucketSettingsRequest) -> GetBucketSettingsResponse:
            read |leader, request| leader.buckets.get(&request);
        list_public(ListPublicRequest) -> ListPublicResponse:
            read |leader, _, rights| leader.buckets.list_public(rights).await;
        list_lifecycle_passes(ListLifecyclePassesRequest) -> ListLifecyclePassesResponse:
            read |leader, request| leader.buckets.due_passes(&request.start_after).await;
        get_key_ages(GetKeyAgesRequest) -> GetKeyAgesResponse:
            read |leader, request| leader.buckets.key_ages(request).await;
    }

    async fn set_bucket_setting(
        &self,
        request: Request<wire::SetBucketSettingRequest>,
    ) -> RpcResult<wire::BucketChangeResponse> {
        let size_bytes = request.get_ref().encoded_len();
        let set = |leader: Arc<LeaderState>| async move {
            let rights = leader.rights(peer_of(&request))?;
            let result = leader.buckets.set(rights.as_ref(), request.get_ref()).await;
            result
                .inspect(|_| log_change(&request))
                .inspect_err(|failure| audit_denial(&request, "SetBucketSetting", failure))
        };
        self.gate.change_with(size_bytes, set).await
    }

    async fn set_public(&self, request: Request<wire::SetPublicRequest>) -> RpcResult<wire::BucketChangeResponse> {
        let size_bytes = request.get_ref().encoded_len();
        let set = |leader: Arc<LeaderState>| async move {
            let blobs = leader.blobs.clone().with_rights(leader.rights(peer_of(&request))?);
            blobs
                .set_public(request.get_ref())
                .await
                .inspect_err(|failure| audit_denial(&request, "SetPublic", failure))
        };
        self.gate.change_with(size_bytes, set).await
    }

    async fn advance_lifecycle_pass(
        &self,
        request: Request<wire::AdvanceLifecyclePassRequest>,
    ) -> RpcResult<wire::BucketChangeResponse> {
        let size_bytes = request.get_ref().encoded_len();
        let advance = |leader: Arc<LeaderState>| async move {
            leader.blobs.on_behalf_of(Requester::of(&request)).advance_pass(request.get_ref()).await
        };
        self.gate.change_with(size_bytes, advance).await
    }

    async fn import_s3_key(&self, request: Request<wire::ImportS3KeyRequest>) -> RpcResult<wire::ImportS3KeyResponse> {
        let sender = Sender::of(&request);
        let request = request.into_inner();
        let import = |leader: Arc<LeaderState>| async move {
            sender.log_command("import access key", describe(&request.key.clone().unwrap_or_default()));
            leader.access_keys.import(request).await
        };
        self.gate.change(import).await
    }
}

fn log_change(request: &Request<wire::SetBucketSettingRequest>) {
    let wire::SetBucketSettingRequest { marker, setting: Some(setting), .. } = request.get_ref() else { return };
    let sender = Requester::of(request);
    let caller = sender.caller().unwrap_or_else(|| sender.clone());
    let (identity, address, by) = (caller.identity(), caller.address(), sender.agent());
    let (action, setting) = (if setting.document.is_empty() { "remove" } else { "set" }, setting.kind().name());
    tracing::info!(target: AUDIT_TARGET, identity, address, by, action, setting, key = marker, "a bucket setting was changed");
}
