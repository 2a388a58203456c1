//! Both ends of a client that reaches the masters through a mount, and so needs no access key.

use std::fmt::Debug;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::records::{Key, KeyEntry};
use cairn_proto::transport::{AnyMessage, Method, WireMessage};
use cairn_proto::wire::relay_request::Call as RelayCall;
use cairn_proto::wire::relay_response::Result as RelayResult;
use cairn_proto::{Refusal, wire};
use futures_util::future::BoxFuture;
use prost::Message;

use crate::client::Client;
use crate::error::ClientError;
use crate::master_calls::{Call, CallError, CallKind, decode};
use crate::options::ClientOptions;

/// Maximum length of one [`Client::read_version`].
pub const READ_LIMIT_BYTES: u32 = 1 << 20;
/// The address of the masters for a client with a relay. It accepts no connection, so a call that is not relayed fails.
const NO_ADDRESS: &str = "127.0.0.1:0";

/// A command's connection to a mount.
pub trait Relay: Debug + Send + Sync {
    /// Sends an encoded [`wire::RelayRequest`], and returns the encoded [`wire::RelayResponse`].
    fn exchange(&self, request: Bytes) -> BoxFuture<'_, io::Result<Bytes>>;
}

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

/// Sends one call of the masters through `relay`. The mount retries it until its own deadline.
pub(crate) async fn send_through(
    relay: &dyn Relay,
    call: Call,
    path: &'static str,
    request: AnyMessage,
) -> Result<Bytes, CallError> {
    exchange(relay, call, RelayCall::Master(wire::MasterCall { path: path.to_owned(), request: request.to_bytes() }))
        .await
}

async fn exchange(relay: &dyn Relay, Call { what, kind, .. }: Call, request: RelayCall) -> Result<Bytes, CallError> {
    let request = wire::RelayRequest { call: Some(request) }.encode_to_vec();
    let response = relay.exchange(request.into()).await.map_err(|error| {
        let why = format!("the mount does not pass the request on: {error}");
        CallError::GaveUp(match kind {
            CallKind::Mutation => ClientError::OutcomeUnknown { what, why },
            _ => ClientError::Unavailable { what, why },
        })
    })?;
    let invalid = || CallError::GaveUp(ClientError::invalid_response("the mount's response is malformed"));
    match wire::RelayResponse::decode(response).ok().and_then(|response| response.result).ok_or_else(invalid)? {
        RelayResult::Response(response) => Ok(response),
        RelayResult::Refusal(details) => Err(match Refusal::from_details(details).ok_or_else(invalid)? {
            refusal if refusal.specific_cause().is_some() => CallError::Refused { refusal, maybe_ran: false },
            Refusal::NotReady { why } => CallError::GaveUp(ClientError::Unavailable { what, why }),
            refusal => CallError::Refused { refusal, maybe_ran: false },
        }),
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
