use std::sync::Arc;

use cairn_proto::wire;
use cairn_proto::wire::reservations_server::{Reservations, ReservationsServer};
use prost::Message;
use tonic::{Request, Response, Status, async_trait};

use super::request_gate::RequestGate;
use super::sender::peer_of;
use crate::server::leader_state::LeaderState;
use crate::server::leadership::Leadership;

/// The gRPC service for reservations of keys.
pub(crate) struct ReservationService(RequestGate);

impl ReservationService {
    /// Creates the service. Requests succeed only while this master is elected.
    pub(crate) fn new(leadership: Arc<Leadership>) -> Self {
        Self(RequestGate::new(leadership))
    }

    /// Wraps the service in its gRPC server type.
    pub(crate) fn into_server(self) -> ReservationsServer<Self> {
        ReservationsServer::new(self)
    }
}

type RpcResult<T> = Result<Response<T>, Status>;

#[async_trait]
impl Reservations for ReservationService {
    async fn reserve_key(&self, request: Request<wire::ReserveKeyRequest>) -> RpcResult<wire::ReserveKeyResponse> {
        let reserve = |leader: Arc<LeaderState>| async move {
            let rights = leader.rights(peer_of(&request))?;
            leader.reservations().reserve(request.into_inner(), rights).await
        };
        self.0.change(reserve).await
    }

    async fn report_reservations(
        &self,
        request: Request<wire::ReportReservationsRequest>,
    ) -> RpcResult<wire::ReportReservationsResponse> {
        let size_bytes = request.get_ref().encoded_len();
        let report = |leader: Arc<LeaderState>| async move {
            let rights = leader.rights(peer_of(&request))?;
            leader.reservations().report(request.into_inner(), rights).await
        };
        self.0.change_with(size_bytes, report).await
    }
}
