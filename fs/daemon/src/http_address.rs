//! The address of a daemon's HTTP server.

use std::io;
use std::net::SocketAddr;

use cairn_report::{ExitStatus, Failure};
use tokio::net::lookup_host;

/// The header that marks a request which a server forwards. Its connection does not identify the caller's user.
pub const RELAY_HEADER: &str = "cairn-relay";

/// Returns whether a connection from `client` to `server` stays within this host.
pub fn is_from_this_host(client: SocketAddr, server: SocketAddr) -> bool {
    client.ip() == server.ip() || client.ip().to_canonical().is_loopback()
}

/// An error from starting the HTTP server.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The address is not a loopback address, and `public_http` is not set.
    #[error(
        "http = {0} is reachable from other machines and would expose cluster information without \
         encryption; use 127.0.0.1, or allow it with public_http = true (--public-http, mount -o \
         public_http)"
    )]
    NotLoopback(String),
    /// The address cannot be resolved or bound.
    #[error("cannot listen on http = {http}: {source}{}", cairn_proto::transport::listen_advice(.source))]
    Listen {
        /// The configured address.
        http: String,
        /// The underlying I/O error.
        source: io::Error,
    },
}

impl From<HttpError> for Failure {
    fn from(error: HttpError) -> Self {
        Self::new(ExitStatus::Failed, error)
    }
}

/// Resolves `http`. Fails for an address outside loopback unless `is_public`.
pub async fn http_addresses(http: &str, is_public: bool) -> Result<Vec<SocketAddr>, HttpError> {
    let failed = |source| HttpError::Listen { http: http.to_owned(), source };
    let addresses: Vec<SocketAddr> = lookup_host(http).await.map_err(failed)?.collect();
    if !is_public && addresses.iter().any(|address| !address.ip().is_loopback()) {
        return Err(HttpError::NotLoopback(http.to_owned()));
    }
    Ok(addresses)
}
