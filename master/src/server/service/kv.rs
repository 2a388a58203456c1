use std::sync::Arc;

use cairn_proto::wire;
use cairn_proto::wire::key_value_server::KeyValue;
use tonic::{Request, async_trait};

use super::{LeaderService, RpcResult};
use crate::server::leader_state::LeaderState;

/// The public key-value service.
#[async_trait]
impl KeyValue for LeaderService {
    async fn get(&self, request: Request<wire::GetValueRequest>) -> RpcResult<wire::GetValueResponse> {
        self.gate.read(|leader| async move { leader.values.get(request.into_inner()).await }).await
    }

    async fn list(&self, request: Request<wire::ListValuesRequest>) -> RpcResult<wire::ListValuesResponse> {
        self.gate.read(|leader| async move { leader.values.list(request.into_inner()).await }).await
    }

    async fn put(&self, request: Request<wire::PutValueRequest>) -> RpcResult<wire::PutValueResponse> {
        let request = request.into_inner();
        let value_bytes = request.value.len();
        let put = |leader: Arc<LeaderState>| async move { leader.values.put(request).await };
        self.gate.change_with(value_bytes, put).await
    }

    async fn append(&self, request: Request<wire::AppendValueRequest>) -> RpcResult<wire::AppendValueResponse> {
        let request = request.into_inner();
        let value_bytes = request.suffix.len();
        let append = |leader: Arc<LeaderState>| async move { leader.values.append(request).await };
        self.gate.change_with(value_bytes, append).await
    }
}
