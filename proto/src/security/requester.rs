use std::net::SocketAddr;

use http::HeaderValue;

use super::Peer;

/// Log target of the audit trail.
pub const AUDIT_TARGET: &str = "cairn_audit";
/// Maximum length of client-supplied text in one audit log field. It fits the longest key.
const TEXT_LIMIT_BYTES: usize = 2048;

/// A request extension that holds the peer's TCP address.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RemoteAddress(pub(crate) SocketAddr);

/// The sender of a request, as recorded in the audit trail.
#[derive(Debug, Clone)]
pub struct Requester {
    pub(super) peer: Peer,
    pub(super) address: Option<SocketAddr>,
    pub(super) agent: Option<HeaderValue>,
}

impl Default for Requester {
    fn default() -> Self {
        Self::at(Peer::Stranger, None)
    }
}

impl Requester {
    pub(super) fn at(peer: Peer, address: Option<SocketAddr>) -> Self {
        Self { peer, address, agent: None }
    }

    /// Returns the sender of an HTTP request with the `User-Agent` header `agent`.
    #[must_use]
    pub const fn over_http(peer: Peer, address: SocketAddr, agent: Option<HeaderValue>) -> Self {
        Self { peer, address: Some(address), agent }
    }

    /// Returns the name in the sender's verified certificate, or `anonymous`.
    #[must_use]
    pub fn identity(&self) -> String {
        self.peer.name().unwrap_or_else(|| "anonymous".to_owned())
    }

    /// Returns the sender's IP address and port, or `unknown` if the connection is not TCP.
    #[must_use]
    pub fn address(&self) -> String {
        self.address.map_or_else(|| "unknown".to_owned(), |address| address.to_string())
    }

    /// Returns the program, user and host that the sender claims to be. Nothing verifies them.
    #[must_use]
    pub fn agent(&self) -> &str {
        truncate_for_log(self.agent.as_ref().and_then(|agent| agent.to_str().ok()).unwrap_or_default())
    }
}

/// Truncates client-supplied text for the audit log.
pub(crate) fn truncate_for_log(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_LIMIT_BYTES)]
}
