use std::net::SocketAddr;
use std::sync::Arc;

use cairn_proto::security::{AUDIT_TARGET, InvitationToken, Requester};
use cairn_proto::wire;
use cairn_proto::wire::invitations_server::Invitations;
use tonic::{Request, async_trait};

use super::access::describe;
use super::sender::{Sender, audit_denial};
use super::{LeaderService, RpcResult, plain_handlers};
use crate::server::leader_state::LeaderState;

/// The gRPC service that manages invitations.
#[async_trait]
impl Invitations for LeaderService {
    plain_handlers! {
        list_invitations(ListInvitationsRequest) -> ListInvitationsResponse:
            read |leader, _| leader.invitations.list().await;
    }

    async fn create_invitation(
        &self,
        request: Request<wire::CreateInvitationRequest>,
    ) -> RpcResult<wire::CreateInvitationResponse> {
        let (caller, request) = (Sender::of(&request), request.into_inner());
        let create = |leader: Arc<LeaderState>| async move {
            let guest = request.key.as_ref().map_or_else(|| "a host".to_owned(), describe);
            caller.log_command("invite", format!("{}: {guest}", InvitationToken::short_id(&request.id)));
            Ok(wire::CreateInvitationResponse { invitation: Some(leader.invitations.create(request).await?) })
        };
        self.gate.change(create).await
    }

    async fn revoke_invitation(
        &self,
        request: Request<wire::RevokeInvitationRequest>,
    ) -> RpcResult<wire::RevokeInvitationResponse> {
        let (caller, id) = (Sender::of(&request), request.into_inner().id);
        let revoke = |leader: Arc<LeaderState>| async move {
            caller.log_command("revoke invitation", InvitationToken::short_id(&id));
            leader.invitations.revoke(&id).await.map(|()| wire::RevokeInvitationResponse {})
        };
        self.gate.change(revoke).await
    }

    async fn redeem_invitation(
        &self,
        request: Request<wire::RedeemInvitationRequest>,
    ) -> RpcResult<wire::RedeemInvitationResponse> {
        // The sender is unknown, so its request takes none of the memory for changes.
        let redeem = |leader: Arc<LeaderState>| async move {
            let address = Requester::of(&request).address();
            let from = address.parse::<SocketAddr>().ok().map(|address| address.ip().to_canonical());
            let redeemed = leader.invitations.redeem(request.get_ref(), from).await;
            let response = redeemed.inspect_err(|failure| audit_denial(&request, "RedeemInvitation", failure))?;
            let invitation = InvitationToken::short_id(&InvitationToken::id_of_proof(&request.get_ref().proof));
            tracing::info!(target: AUDIT_TARGET, invitation, address, "an invitation was used");
            Ok(response)
        };
        self.gate.read(redeem).await
    }
}
