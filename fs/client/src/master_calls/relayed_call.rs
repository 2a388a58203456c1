//! The calls that a mount sends in place of this client.

use std::fmt::Debug;
use std::io;

use bytes::Bytes;
use cairn_proto::transport::AnyMessage;
use cairn_proto::wire::relay_request::Call as RelayCall;
use cairn_proto::wire::relay_response::Result as RelayResult;
use cairn_proto::{Refusal, wire};
use futures_util::future::BoxFuture;
use prost::Message;

use super::call::{Call, CallError, CallKind};
use crate::error::ClientError;

/// A command's connection to a mount.
pub trait Relay: Debug + Send + Sync {
    /// Sends an encoded [`wire::RelayRequest`], and returns the encoded [`wire::RelayResponse`].
    fn exchange(&self, request: Bytes) -> BoxFuture<'_, io::Result<Bytes>>;
}

/// Sends one call of the masters through `relay`. The mount retries it until its own deadline.
pub(super) async fn send_through(
    relay: &dyn Relay,
    call: Call,
    path: &'static str,
    request: AnyMessage,
) -> Result<Bytes, CallError> {
    exchange(relay, call, RelayCall::Master(wire::MasterCall { path: path.to_owned(), request: request.to_bytes() }))
        .await
}

/// Sends one request through `relay`, and returns the bytes of its response.
pub(crate) async fn exchange(
    relay: &dyn Relay,
    Call { what, kind, .. }: Call,
    request: RelayCall,
) -> Result<Bytes, CallError> {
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
