//! Serves `LookUp`. A request may name further keys, so that a client needs only one for the files that it expects to
//! read next.

use cairn_proto::{Refusal, wire};
use prost::Message;

use crate::server::leader_state::LeaderState;
use crate::state::failure::Failure;

/// The maximum number of further keys in a request.
const FURTHER_KEYS_LIMIT: usize = 64;
/// The size of a response from which no further key is added.
const RESPONSE_LIMIT_BYTES: usize = 1 << 20;

/// Looks up the request's target, and then as many of its further keys as fit in the response.
pub(super) async fn look_up(
    leader: &LeaderState,
    mut request: wire::LookUpRequest,
) -> Result<wire::LookUpResponse, Failure> {
    let (keys, at_index) = (std::mem::take(&mut request.further_keys), request.at_index);
    if keys.len() > FURTHER_KEYS_LIMIT {
        let why = format!("too many further keys: {}; the limit is {FURTHER_KEYS_LIMIT}", keys.len());
        return Err(Refusal::InvalidRequest { why }.into());
    }
    let mut response = leader.blobs.look_up(request).await?;
    let mut bytes = 0;
    for key in keys {
        bytes += response.further.last().unwrap_or(&response).encoded_len();
        if bytes >= RESPONSE_LIMIT_BYTES {
            break;
        }
        let lookup = wire::LookUpRequest {
            target: Some(wire::look_up_request::Target::Key(key)),
            min_applied_index: response.applied_index,
            at_index,
            reads_pages: true,
            omits_pages: true,
            ..Default::default()
        };
        response.further.push(match leader.blobs.look_up(lookup).await {
            Err(Failure::Refused(Refusal::KeyNotFound { .. })) => wire::LookUpResponse::default(),
            found => found?,
        });
    }
    Ok(response)
}
