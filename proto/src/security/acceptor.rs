use std::io::IoSlice;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fmt, io};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use super::credentials::certificate_peer;
use super::current_tls::CurrentTls;
use super::guest::GuestGuard;
use super::{Caller, Guard, Peer, RefusalLog, Rejection, Requester};
use crate::dial::ByteStream;

/// First byte of a TLS connection. Plaintext HTTP/2 starts with `P`.
pub(crate) const TLS_HANDSHAKE: u8 = 0x16;

/// Accepts incoming connections and authenticates their peers. A [`Guard`] then authorizes each request.
#[derive(Clone)]
pub struct Acceptor {
    tls: Arc<CurrentTls>,
    guard: Arc<dyn Guard>,
    refusals: Arc<RefusalLog>,
}

impl Acceptor {
    pub(super) fn new(tls: Arc<CurrentTls>, guard: Arc<dyn Guard>) -> Self {
        Self { tls, guard, refusals: RefusalLog::new() }
    }

    fn caller(&self, peer: Peer) -> Caller {
        Caller::new(peer, Arc::clone(&self.guard), Arc::clone(&self.refusals))
    }

    /// Logs a failed TLS handshake. A peer that just disconnects, such as a port scanner, is not audited as a refusal.
    pub(crate) fn log_failed_handshake(&self, address: Option<SocketAddr>, error: io::Error) {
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

    /// Performs the TLS handshake, and returns the stream and the authenticated caller. A plaintext peer is accepted as
    /// unauthenticated, so that it can receive an explanation when its requests are refused.
    pub(crate) async fn accept(&self, stream: Box<dyn ByteStream>) -> io::Result<(Box<dyn ByteStream>, Caller)> {
        let (first, stream) = PeekedStream::peek(stream).await?;
        if first != TLS_HANDSHAKE {
            return Ok((Box::new(stream), self.caller(Peer::Stranger)));
        }
        let stream = self.tls.get().acceptor.accept(stream).await?;
        let Some(peer) = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(certificate_peer) else {
            let guest = Caller::new(Peer::Stranger, Arc::new(GuestGuard), Arc::clone(&self.refusals));
            return Ok((Box::new(stream), guest));
        };
        let caller = self.caller(peer.map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))?);
        Ok((Box::new(stream), caller))
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Acceptor").finish_non_exhaustive()
    }
}

/// A stream whose first byte has been peeked and is returned again by the next read.
pub(super) struct PeekedStream<T> {
    first: Option<u8>,
    stream: T,
}

impl<T: AsyncRead + Unpin> PeekedStream<T> {
    /// Reads the first byte, and returns it with a stream that still yields it.
    pub(super) async fn peek(mut stream: T) -> io::Result<(u8, Self)> {
        let first = stream.read_u8().await?;
        Ok((first, Self { first: Some(first), stream }))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for PeekedStream<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if buffer.remaining() > 0
            && let Some(first) = self.first.take()
        {
            buffer.put_slice(&[first]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for PeekedStream<T> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
