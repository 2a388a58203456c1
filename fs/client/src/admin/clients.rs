//! Listing and evicting clients.

use cairn_proto::ids::SessionId;
use cairn_proto::transport::{Method, WireMessage};
use cairn_proto::wire;
use cairn_proto::wire::client_admin_client::ClientAdminClient;

use crate::client::Client;
use crate::error::ClientError;
use crate::master_calls::{Call, CallKind};

#[doc(hidden)]
impl Client {
    /// Lists the clients that have a session, oldest first. Needs an administrator.
    pub async fn clients(&self) -> Result<Vec<wire::ClientStatus>, ClientError> {
        let (mut clients, mut start_after) = (Vec::new(), 0);
        loop {
            let call = self.connection.call(CallKind::Overview, "list the clients");
            let request = wire::ListClientsRequest { start_after };
            let page = self.call_client_admin(call, ClientAdminClient::LIST_CLIENTS, request).await?.clients;
            match page.last() {
                None => return Ok(clients),
                Some(last) if last.session > start_after => start_after = last.session,
                Some(_) => return Err(ClientError::invalid_response("the list of clients is out of order")),
            }
            clients.extend(page);
        }
    }

    /// Ends a client's session, which releases its locks and permanently discards its uncommitted writes. Succeeds if
    /// there is no such session. Needs an administrator.
    pub async fn evict_client(&self, session: SessionId) -> Result<(), ClientError> {
        let call = self.connection.call(CallKind::Mutation, "evict the client");
        let request = wire::EvictClientRequest { session: session.0 };
        self.call_client_admin(call, ClientAdminClient::EVICT_CLIENT, request).await.map(drop)
    }

    async fn call_client_admin<Q: WireMessage, A: WireMessage>(
        &self,
        call: Call,
        method: Method<Q, A>,
        request: Q,
    ) -> Result<A, ClientError> {
        self.connection.masters.call_if_implemented(call, method, request).await?.ok_or_else(|| ClientError::Refused {
            what: call.what,
            why: "a master does not support it; upgrade all masters".to_owned(),
        })
    }
}
