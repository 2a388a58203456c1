use std::sync::Arc;

use cairn_proto::records::VersionId;
use cairn_proto::security::{AUDIT_TARGET, Requester};
use cairn_proto::wire::metadata_server::Metadata;
use cairn_proto::wire::object_versions_server::ObjectVersions;
use cairn_proto::wire::set_object_lock_request::Change;
use cairn_proto::{Refusal, wire};
use prost::Message;
use tonic::{Request, async_trait};

use super::sender::{audit_denial, peer_of};
use super::{LeaderService, RpcResult, plain_handlers};
use crate::metadata::blobs::Blobs;
use crate::server::leader_state::LeaderState;
use crate::state::failure::Failure;
use crate::state::time_format::format_time;

/// The gRPC service for the versions of objects and their locks.
#[async_trait]
impl ObjectVersions for LeaderService {
    plain_handlers! {
        list_object_versions(ListObjectVersionsRequest) -> ListObjectVersionsResponse:
            read |leader, request| leader.blobs.list_object_versions(request).await;
    }

    async fn delete_objects(
        &self,
        request: Request<wire::DeleteObjectsRequest>,
    ) -> RpcResult<wire::DeleteObjectsResponse> {
        let size_bytes = request.get_ref().encoded_len();
        let delete = |leader: Arc<LeaderState>| async move {
            let result = blobs_for(&leader, &request)?.delete_objects(request.get_ref()).await;
            result.inspect(|response| audit_denied_deletions(&request, response))
        };
        self.gate.change_with(size_bytes, delete).await
    }

    async fn set_object_lock(
        &self,
        request: Request<wire::SetObjectLockRequest>,
    ) -> RpcResult<wire::BucketChangeResponse> {
        let set = |leader: Arc<LeaderState>| async move {
            let result = blobs_for(&leader, &request)?.set_object_lock(request.get_ref()).await;
            result
                .inspect(|_| log_lock_change(&request))
                .inspect_err(|failure| audit_denial(&request, "SetObjectLock", failure))
        };
        self.gate.change(set).await
    }

    async fn import_delete_marker(
        &self,
        request: Request<wire::ImportDeleteMarkerRequest>,
    ) -> RpcResult<wire::BucketChangeResponse> {
        let import = |leader: Arc<LeaderState>| async move {
            let result = blobs_for(&leader, &request)?.import_delete_marker(request.get_ref()).await;
            result.inspect_err(|failure| audit_denial(&request, "ImportDeleteMarker", failure))
        };
        self.gate.change(import).await
    }

    async fn commit_version(&self, request: Request<wire::CommitBlobRequest>) -> RpcResult<wire::CommitBlobResponse> {
        self.commit_blob(request).await
    }

    async fn change_version_attributes(
        &self,
        request: Request<wire::ChangeUserAttributesRequest>,
    ) -> RpcResult<wire::ChangeUserAttributesResponse> {
        self.change_user_attributes(request).await
    }
}

/// Returns the manager with the identity and the rights of the sender of `request`.
fn blobs_for<T>(leader: &LeaderState, request: &Request<T>) -> Result<Blobs, Failure> {
    Ok(leader.blobs.on_behalf_of(Requester::of(request)).with_rights(leader.rights(peer_of(request))?))
}

fn audit_denied_deletions(request: &Request<wire::DeleteObjectsRequest>, response: &wire::DeleteObjectsResponse) {
    let mut refusals = response.deleted.iter().filter_map(|deleted| Refusal::from_details(deleted.refusal.clone()));
    if let Some(denial) = refusals.find(|refusal| matches!(refusal, Refusal::AccessDenied { .. })) {
        audit_denial(request, "DeleteObjects", &denial.into());
    }
}

fn log_lock_change(request: &Request<wire::SetObjectLockRequest>) {
    let wire::SetObjectLockRequest { key, version_id, change, bypasses_governance, .. } = request.get_ref();
    let action = match change {
        Some(Change::LegalHold(true)) => "hold".to_owned(),
        Some(Change::LegalHold(false)) => "release".to_owned(),
        Some(Change::Retention(new)) if new.mode != 0 => {
            format!("{} until {}", new.mode().name(), format_time(new.until_ms))
        }
        _ => "no retention".to_owned(),
    };
    let version = VersionId::from_wire(*version_id).map(|id| id.to_string());
    let sender = Requester::of(request);
    let caller = sender.caller().unwrap_or_else(|| sender.clone());
    let (identity, address, by) = (caller.identity(), caller.address(), sender.agent());
    tracing::info!(
        target: AUDIT_TARGET,
        identity, address, by, action, key, version, bypasses_governance,
        "the lock of a version was changed"
    );
}
