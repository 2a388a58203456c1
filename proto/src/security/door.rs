use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use super::credentials::peer_of;
use super::current_tls::CurrentTls;
use super::rewound::Rewound;
use super::{Caller, Guard, Peer, RefusalLog, Rejection, Requester};
use crate::transport::ByteStream;

/// First byte of an encrypted connection. HTTP/2 in plain text begins with a `P`.
const TLS_HANDSHAKE: u8 = 0x16;

/// Where connections come in: finds out who is there. What they may ask for, a [`Guard`] decides.
#[derive(Clone)]
pub struct Door {
    tls: Arc<CurrentTls>,
    guard: Arc<dyn Guard>,
    refusals: Arc<RefusalLog>,
}

impl Door {
    pub(super) fn new(tls: Arc<CurrentTls>, guard: Arc<dyn Guard>) -> Self {
        Self { tls, guard, refusals: RefusalLog::new() }
    }

    fn caller(&self, peer: Peer) -> Caller {
        Caller::new(peer, Arc::clone(&self.guard), Arc::clone(&self.refusals))
    }

    /// Logs a failed TLS handshake. A peer that only closes its connection, as a port probe does, was not refused.
    pub(crate) fn log_failed_entry(&self, address: Option<SocketAddr>, error: io::Error) {
        if error.kind() == io::ErrorKind::InvalidData {
            let why = Rejection::explain(error).to_string();
            self.refusals.connection_refused(&Requester::at(Peer::Stranger, address), &why);
        } else {
            tracing::debug!(?address, %error, "a connection closed before its handshake ended");
        }
    }

    /// Logs the number of suppressed refusals before the server stops.
    pub(crate) fn flush_log(&self) {
        self.refusals.close_window();
    }

    /// The connection as its peer means it, and who that is. Whoever speaks plain text is let in as a stranger, so that it
    /// can be told why its requests are refused.
    pub(crate) async fn enter(&self, stream: Box<dyn ByteStream>) -> io::Result<(Box<dyn ByteStream>, Caller)> {
        let (first, stream) = Rewound::look(stream).await?;
        if first != TLS_HANDSHAKE {
            return Ok((Box::new(stream), self.caller(Peer::Stranger)));
        }
        let stream = self.tls.get().acceptor.accept(stream).await?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let peer = certificate.ok_or_else(|| "it shows no certificate".to_owned()).and_then(peer_of);
        let caller = self.caller(peer.map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?);
        Ok((Box::new(stream), caller))
    }
}

impl fmt::Debug for Door {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Door").finish_non_exhaustive()
    }
}
