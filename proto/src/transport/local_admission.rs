//! Keeps other local users from a listener that serves connections without credentials.

use std::convert::Infallible;
use std::future::ready;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use http::header::USER_AGENT;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tower::service_fn;

use super::server_connection::serve_connection;
use crate::Refusal;
use crate::security::{Peer, RefusalLog, Requester, TLS_HANDSHAKE, admit_local_user, truncate_for_log};

/// Time after which a refused connection is closed. The client's next one is checked again.
const REFUSED_LIFETIME: Duration = Duration::from_secs(10);
const REFUSED_STREAMS_LIMIT: u32 = 64;

/// The rule of a listener that serves only some local users without credentials; see [`admit_local_user`].
#[derive(Debug, Clone)]
pub struct LocalAdmission {
    refusals: Arc<RefusalLog>,
}

impl LocalAdmission {
    /// Returns the rule for a daemon with these settings, or `None` if it serves everyone or requires credentials.
    #[must_use]
    pub fn of_daemon(has_credentials: bool, plaintext: bool, insecure: bool) -> Option<Self> {
        ((!has_credentials || plaintext) && !insecure).then(|| Self { refusals: RefusalLog::new() })
    }

    /// Returns `stream` if it may be forwarded to a daemon, which sees only the user of the forwarding process.
    /// Otherwise refuses its requests. TLS passes, because the daemon authenticates it.
    pub async fn admit_forwarded(&self, stream: TcpStream) -> std::io::Result<Option<TcpStream>> {
        let client = stream.peer_addr()?;
        let Err(refusal) = admit_local_user(client, stream.local_addr()?).await else { return Ok(Some(stream)) };
        let mut first = [0];
        timeout(REFUSED_LIFETIME, stream.peek(&mut first)).await??;
        if first == [TLS_HANDSHAKE] {
            return Ok(Some(stream));
        }
        self.refuse(stream, client, refusal, CancellationToken::new()).await.map_err(std::io::Error::other)?;
        Ok(None)
    }

    /// Responds to each request on `stream` with `refusal`.
    pub(super) async fn refuse(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        client: SocketAddr,
        refusal: Refusal,
        stop: CancellationToken,
    ) -> Result<(), h2::Error> {
        let service = service_fn(|request: Request<Body>| {
            let by = Requester::over_http(Peer::Stranger, client, request.headers().get(USER_AGENT).cloned());
            let call = request.uri().path().rsplit('/').next().unwrap_or_default();
            self.refusals.request_refused(&by, truncate_for_log(call), &refusal.to_string());
            ready(Ok::<_, Infallible>(Status::from(refusal.clone()).into_http::<Body>()))
        });
        timeout(REFUSED_LIFETIME, serve_connection(service, stream, REFUSED_STREAMS_LIMIT, stop))
            .await
            .unwrap_or(Ok(()))
    }
}
