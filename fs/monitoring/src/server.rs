use std::convert::Infallible;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_daemon::{HttpError, http_addresses};
use cairn_proto::transport::AcceptRetry;
use futures_util::TryFutureExt;
use http::Method;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use crate::daemon::MonitoredDaemon;
use crate::handlers::{LOG_PATH, handle_put_log, handle_request};
use crate::http_caller::{HttpAccess, HttpCaller};

/// Maximum number of concurrent connections. Further connections wait.
const MAX_CONNECTIONS: usize = 64;
/// Time after which an idle connection is closed to free its slot.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// HTTP server for the monitoring endpoints of a daemon of type `D`. Closes its connections when dropped.
pub struct HttpServer<D> {
    daemon: Arc<OnceLock<D>>,
    _serving: AbortOnDropHandle<()>,
}

impl<D: MonitoredDaemon> HttpServer<D> {
    /// Starts the server without a daemon attached. Returns `None` if no address is configured.
    pub async fn start(http: Option<&str>, is_public: bool, access: HttpAccess) -> Result<Option<Self>, HttpError> {
        let Some(http) = http else { return Ok(None) };
        let failed = |source| HttpError::Listen { http: http.to_owned(), source };
        let addresses = http_addresses(http, is_public).await?;
        let listener = TcpListener::bind(addresses.as_slice()).await.map_err(failed)?;
        tracing::info!(http, "serving metrics and health checks");
        let daemon = Arc::new(OnceLock::new());
        let serving = cairn_proto::spawn(serve(listener, Arc::clone(&daemon), access));
        Ok(Some(Self { daemon, _serving: AbortOnDropHandle::new(serving) }))
    }

    /// Attaches the daemon once it has started. Panics if called twice.
    pub fn started(&self, daemon: D) {
        assert!(self.daemon.set(daemon).is_ok(), "the daemon is attached only once");
    }
}

async fn serve<D: MonitoredDaemon>(listener: TcpListener, daemon: Arc<OnceLock<D>>, access: HttpAccess) {
    let (mut connections, mut retry) = (JoinSet::new(), AcceptRetry::new("HTTP"));
    loop {
        // The set includes finished connections, so this waits only while all are open.
        if connections.len() == MAX_CONNECTIONS {
            connections.join_next().await;
        }
        let (stream, _) = retry.accept(|| listener.accept()).await;
        let served = serve_connection(stream, Arc::clone(&daemon), access.clone());
        connections.spawn(served.unwrap_or_else(|error| tracing::debug!(%error, "HTTP connection failed")));
    }
}

async fn serve_connection<D: MonitoredDaemon>(
    stream: TcpStream,
    daemon: Arc<OnceLock<D>>,
    access: HttpAccess,
) -> io::Result<()> {
    let (client, server) = (stream.peer_addr()?, stream.local_addr()?);
    let service = service_fn(|request: http::Request<hyper::body::Incoming>| {
        let daemon = Arc::clone(&daemon);
        let caller = HttpCaller::new(client, server, access.clone(), request.headers());
        async move {
            if (request.method(), request.uri().path()) == (&Method::PUT, LOG_PATH) {
                return Ok(handle_put_log(caller, request.into_body()).await);
            }
            Ok::<_, Infallible>(handle_request(daemon.get(), caller, request.method(), request.uri()).await)
        }
    });
    let mut connections = http1::Builder::new();
    connections.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT);
    connections.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::{HttpAccess, HttpError, HttpServer};
    use crate::daemon::MonitoredDaemon;
    use crate::metrics_snapshot::MetricsSnapshot;

    struct StubDaemon;

    impl MonitoredDaemon for StubDaemon {
        async fn readiness(&self) -> Result<String, String> {
            Ok(String::new())
        }

        async fn collect_metrics(&self) -> MetricsSnapshot {
            MetricsSnapshot::default()
        }
    }

    #[tokio::test]
    async fn non_loopback_address_requires_public_http() {
        let refused = HttpServer::<StubDaemon>::start(Some("0.0.0.0:0"), false, HttpAccess::Open).await;
        assert!(matches!(refused, Err(HttpError::NotLoopback(_))));
        assert!(HttpServer::<StubDaemon>::start(Some("127.0.0.1:0"), false, HttpAccess::Open).await.unwrap().is_some());
        assert!(HttpServer::<StubDaemon>::start(None, false, HttpAccess::Open).await.unwrap().is_none());
    }
}
