//! Byte-level progress of a connection. On a slow link one message can take longer than any timeout.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, sleep_until};

/// Minimum size of a read that counts as payload. Pings and window updates are shorter, and a full TCP segment is
/// longer.
const PAYLOAD_BYTES: usize = 512;
/// A timer that fires this late shows that the process was paused.
const PAUSE_THRESHOLD: Duration = Duration::from_secs(1);

/// The time at which a connection last transferred payload.
///
/// Received payload always counts. Sent bytes count only if the write had to wait for the link, because a peer with a
/// hung disk still accepts new requests immediately.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    last_moved: Mutex<Option<Instant>>,
    /// The duration of the latest TCP handshake, or zero before the first.
    pub(super) handshake_time: Arc<Mutex<Duration>>,
}

impl Traffic {
    pub(super) fn last_moved(&self) -> Option<Instant> {
        *self.last_moved.lock()
    }

    fn record(&self) {
        *self.last_moved.lock() = Some(Instant::now());
    }
}

/// Waits until `limit` has passed since `last_progress()`, or returns immediately if that is `None`. The limit restarts
/// after this process was paused, since no progress could be observed meanwhile.
pub async fn stalled(limit: Duration, last_progress: impl Fn() -> Option<Instant>) {
    let mut earliest_end = Instant::now();
    while let Some(end) = last_progress().map(|last| earliest_end.max(last + limit)).filter(|end| Instant::now() < *end)
    {
        sleep_until(end).await;
        if end.elapsed() > PAUSE_THRESHOLD {
            earliest_end = Instant::now() + limit;
        }
    }
}

/// A stream that records its progress in a [`Traffic`].
pub(super) struct MeteredStream<T> {
    stream: T,
    traffic: Arc<Traffic>,
    is_write_blocked: bool,
}

impl<T> MeteredStream<T> {
    pub(super) fn new(stream: T, traffic: Arc<Traffic>) -> Self {
        Self { stream, traffic, is_write_blocked: false }
    }

    fn record_write<R>(&mut self, written: Poll<io::Result<R>>) -> Poll<io::Result<R>> {
        if self.is_write_blocked && matches!(written, Poll::Ready(Ok(_))) {
            self.traffic.record();
        }
        self.is_write_blocked = written.is_pending();
        written
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for MeteredStream<T> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, into);
        if into.filled().len() - before >= PAYLOAD_BYTES {
            self.traffic.record();
        }
        read
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for MeteredStream<T> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.record_write(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.record_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        self.record_write(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::{MeteredStream, PAYLOAD_BYTES, Traffic};

    const LINK_BYTES: usize = 4096;

    fn link() -> (MeteredStream<DuplexStream>, DuplexStream, Arc<Traffic>) {
        let ((here, there), traffic) = (duplex(LINK_BYTES), Arc::<Traffic>::default());
        (MeteredStream::new(here, Arc::clone(&traffic)), there, traffic)
    }

    #[tokio::test]
    async fn received_payload_is_progress_and_a_ping_is_not() {
        let (mut here, mut there, traffic) = link();
        for (length, is_progress) in [(17, false), (PAYLOAD_BYTES, true)] {
            there.write_all(&vec![0; length]).await.unwrap();
            here.read_exact(&mut vec![0; length]).await.unwrap();
            assert_eq!(traffic.last_moved().is_some(), is_progress, "{length} bytes");
        }
    }

    #[tokio::test]
    async fn sent_bytes_are_progress_only_after_waiting_for_the_link() {
        let (mut here, mut there, traffic) = link();
        here.write_all(&[0; LINK_BYTES]).await.unwrap();
        assert!(here.write_all(&[0]).now_or_never().is_none());
        assert_eq!(traffic.last_moved(), None);
        there.read_exact(&mut [0; LINK_BYTES]).await.unwrap();
        here.write_all(&[0]).await.unwrap();
        assert!(traffic.last_moved().is_some());
    }
}
