//! Discovery of S3 gateways from their sessions, whose purpose names the listen address.
//!
//! Clients choose the host and purpose of their sessions, so the result is only for display.

use std::collections::BTreeSet;

use cairn_master::keys;
use cairn_master::store::{RECORD_FORMAT, ReadError, View};
use serde::Serialize;

/// Precedes the address in the purpose of a gateway's session.
const PURPOSE_PREFIX: &str = "s3 ";
/// Maximum number of sessions to search. The masters open no more than this.
const SESSIONS_LIMIT: usize = 100_000;
/// Protobuf keys of the first two fields of a stored session.
const HOST_FIELD: u8 = 0x0a;
const PURPOSE_FIELD: u8 = 0x12;

/// A gateway whose session has not expired.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct GatewayLine {
    pub(super) host: String,
    pub(super) address: String,
}

/// Lists the gateways by host. One that restarted after a crash appears once, although it briefly has two sessions.
pub(super) fn list_gateways(view: &dyn View) -> Result<Vec<GatewayLine>, ReadError> {
    let sessions = view.scan(keys::SESSIONS, &keys::end_of(keys::SESSIONS), SESSIONS_LIMIT)?;
    let gateways: BTreeSet<_> = sessions.iter().filter_map(|(_, stored)| gateway_of(&stored.value)).collect();
    Ok(gateways.into_iter().collect())
}

/// Returns the gateway that opened a stored session, or `None` for any other client.
fn gateway_of(record: &[u8]) -> Option<GatewayLine> {
    let (host, rest) = split_text(record.strip_prefix(&[RECORD_FORMAT])?, HOST_FIELD)?;
    let (purpose, _) = split_text(rest, PURPOSE_FIELD)?;
    Some(GatewayLine { host: host.to_owned(), address: purpose.strip_prefix(PURPOSE_PREFIX)?.to_owned() })
}

/// Splits a leading string field off a message. Returns `None` from 128 bytes on, which no host or address reaches.
fn split_text(message: &[u8], field: u8) -> Option<(&str, &[u8])> {
    let Some(rest) = message.strip_prefix(&[field]) else { return Some(("", message)) };
    let (length, rest) = rest.split_first().filter(|(length, _)| **length < 0x80)?;
    let (text, rest) = rest.split_at_checked(usize::from(*length))?;
    Some((std::str::from_utf8(text).ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::{GatewayLine, gateway_of};

    #[test]
    fn only_sessions_of_gateways_are_listed() {
        let on = |host: &str| GatewayLine { host: host.to_owned(), address: "0.0.0.0:9000".to_owned() };
        assert_eq!(gateway_of(b"\x01\x0a\x01a\x12\x0fs3 0.0.0.0:9000\x18\x07"), Some(on("a")));
        assert_eq!(gateway_of(b"\x01\x12\x0fs3 0.0.0.0:9000"), Some(on("")));
        assert_eq!(gateway_of(b"\x01\x0a\x01a\x12\x03put"), None);
        assert_eq!(gateway_of(b"\x01\x12\x0fs3 cut"), None);
    }
}
