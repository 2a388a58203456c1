//! Authorization on the HTTP port.
//!
//! HTTP is not encrypted, so its only secret, the monitoring token, makes no administrator. That is a process on the
//! daemon's host that runs as root or as the daemon's user: both can read the daemon's credentials anyway.

use std::mem::take;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use cairn_daemon::{RELAY_HEADER, is_from_this_host};
use cairn_master::clock::{SystemClock, WallClock};
use cairn_proto::security::{AUDIT_TARGET, InvalidToken, Protection, admit_local_user, connection_owner};
use http::HeaderMap;
use http::header::{AUTHORIZATION, HOST};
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

/// The rules of a daemon's HTTP port.
#[derive(Debug, Clone)]
pub enum HttpAccess {
    /// Every caller is an administrator.
    Open,
    /// Every caller may read. The local users whom a listener without credentials serves are administrators.
    Unsecured,
    /// Other machines need a monitoring token of an authority that these credentials trust.
    Secured(Protection),
}

impl HttpAccess {
    /// Returns the rules for a daemon with these settings.
    pub fn of(protection: Option<Protection>, insecure: bool) -> Self {
        protection.map_or(if insecure { Self::Open } else { Self::Unsecured }, Self::Secured)
    }
}

/// The reason why a caller gets only the probes.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum NotSignedIn {
    #[error("only direct requests from this host to its IP address or localhost need no monitoring token")]
    NoToken,
    #[error(transparent)]
    Invalid(#[from] InvalidToken),
}

/// The sender of an HTTP request. It has no `Debug`, so that its token cannot reach a log.
pub(crate) struct HttpCaller {
    client: SocketAddr,
    server: SocketAddr,
    access: HttpAccess,
    /// Whether the request comes from the daemon's host.
    is_local: bool,
    /// Whether the connection is that of the server which forwards the port.
    is_relayed: bool,
    token: Option<String>,
}

impl HttpCaller {
    pub(crate) fn new(client: SocketAddr, server: SocketAddr, access: HttpAccess, headers: &HeaderMap) -> Self {
        let is_proxied =
            PROXY_HEADERS.into_iter().any(|name| headers.contains_key(name)) || has_foreign_host_header(headers);
        let is_local = !is_proxied && is_from_this_host(client, server);
        Self { client, server, access, is_local, is_relayed: headers.contains_key(RELAY_HEADER), token: token(headers) }
    }

    /// Fails if the caller may use only the probes.
    pub(crate) fn check_signed_in(&self) -> Result<(), NotSignedIn> {
        match &self.access {
            HttpAccess::Secured(protection) if !self.is_local => {
                let token = self.token.as_deref().ok_or(NotSignedIn::NoToken)?;
                Ok(protection.verify_monitoring_token(token, SystemClock.unix_ms())?)
            }
            _ => Ok(()),
        }
    }

    /// Returns whether the caller may change the log levels and see key names.
    pub(crate) async fn is_administrator(&self) -> bool {
        match self.access {
            HttpAccess::Open => true,
            _ if !self.is_local || self.is_relayed => false,
            HttpAccess::Unsecured => admit_local_user(self.client, self.server).await.is_ok(),
            HttpAccess::Secured(_) => match connection_owner(self.client, self.server).await {
                Ok(owner) => owner.is_some_and(|user| user == 0 || user == geteuid().as_raw()),
                Err(error) => {
                    tracing::warn!(%error, "cannot identify the user of a local HTTP client; treating it as anonymous");
                    false
                }
            },
        }
    }

    /// Checks that the caller may run `command`, and writes the outcome to the audit trail.
    pub(crate) async fn authorize(&self, command: &str) -> bool {
        let address = self.client.to_string();
        if self.is_administrator().await {
            let identity = if matches!(self.access, HttpAccess::Open) { "anonymous" } else { "local administrator" };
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

/// Returns the bearer token, or the password of the basic authentication that browsers use.
fn token(headers: &HeaderMap) -> Option<String> {
    let (scheme, value) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("basic") {
        let pair = String::from_utf8(base64_simd::STANDARD.decode_to_vec(value.trim()).ok()?).ok()?;
        return Some(pair.split_once(':')?.1.trim().to_owned());
    }
    scheme.eq_ignore_ascii_case("bearer").then(|| value.trim().to_owned())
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
