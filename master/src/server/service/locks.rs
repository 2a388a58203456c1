use std::sync::Arc;

use cairn_proto::wire;
use cairn_proto::wire::locks_server::Locks;
use prost::Message;
use tonic::{Request, async_trait};

use super::sender::peer_of;
use super::{LeaderService, RpcResult};
use crate::server::leader_state::LeaderState;

/// The gRPC service for file locks.
#[async_trait]
impl Locks for LeaderService {
    async fn acquire_lock(&self, request: Request<wire::AcquireLockRequest>) -> RpcResult<wire::AcquireLockResponse> {
        let acquire = |leader: Arc<LeaderState>| async move {
            let rights = leader.rights(peer_of(&request))?;
            leader.locks.acquire(request.into_inner(), rights).await
        };
        self.gate.change(acquire).await
    }

    async fn release_locks(
        &self,
        request: Request<wire::ReleaseLocksRequest>,
    ) -> RpcResult<wire::ReleaseLocksResponse> {
        let size_bytes = request.get_ref().encoded_len();
        self.gate
            .change_with(size_bytes, |leader| async move { leader.locks.release(request.into_inner()).await })
            .await
    }

    async fn test_lock(&self, request: Request<wire::TestLockRequest>) -> RpcResult<wire::TestLockResponse> {
        let test = |leader: Arc<LeaderState>| async move {
            let rights = leader.rights(peer_of(&request))?;
            leader.locks.test(request.into_inner(), rights).await
        };
        self.gate.read(test).await
    }

    async fn list_locks(&self, request: Request<wire::ListLocksRequest>) -> RpcResult<wire::ListLocksResponse> {
        self.gate.read(|leader| async move { leader.locks.list(request.into_inner()).await }).await
    }
}
