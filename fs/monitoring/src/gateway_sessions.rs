//! Discovery of S3 gateways from their sessions, whose purpose names the listen address.
//!
//! Clients choose the host and purpose of their sessions, so the result is only for display.

use std::collections::BTreeSet;

use serde::Serialize;

/// Precedes the address in the purpose of a gateway's session.
const PURPOSE_PREFIX: &str = "s3 ";

/// A gateway whose session has not expired.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct GatewayLine {
    pub(crate) host: String,
    pub(crate) address: String,
}

/// Lists the gateways by host. One that restarted after a crash appears once, although it briefly has two sessions.
pub(crate) fn list_gateways(sessions: Vec<(String, String)>) -> Vec<GatewayLine> {
    let gateways = sessions.into_iter().filter_map(|(host, purpose)| {
        Some(GatewayLine { host, address: purpose.strip_prefix(PURPOSE_PREFIX)?.to_owned() })
    });
    gateways.collect::<BTreeSet<_>>().into_iter().collect()
}

#[test]
fn only_sessions_of_gateways_are_listed() {
    let sessions = ["s3 0.0.0.0:9000", "put", "s3 0.0.0.0:9000"].map(|purpose| ("a".to_owned(), purpose.to_owned()));
    let gateway = GatewayLine { host: "a".to_owned(), address: "0.0.0.0:9000".to_owned() };
    assert_eq!(list_gateways(sessions.to_vec()), [gateway]);
}
