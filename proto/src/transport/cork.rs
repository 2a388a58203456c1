//! Joins a short response and its trailers in one write. `h2` flushes after each message of 256 bytes or more, so the
//! trailers would cost a packet, a wakeup of the client, and a reset if the client does not wait for them.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum number of delayed bytes per connection, which is enough for one cell of the default size.
const DELAYED_LIMIT_BYTES: usize = 80 << 10;
/// Space that is reserved after a message for its trailers.
const TRAILER_BYTES: usize = 64;

/// The switch of a [`CorkedStream`]. Only the connection's task uses it.
#[derive(Default)]
pub(super) struct Cork {
    is_set: AtomicBool,
    has_delayed: AtomicBool,
}

impl Cork {
    /// Starts to delay short messages, even if the stream is flushed.
    pub(super) fn set(&self) {
        self.is_set.store(true, Ordering::Relaxed);
    }

    /// Stops delaying. Returns true if the caller must flush the stream.
    pub(super) fn release(&self) -> bool {
        self.is_set.store(false, Ordering::Relaxed);
        self.has_delayed.load(Ordering::Relaxed)
    }
}

/// A stream that delays short messages, and the frames after them, while its [`Cork`] is set.
pub(super) struct CorkedStream<T> {
    stream: T,
    cork: Arc<Cork>,
    delayed: BytesMut,
}

impl<T: AsyncWrite + Unpin> CorkedStream<T> {
    pub(super) fn new(stream: T, cork: Arc<Cork>) -> Self {
        Self { stream, cork, delayed: BytesMut::new() }
    }

    fn poll_write_delayed(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.delayed.is_empty() {
            let written = ready!(Pin::new(&mut self.stream).poll_write(context, &self.delayed))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.delayed.advance(written);
        }
        // An idle connection keeps no buffer.
        self.delayed = BytesMut::new();
        self.cork.has_delayed.store(false, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for CorkedStream<T> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for CorkedStream<T> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length: usize = slices.iter().map(|slice| slice.len()).sum();
        // `h2` passes a message in slices of its own, after one slice with all other frames.
        let is_useful = slices.len() > 1 || !self.delayed.is_empty();
        let fits = self.delayed.len() + length <= DELAYED_LIMIT_BYTES;
        if is_useful && fits && self.cork.is_set.load(Ordering::Relaxed) {
            if self.delayed.is_empty() {
                self.delayed.reserve(length + TRAILER_BYTES);
            }
            for slice in slices {
                self.delayed.extend_from_slice(slice);
            }
            self.cork.has_delayed.store(true, Ordering::Relaxed);
            return Poll::Ready(Ok(length));
        }
        ready!(self.poll_write_delayed(context))?;
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.delayed.is_empty() && self.cork.is_set.load(Ordering::Relaxed) {
            return Poll::Ready(Ok(()));
        }
        ready!(self.poll_write_delayed(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_delayed(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;
    use std::sync::Arc;

    use tokio::io::AsyncWriteExt;

    use super::{Cork, CorkedStream, DELAYED_LIMIT_BYTES};

    #[tokio::test]
    async fn short_message_waits_for_the_release_or_for_a_long_write() {
        for rest in [vec![3], vec![3; DELAYED_LIMIT_BYTES]] {
            let cork = Arc::<Cork>::default();
            let mut corked = CorkedStream::new(Vec::<u8>::new(), Arc::clone(&cork));
            cork.set();
            assert_eq!(corked.write_vectored(&[IoSlice::new(&[1]), IoSlice::new(&[2])]).await.unwrap(), 2);
            corked.flush().await.unwrap();
            corked.write_all(&rest).await.unwrap();
            assert_eq!([corked.stream.is_empty(), cork.release()], [rest.len() == 1; 2]);
            corked.flush().await.unwrap();
            assert_eq!(corked.stream, [vec![1, 2], rest].concat());
            assert!(!cork.release());
        }
    }
}
