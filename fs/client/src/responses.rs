//! Validates the parts that many responses of the masters share, and interprets failed calls.

use std::error::Error;

use bytes::Bytes;
use cairn_codec::Layout;
use cairn_proto::records::{Key, StampedEntry, UserAttributes};
use cairn_proto::{Refusal, wire};
use tonic::Status;

use crate::error::ClientError;

/// Returns whether the call failed before anything was sent.
pub(crate) fn never_sent(status: &Status) -> bool {
    causes(status).any(<dyn Error>::is::<tonic::ConnectError>)
}

/// Formats a failed call as one line, including the causes that tonic's own message omits.
pub(crate) fn describe_status(status: &Status) -> String {
    let mut text = status.message().to_owned();
    for part in causes(status).map(ToString::to_string) {
        if !text.contains(&part) {
            text = format!("{text}: {part}");
        }
    }
    if text.is_empty() { status.code().to_string() } else { text }
}

/// Validates a key and its entry from a listing or lookup.
pub(crate) fn checked_entry(key: &str, entry: Option<wire::KeyEntry>) -> Result<(Key, StampedEntry), ClientError> {
    let key = Key::try_from(key).map_err(ClientError::invalid_response)?;
    let entry = entry.ok_or_else(|| ClientError::invalid_response("a key has no entry"))?;
    Ok((key, StampedEntry::try_from(entry).map_err(ClientError::invalid_response)?))
}

/// Validates a key that is empty if there is none, such as the cursor after the last page.
pub(crate) fn optional_key(key: String) -> Result<Option<Key>, ClientError> {
    Some(key).filter(|key| !key.is_empty()).map(Key::try_from).transpose().map_err(ClientError::invalid_response)
}

/// Turns `KeyNotFound` into `None`.
pub(crate) fn none_if_not_found<T>(response: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match response {
        Ok(found) => Ok(Some(found)),
        Err(ClientError::KeyNotFound { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Decodes the refusal of one change in a batch of the operation `what`.
pub(crate) fn refusal_in_batch(what: &'static str, details: Bytes) -> ClientError {
    match Refusal::from_details(details) {
        Some(refusal) => ClientError::from_refusal(what, refusal),
        None => ClientError::invalid_response("a refused change has no reason"),
    }
}

/// Validates an entry with extended attributes.
pub(crate) fn entry_with_attributes(
    key: &Key,
    mut entry: Option<wire::KeyEntry>,
) -> Result<(StampedEntry, UserAttributes), ClientError> {
    let attributes = entry.as_mut().map(UserAttributes::take_from).transpose();
    let attributes = attributes.map_err(ClientError::invalid_response)?.unwrap_or_default();
    Ok((checked_entry(key.as_str(), entry)?.1, attributes))
}

/// Validates a layout.
pub(crate) fn checked_layout(layout: Option<&wire::Layout>) -> Result<Layout, ClientError> {
    let layout = layout.ok_or_else(|| ClientError::invalid_response("the response has no layout"))?;
    cairn_proto::records::checked_layout(layout).map_err(ClientError::invalid_response)
}

/// Returns the chain of errors that caused `status`.
fn causes(status: &Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(status.source(), |&error| error.source())
}
