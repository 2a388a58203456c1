use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::Method;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::Monitored;
use super::answers::{LOG_PATH, answer, change_log};
use super::http_caller::HttpCaller;

/// Connections that are served at a time; further ones wait.
const CONNECTIONS_LIMIT: usize = 64;
/// A connection that asks for nothing for so long is closed, so that it takes nobody's place.
const IDLE_LIMIT: Duration = Duration::from_secs(20);
/// Pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Why a daemon cannot be asked by HTTP.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HttpError {
    /// As for all ports: who reaches it is not asked who he is.
    #[error(
        "http = {0} is reachable from other machines, and tells anybody there about this cluster; \
             use 127.0.0.1, or allow it with public_http = true (--public-http, mount -o public_http)"
    )]
    NotLoopback(String),
    /// It cannot be listened at.
    #[error("cannot listen at http = {http}: {source}")]
    Listen {
        /// The address.
        http: String,
        /// What the system says.
        source: io::Error,
    },
}

/// Serves what a daemon of type `D` says of itself, for as long as it is kept.
pub(crate) struct HttpServer<D> {
    daemon: Arc<OnceLock<D>>,
    _serving: AbortOnDropHandle<()>,
}

impl<D: Monitored> HttpServer<D> {
    /// Serves from now on, at first without a daemon. Nowhere if no address is named.
    ///
    /// If the daemon `has_credentials`, only administrators may change the log levels and see key names.
    pub(crate) async fn start(
        http: Option<&str>,
        is_public: bool,
        has_credentials: bool,
    ) -> Result<Option<Self>, HttpError> {
        let Some(http) = http else { return Ok(None) };
        let failed = |source| HttpError::Listen { http: http.to_owned(), source };
        let addresses = http_addresses(http, is_public).await?;
        let listener = TcpListener::bind(addresses.as_slice()).await.map_err(failed)?;
        tracing::info!(http, "serves metrics and health");
        let daemon = Arc::new(OnceLock::new());
        let serving = tokio::spawn(serve(listener, Arc::clone(&daemon), has_credentials));
        Ok(Some(Self { daemon, _serving: AbortOnDropHandle::new(serving) }))
    }

    /// The daemon has started.
    pub(crate) fn started(&self, daemon: D) {
        assert!(self.daemon.set(daemon).is_ok(), "a daemon starts once");
    }
}

/// Resolves `http`. Fails for an address outside loopback unless `is_public`.
pub(crate) async fn http_addresses(http: &str, is_public: bool) -> Result<Vec<SocketAddr>, HttpError> {
    let failed = |source| HttpError::Listen { http: http.to_owned(), source };
    let addresses: Vec<SocketAddr> = lookup_host(http).await.map_err(failed)?.collect();
    if !is_public && addresses.iter().any(|address| !address.ip().is_loopback()) {
        return Err(HttpError::NotLoopback(http.to_owned()));
    }
    Ok(addresses)
}

async fn serve<D: Monitored>(listener: TcpListener, daemon: Arc<OnceLock<D>>, has_credentials: bool) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_LIMIT));
    loop {
        let place = Arc::clone(&places).acquire_owned().await.expect("it is never closed");
        match listener.accept().await {
            Ok((stream, _)) => {
                let daemon = Arc::clone(&daemon);
                tokio::spawn(async move {
                    if let Err(error) = serve_connection(stream, daemon, has_credentials).await {
                        tracing::debug!(%error, "an HTTP connection broke");
                    }
                    drop(place);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept an HTTP connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn serve_connection<D: Monitored>(
    stream: TcpStream,
    daemon: Arc<OnceLock<D>>,
    has_credentials: bool,
) -> io::Result<()> {
    let (client, server) = (stream.peer_addr()?, stream.local_addr()?);
    let service = service_fn(|request: http::Request<hyper::body::Incoming>| {
        let daemon = Arc::clone(&daemon);
        let caller = HttpCaller::new(client, server, has_credentials, request.headers());
        async move {
            if (request.method(), request.uri().path()) == (&Method::PUT, LOG_PATH) {
                return Ok(change_log(caller, request.into_body()).await);
            }
            answer(daemon.get(), caller, request.method(), request.uri()).await
        }
    });
    let mut connections = http1::Builder::new();
    connections.timer(TokioTimer::new()).header_read_timeout(IDLE_LIMIT);
    connections.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::{HttpError, HttpServer};
    use crate::cli::monitoring::{Monitored, Reading};

    struct Nothing;

    impl Monitored for Nothing {
        async fn readiness(&self) -> Result<String, String> {
            Ok(String::new())
        }

        async fn measure(&self) -> Reading {
            Reading::default()
        }
    }

    #[tokio::test]
    async fn addresses_outside_loopback_have_to_be_allowed() {
        let refused = HttpServer::<Nothing>::start(Some("0.0.0.0:0"), false, false).await;
        assert!(matches!(refused, Err(HttpError::NotLoopback(_))));
        assert!(HttpServer::<Nothing>::start(Some("127.0.0.1:0"), false, false).await.unwrap().is_some());
        assert!(HttpServer::<Nothing>::start(None, false, false).await.unwrap().is_none());
    }
}
