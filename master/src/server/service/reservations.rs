use std::sync::Arc;

use cairn_proto::wire;
use cairn_proto::wire::reservations_server::Reservations;
use prost::Message;
use tonic::{Request, async_trait};

use super::sender::peer_of;
use super::{LeaderService, RpcResult};
use crate::server::leader_state::LeaderState;

/// The gRPC service for reservations of keys.
#[async_trait]
impl Reservations for LeaderService {
    async fn reserve_key(&self, request: Request<wire::ReserveKeyRequest>) -> RpcResult<wire::ReserveKeyResponse> {
        let reserve = |leader: Arc<LeaderState>| async move {
            let rights = leader.rights(peer_of(&request))?;
            leader.reservations.reserve(request.into_inner(), rights).await
        };
        self.gate.change(reserve).await
    }

    async fn lease_tree(&self, request: Request<wire::LeaseTreeRequest>) -> RpcResult<wire::LeaseTreeResponse> {
        let request = request.into_inner();
        self.gate.read(|leader| async move { leader.reservations.lease_tree(&request) }).await
    }

    async fn report_reservations(
        &self,
        request: Request<wire::ReportReservationsRequest>,
    ) -> RpcResult<wire::ReportReservationsResponse> {
        let size_bytes = request.get_ref().encoded_len();
        let report = |leader: Arc<LeaderState>| async move {
            let rights = leader.rights(peer_of(&request))?;
            leader.reservations.report(request.into_inner(), rights).await
        };
        self.gate.change_with(size_bytes, report).await
    }
}
