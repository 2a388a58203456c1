//! Creating, listing and using invitations.

use bytes::Bytes;
use cairn_proto::wire;
use cairn_proto::wire::invitations_client::InvitationsClient;

use crate::client::Client;
use crate::error::ClientError;

#[doc(hidden)]
impl Client {
    /// Stores an invitation, and returns it with its expiry.
    pub async fn create_invitation(
        &self,
        request: wire::CreateInvitationRequest,
    ) -> Result<wire::Invitation, ClientError> {
        let sent = self.connection.send_idempotent("invite", InvitationsClient::CREATE_INVITATION, request);
        sent.await?.invitation.ok_or_else(|| ClientError::invalid_response("the invitation is missing"))
    }

    /// Lists the open invitations, and those that have ended recently.
    pub async fn invitations(&self) -> Result<Vec<wire::Invitation>, ClientError> {
        let (method, request) = (InvitationsClient::LIST_INVITATIONS, wire::ListInvitationsRequest {});
        Ok(self.connection.overview("list the invitations", method, request).await?.invitations)
    }

    /// Ends an invitation that has not been used.
    pub async fn revoke_invitation(&self, id: Bytes) -> Result<(), ClientError> {
        let (method, request) = (InvitationsClient::REVOKE_INVITATION, wire::RevokeInvitationRequest { id });
        self.connection.send_idempotent("revoke the invitation", method, request).await.map(drop)
    }

    /// Uses an invitation. The client needs the connector of its token.
    pub async fn redeem_invitation(
        &self,
        request: wire::RedeemInvitationRequest,
    ) -> Result<wire::RedeemInvitationResponse, ClientError> {
        self.connection.send_idempotent("join", InvitationsClient::REDEEM_INVITATION, request).await
    }
}
