use std::net::SocketAddr;

use http::HeaderValue;

use super::Peer;
use crate::origin::Origin;

/// Log target of the audit trail.
pub const AUDIT_TARGET: &str = "cairn_audit";
/// Maximum length of client-supplied text in one audit log field. It fits the longest key.
const TEXT_LIMIT_BYTES: usize = 2048;
/// The header in which a gateway sends the identity and the address of its caller.
pub(crate) const CALLER_HEADER: &str = "cairn-caller";

tokio::task_local! {
    static CALLER: Option<HeaderValue>;
}

/// Returns the value of [`CALLER_HEADER`] within [`Requester::attribute`].
pub(crate) fn attributed_caller() -> Option<HeaderValue> {
    CALLER.try_with(Clone::clone).ok().flatten()
}

/// Parses the value of [`CALLER_HEADER`].
pub(super) fn parse_caller(value: &HeaderValue) -> Option<(Peer, SocketAddr)> {
    let (identity, address) = value.to_str().ok()?.split_once(' ')?;
    Peer::from_dns_name(identity).zip(address.parse().ok())
}

/// A request extension that holds the peer's TCP address.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RemoteAddress(pub(crate) SocketAddr);

/// The sender of a request, as recorded in the audit trail.
#[derive(Debug, Clone)]
pub struct Requester {
    pub(super) peer: Peer,
    pub(super) address: Option<SocketAddr>,
    pub(super) agent: Option<HeaderValue>,
    pub(super) caller: Option<(Peer, SocketAddr)>,
    pub(super) origin: Option<Origin>,
}

impl Default for Requester {
    fn default() -> Self {
        Self::at(Peer::Stranger, None)
    }
}

impl Requester {
    pub(super) fn at(peer: Peer, address: Option<SocketAddr>) -> Self {
        Self { peer, address, agent: None, caller: None, origin: None }
    }

    /// Returns the sender of an HTTP request with the `User-Agent` header `agent`.
    #[must_use]
    pub const fn over_http(peer: Peer, address: SocketAddr, agent: Option<HeaderValue>) -> Self {
        Self { peer, address: Some(address), agent, caller: None, origin: None }
    }

    /// Sets the origin of the sender's changes.
    #[doc(hidden)]
    #[must_use]
    pub fn with_origin(self, origin: Origin) -> Self {
        Self { origin: Some(origin), ..self }
    }

    /// Returns the origin that the sender claims for its changes.
    #[doc(hidden)]
    #[must_use]
    pub fn origin(&self) -> Option<&Origin> {
        self.origin.as_ref()
    }

    /// Runs `work`, and names this requester as the caller in its requests. Tasks that it spawns are not included.
    pub fn attribute<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CALLER.scope(format!("{} {}", self.identity(), self.address()).try_into().ok(), work)
    }

    /// Returns the caller that the sender has named with [`Self::attribute`], if the sender is an administrator.
    #[must_use]
    pub fn caller(&self) -> Option<Self> {
        self.caller.map(|(peer, address)| Self::at(peer, Some(address)))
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
