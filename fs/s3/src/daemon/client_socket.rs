//! The TCP connection to an S3 client, below TLS: counts bytes, and detects a client that stops reading.

use std::io::{self, IoSlice};
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep, timeout};

use super::metrics::METRICS;

/// Number of times per timeout that a blocked write checks for progress.
const CHECKS_PER_TIMEOUT: u32 = 4;
/// Size of the buffer into which a lingering close reads.
const DISCARD_BUFFER_BYTES: usize = 16 << 10;

/// A socket whose writes fail with [`io::ErrorKind::TimedOut`] if the client accepts no data for the timeout.
pub(super) struct ClientSocket {
    stream: TcpStream,
    write_timeout: Duration,
    blocked: Option<BlockedWrite>,
}

/// A write that waits for space in the send queue. Linux reports space only once a third of the queue is free, which
/// can take a slow client longer than the timeout. The length of the queue shows smaller progress.
struct BlockedWrite {
    next_check: Pin<Box<Sleep>>,
    /// The length of the send queue, and the time when that length was first seen.
    queued: Option<(libc::c_int, Instant)>,
}

impl ClientSocket {
    pub(super) fn new(stream: TcpStream, write_timeout: Duration) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        Ok(Self { stream, write_timeout, blocked: None })
    }

    /// Closes the sending side, and discards input until the client closes too or is silent for `silence`.
    ///
    /// Closing a socket with unread input resets the connection, and a client that is still sending a body would get
    /// that reset instead of the response. The caller limits the total time.
    pub(super) async fn linger(&mut self, silence: Duration) -> io::Result<()> {
        self.shutdown().await?;
        let mut discarded = vec![0; DISCARD_BUFFER_BYTES];
        while let Ok(read) = timeout(silence, self.read(&mut discarded)).await {
            if read? == 0 {
                break;
            }
        }
        Ok(())
    }

    /// Records the result of a write. Replaces `Pending` with an error once the client has stalled.
    fn watch(&mut self, context: &mut Context<'_>, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(written) = written {
            self.blocked = None;
            return Poll::Ready(written.inspect(|bytes| METRICS.sent_bytes.inc_by(*bytes as u64)));
        }
        let interval = self.write_timeout / CHECKS_PER_TIMEOUT;
        let blocked =
            self.blocked.get_or_insert_with(|| BlockedWrite { next_check: Box::pin(sleep(interval)), queued: None });
        loop {
            ready!(blocked.next_check.as_mut().poll(context));
            let (queued, now) = (send_queue_bytes(&self.stream)?, Instant::now());
            match blocked.queued {
                Some((before, since)) if before == queued && now - since >= self.write_timeout => {
                    // A reset frees the send queue, which the kernel would otherwise keep for minutes.
                    self.stream.set_zero_linger()?;
                    return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client stopped reading")));
                }
                Some((before, _)) if before == queued => {}
                _ => blocked.queued = Some((queued, now)),
            }
            blocked.next_check.as_mut().reset(now + interval);
        }
    }
}

/// Returns the number of written bytes that the client has not acknowledged.
fn send_queue_bytes(stream: &TcpStream) -> io::Result<libc::c_int> {
    let mut bytes: libc::c_int = 0;
    #[allow(unsafe_code)]
    // SAFETY: the descriptor is open while `stream` is borrowed, and this request writes one `int`.
    let result = unsafe { libc::ioctl(stream.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    if result == 0 { Ok(bytes) } else { Err(io::Error::last_os_error()) }
}

impl AsyncRead for ClientSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        METRICS.received_bytes.inc_by((buffer.filled().len() - before) as u64);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClientSocket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.watch(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.watch(context, written)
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
