use std::sync::Arc;

use cairn_proto::wire;
use cairn_proto::wire::locks_server::{Locks, LocksServer};
use prost::Message;
use tonic::{Request, Response, Status, async_trait};

use super::request_gate::RequestGate;
use super::sender::peer_of;
use crate::server::leader_state::LeaderState;
use crate::server::leadership::Leadership;

/// The gRPC service for file locks.
pub(crate) struct LockService(RequestGate);

impl LockService {
    /// Creates the service. Requests succeed only while this master is elected.
    pub(crate) fn new(leadership: Arc<Leadership>) -> Self {
        Self(RequestGate::new(leadership))
    }

    /// Wraps the service in its gRPC server type.
    pub(crate) fn into_server(self) -> LocksServer<Self> {
        LocksServer::new(self)
    }
}

type RpcResult<T> = Result<Response<T>, Status>;

#[async_trait]
impl Locks for LockService {
    async fn acquire_lock(&self, request: Request<wire::AcquireLockRequest>) -> RpcResult<wire::AcquireLockResponse> {
        let acquire = |leader: Arc<LeaderState>| async move {
            let rights = leader.rights(peer_of(&request))?;
            leader.locks().acquire(request.into_inner(), rights).await
        };
        self.0.change(acquire).await
    }

    async fn release_locks(
        &self,
        request: Request<wire::ReleaseLocksRequest>,
    ) -> RpcResult<wire::ReleaseLocksResponse> {
        let size_bytes = request.get_ref().encoded_len();
        self.0.change_with(size_bytes, |leader| async move { leader.locks().release(request.into_inner()).await }).await
    }

    async fn test_lock(&self, request: Request<wire::TestLockRequest>) -> RpcResult<wire::TestLockResponse> {
        let test = |leader: Arc<LeaderState>| async move {
            let rights = leader.rights(peer_of(&request))?;
            leader.locks().test(request.into_inner(), rights).await
        };
        self.0.read(test).await
    }

    async fn list_locks(&self, request: Request<wire::ListLocksRequest>) -> RpcResult<wire::ListLocksResponse> {
        self.0.read(|leader| async move { leader.locks().list(request.into_inner()).await }).await
    }
}
