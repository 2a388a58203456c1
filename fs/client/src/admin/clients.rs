//! Listing and evicting clients, and acknowledging their lost writes.

use cairn_proto::ids::SessionId;
use cairn_proto::wire;
use cairn_proto::wire::client_admin_client::ClientAdminClient;

use crate::client::Client;
use crate::error::ClientError;
use crate::master_calls::CallKind;

#[doc(hidden)]
impl Client {
    /// Lists the clients that have a session, oldest first. Needs an administrator.
    pub async fn clients(&self) -> Result<Vec<wire::ClientStatus>, ClientError> {
        let (mut clients, mut start_after) = (Vec::new(), 0);
        loop {
            let request = wire::ListClientsRequest { start_after };
            let page =
                self.connection.overview("list the clients", ClientAdminClient::LIST_CLIENTS, request).await?.clients;
            match page.last() {
                None => return Ok(clients),
                Some(last) if last.session > start_after => start_after = last.session,
                Some(_) => return Err(ClientError::invalid_response("the list of clients is out of order")),
            }
            clients.extend(page);
        }
    }

    /// Ends a client's session, which releases its locks and refuses its uncommitted writes. Succeeds if
    /// there is no such session. Needs an administrator.
    pub async fn evict_client(&self, session: SessionId) -> Result<(), ClientError> {
        let request = wire::EvictClientRequest { session: session.0 };
        self.connection
            .send_as(CallKind::Mutation, "evict the client", ClientAdminClient::EVICT_CLIENT, request)
            .await
            .map(drop)
    }

    /// Acknowledges the lost writes that degrade the health, and returns their mounts. Needs an administrator.
    pub async fn acknowledge_lost_writes(&self) -> Result<Vec<wire::MountLosses>, ClientError> {
        const OPERATION: &str = "acknowledge the lost writes";
        let mut mounts = self.status_for(wire::StatusScope::Health).await?.lost_writes;
        mounts.retain(|mount| !mount.is_acknowledged);
        let counts = mounts.iter().map(|mount| (mount.reporter, mount.count)).collect();
        let (call, request) =
            (ClientAdminClient::ACKNOWLEDGE_LOST_WRITES, wire::AcknowledgeLostWritesRequest { counts });
        self.connection.send_as(CallKind::Idempotent, OPERATION, call, request).await?;
        Ok(mounts)
    }
}
