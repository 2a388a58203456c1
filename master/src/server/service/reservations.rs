use cairn_proto::wire::reservations_server::Reservations;
use prost::Message;

use super::{LeaderService, plain_handlers};

/// The gRPC service for reservations of keys.
impl Reservations for LeaderService {
    plain_handlers! {
        reserve_key(ReserveKeyRequest) -> ReserveKeyResponse:
            change |leader, request, rights| leader.reservations.reserve(request, rights).await;
        lease_tree(LeaseTreeRequest) -> LeaseTreeResponse:
            read |leader, request| leader.reservations.lease_tree(&request);
        report_reservations(ReportReservationsRequest) -> ReportReservationsResponse:
            change_with(request.encoded_len()) |leader, request, rights|
                leader.reservations.report(request, rights).await;
    }
}
