//! Both ends of a client that reaches the masters through a mount, and so needs no access key.

use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::records::{Key, KeyEntry};
use cairn_proto::transport::{AnyMessage, Method, WireMessage};
use cairn_proto::wire::relay_request::Call as RelayCall;
use cairn_proto::{Refusal, wire};
use prost::Message;

use crate::client::Client;
use crate::error::ClientError;
pub use crate::master_calls::Relay;
use crate::master_calls::{CallError, CallKind, decode, exchange};
use crate::options::ClientOptions;

/// Maximum length of one [`Client::read_version`].
pub const READ_LIMIT_BYTES: u32 = 1 << 20;
/// The address of the masters for a client with a relay. It accepts no connection, so a call that is not relayed fails.
const NO_ADDRESS: &str = "127.0.0.1:0";

/// The command's end.
impl Client {
    /// Creates a client whose calls the mount behind `relay` sends, if its user may make them. It reaches no node.
    pub async fn through(relay: Arc<dyn Relay>, purpose: &str) -> Result<Self, ClientError> {
        let client = Self::open(ClientOptions::new(vec![NO_ADDRESS.to_owned()], purpose)).await?;
        client.connection.masters.relay.get_or_init(|| relay);
        Ok(client)
    }

    /// Returns the origin that the relaying mount records for this process, or `None` without a relay. In a container,
    /// the process itself would find another host name and user name.
    pub async fn relayed_origin(&self) -> Result<Option<wire::Origin>, ClientError> {
        let query = RelayCall::Caller(wire::CallerQuery {});
        let Some(response) = self.ask_relay("identify the user", query).await? else { return Ok(None) };
        wire::Origin::decode(response).map(Some).map_err(ClientError::invalid_response)
    }

    /// Reads up to `length` bytes of the version of `key` that has `entry`. Fails with [`ClientError::BlobNotFound`]
    /// once that version has been collected.
    pub async fn read_version(
        &self,
        (key, entry): (&Key, KeyEntry),
        offset: u64,
        length: u32,
    ) -> Result<Bytes, ClientError> {
        let range = wire::VersionRange { key: key.to_string(), blob: entry.blob.to_wire(), offset, length };
        if let Some(bytes) = self.ask_relay("read the version", RelayCall::Read(range)).await? {
            return Ok(bytes);
        }
        let blob = self.look_up_blob(entry).await?.ok_or(ClientError::BlobNotFound { blob: entry.blob.to_string() })?;
        let end = offset.saturating_add(length.into());
        self.reader_until(Arc::new(blob), end).read(offset, length as usize).await
    }

    /// Fails if the relaying mount would refuse a change that is a part of `what`. Succeeds without a relay.
    pub async fn check_modes(&self, what: &'static str, query: wire::ChangeQuery) -> Result<(), ClientError> {
        self.ask_relay(what, RelayCall::Query(query)).await.map(drop)
    }

    /// Returns `None` without a relay.
    async fn ask_relay(&self, what: &'static str, request: RelayCall) -> Result<Option<Bytes>, ClientError> {
        let Some(relay) = self.connection.masters.relay.get() else { return Ok(None) };
        let response = exchange(&**relay, self.connection.call(CallKind::Idempotent, what), request).await;
        response.map(Some).map_err(|error| error.into_client_error(what))
    }
}

/// The mount's end.
impl Client {
    /// Sends a request of another client that changes no key.
    pub async fn forward<Q: WireMessage, A: WireMessage>(
        &self,
        method: Method<Q, A>,
        request: Q,
    ) -> Result<A, Refusal> {
        Ok(decode(self.forward_erased(CallKind::Scan, method.path(), Arc::new(request)).await?)?)
    }

    /// Sends a mutation of another client, which has a request id of that client's session.
    pub async fn forward_change<Q: WireMessage, A: WireMessage>(
        &self,
        method: Method<Q, A>,
        request: Q,
    ) -> Result<A, Refusal> {
        Ok(decode(self.forward_erased(CallKind::Mutation, method.path(), Arc::new(request)).await?)?)
    }

    async fn forward_erased(&self, kind: CallKind, path: &'static str, request: AnyMessage) -> Result<Bytes, Refusal> {
        let call = self.connection.call(kind, "pass the request on");
        // The sender of a mutation waits for a rename itself, without holding a request id.
        let response = self.connection.masters.send(call, kind != CallKind::Mutation, path, request).await;
        response.map_err(|error| match error {
            CallError::Refused {
                refusal: Refusal::SessionExpired { .. } | Refusal::NotReady { .. },
                maybe_ran: true,
            } if kind == CallKind::Mutation => error.into_client_error(call.what).into(),
            CallError::Refused { refusal, .. } => refusal,
            CallError::GaveUp(error) => error.into(),
        })
    }
}

/// Converts the error of a mount's own request to the refusal that it sends to the command.
impl From<ClientError> for Refusal {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::OutcomeUnknown { why, .. } => Self::OutcomeUnknown { why },
            ClientError::AccessDenied { why, .. } => Self::AccessDenied { why },
            ClientError::BlobNotFound { blob } => Self::BlobNotFound { blob },
            ClientError::Unavailable { why, .. } => Self::NotReady { why },
            ClientError::Unreachable { masters, why, .. } => {
                Self::NotReady { why: format!("no master responds to the mount at {masters} ({why})") }
            }
            other => Self::GroupRefused { why: other.to_string() },
        }
    }
}
