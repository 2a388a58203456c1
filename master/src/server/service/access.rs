use std::sync::Arc;

use cairn_proto::ids::AccessKeyId;
use cairn_proto::wire;
use cairn_proto::wire::access_server::Access;
use tonic::{Request, async_trait};

use super::sender::Sender;
use super::{LeaderService, RpcResult, plain_handlers};
use crate::server::leader_state::LeaderState;
use crate::state::time_format::format_time;

/// The gRPC service that manages access keys.
#[async_trait]
impl Access for LeaderService {
    plain_handlers! {
        list_access_keys(ListAccessKeysRequest) -> ListAccessKeysResponse:
            read |leader, _| leader.access_keys.list().await;
        get_s3_secret(GetS3SecretRequest) -> GetS3SecretResponse:
            read |leader, request| leader.s3_secret(&request);
    }

    async fn put_access_key(
        &self,
        request: Request<wire::PutAccessKeyRequest>,
    ) -> RpcResult<wire::PutAccessKeyResponse> {
        let caller = Sender::of(&request);
        let key = request.into_inner().key.unwrap_or_default();
        let put = |leader: Arc<LeaderState>| async move {
            caller.log_command(if key.disabled { "disable access key" } else { "put access key" }, describe(&key));
            leader.access_keys.put(key).await
        };
        self.gate.change(put).await
    }

    async fn set_s3_secret(&self, request: Request<wire::SetS3SecretRequest>) -> RpcResult<wire::SetS3SecretResponse> {
        let (caller, request) = (Sender::of(&request), request.into_inner());
        let set = |leader: Arc<LeaderState>| async move {
            let command = if request.secret.is_empty() { "remove S3 secret" } else { "set S3 secret" };
            caller.log_command(command, describe_id(&request.id));
            leader.access_keys.set_s3_secret(request).await
        };
        self.gate.change(set).await
    }
}

/// Describes an access key and its rights for the audit trail.
pub(super) fn describe(key: &wire::AccessKey) -> String {
    let id = describe_id(&key.id);
    let grants: Vec<String> = key.grants.iter().map(describe_grant).collect();
    let rights = if key.administrator { "administrator".to_owned() } else { format!("[{}]", grants.join("; ")) };
    let expiry = match key.expires_at_ms {
        None => String::new(),
        Some(0) => ", never expires".to_owned(),
        Some(at_ms) => format!(", expires at {}", format_time(at_ms)),
    };
    format!("{} ({id}): {rights}{expiry}", key.name)
}

fn describe_id(id: &[u8]) -> String {
    AccessKeyId::from_wire(id).map_or_else(|_| "invalid id".to_owned(), |id| id.to_string())
}

/// Formats a grant as its rights and prefix, for example `read,list 'photos/'`.
fn describe_grant(grant: &wire::Grant) -> String {
    format!("{} '{}'", grant.rights_text(), grant.prefix.escape_debug())
}
