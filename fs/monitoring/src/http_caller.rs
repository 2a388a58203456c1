//! Authorization of administrators on the HTTP port.
//!
//! HTTP is not encrypted, so it accepts no secret. An administrator is a process on the daemon's host that runs as root
//! or as the daemon's user: both can read the daemon's credentials anyway.

use std::mem::take;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use cairn_proto::security::{AUDIT_TARGET, connection_owner};
use http::HeaderMap;
use http::header::HOST;
use http::uri::Authority;
use nix::unistd::geteuid;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Headers that mark a request as relayed by a proxy.
const PROXY_HEADERS: [&str; 4] = ["forwarded", "x-forwarded-for", "x-real-ip", "via"];
/// Minimum time between two logged refusals.
const REFUSAL_INTERVAL: Duration = Duration::from_secs(1);

/// Time of the last logged refusal, and the number of refusals since.
static REFUSALS: Mutex<(Option<Instant>, u64)> = Mutex::new((None, 0));

/// The sender of an HTTP request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HttpCaller {
    client: SocketAddr,
    server: SocketAddr,
    /// Whether the daemon has credentials. If it has none, every caller is an administrator.
    has_credentials: bool,
    is_proxied: bool,
}

impl HttpCaller {
    pub(crate) fn new(client: SocketAddr, server: SocketAddr, has_credentials: bool, headers: &HeaderMap) -> Self {
        let is_proxied =
            PROXY_HEADERS.into_iter().any(|name| headers.contains_key(name)) || has_foreign_host_header(headers);
        Self { client, server, has_credentials, is_proxied }
    }

    /// Returns whether the caller may change the log levels and see key names.
    pub(crate) async fn is_administrator(self) -> bool {
        if !self.has_credentials {
            return true;
        }
        let is_local = self.client.ip() == self.server.ip() || self.client.ip().to_canonical().is_loopback();
        if self.is_proxied || !is_local {
            return false;
        }
        match connection_owner(self.client, self.server).await {
            Ok(owner) => owner.is_some_and(|user| user == 0 || user == geteuid().as_raw()),
            Err(error) => {
                tracing::warn!(%error, "cannot read the socket table in /proc; treating a local HTTP client as anonymous");
                false
            }
        }
    }

    /// Checks that the caller may run `command`, and writes the outcome to the audit trail.
    pub(crate) async fn authorize(self, command: &str) -> bool {
        let address = self.client.to_string();
        if self.is_administrator().await {
            let identity = if self.has_credentials { "local administrator" } else { "anonymous" };
            tracing::info!(target: AUDIT_TARGET, identity, address, command, "an administrator's command");
            return true;
        }
        let (logged_at, unlogged) = &mut *REFUSALS.lock();
        if logged_at.is_some_and(|at| at.elapsed() < REFUSAL_INTERVAL) {
            *unlogged += 1;
        } else {
            *logged_at = Some(Instant::now());
            let (why, suppressed) = ("the caller is not an administrator of this host", take(unlogged));
            tracing::info!(target: AUDIT_TARGET, identity = "anonymous", address, call = command, why, suppressed, "a request was refused");
        }
        false
    }
}

/// Returns whether the `Host` header is a DNS name other than `localhost`. This guards against DNS rebinding, in which
/// a web page makes a local browser send requests to this host.
fn has_foreign_host_header(headers: &HeaderMap) -> bool {
    let is_literal = |host: &str| host == "localhost" || host.starts_with('[') || host.parse::<Ipv4Addr>().is_ok();
    headers
        .get(HOST)
        .is_some_and(|host| !Authority::try_from(host.as_bytes()).is_ok_and(|host| is_literal(host.host())))
}

#[test]
fn host_header_must_be_ip_address_or_localhost() {
    let is_other = |host: &str| has_foreign_host_header(&HeaderMap::from_iter([(HOST, host.parse().unwrap())]));
    assert!(!["10.0.0.1:7091", "[::1]:7091", "localhost"].into_iter().any(is_other));
    assert!(["rebound.example:7091", "127.0.0.1.example", ""].into_iter().all(is_other));
}
