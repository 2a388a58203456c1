use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::{fmt, io};

use bytes::{Buf, Bytes};
use cairn_proto::records::KeyEntry;
use futures_util::FutureExt;
use tokio::io::{AsyncBufRead, AsyncRead, AsyncSeek, ReadBuf};

use super::task::{self, Task, joined};
use crate::reading::BlobReader;

/// Size of one buffered read.
const BUFFER_BYTES: usize = 256 << 10;

/// Streaming reader of one version of a blob, returned by [`Blobs::reader`](super::Blobs::reader).
///
/// It implements [`AsyncRead`], [`AsyncBufRead`] and [`AsyncSeek`], and keeps reading the same version if the key is
/// overwritten or deleted. A failed read can be repeated. Each [`io::Error`] of a read wraps a
/// [`ClientError`](crate::ClientError), which `io::Error::downcast` returns.
#[non_exhaustive]
pub struct AsyncBlobReader {
    reader: Arc<BlobReader>,
    entry: KeyEntry,
    position: u64,
    /// The bytes from `position` on that have already been fetched.
    buffer: Bytes,
    /// The read at `position`, in flight only while `buffer` is empty.
    read: Option<Task<Bytes>>,
}

impl AsyncBlobReader {
    pub(super) fn new(reader: BlobReader, entry: KeyEntry) -> Self {
        Self { reader: Arc::new(reader), entry, position: 0, buffer: Bytes::new(), read: None }
    }

    /// Returns the id, size and attributes of the version being read.
    pub fn entry(&self) -> &KeyEntry {
        &self.entry
    }
}

impl AsyncBufRead for AsyncBlobReader {
    fn poll_fill_buf(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        let this = self.get_mut();
        if this.buffer.is_empty() && this.position < this.entry.size_bytes {
            let read = this.read.get_or_insert_with(|| {
                let (reader, position) = (Arc::clone(&this.reader), this.position);
                task::spawn(async move { reader.read(position, BUFFER_BYTES).await })
            });
            let result = ready!(read.poll_unpin(context));
            this.read = None;
            this.buffer = joined(result)?;
        }
        Poll::Ready(Ok(&this.buffer))
    }

    fn consume(mut self: Pin<&mut Self>, bytes: usize) {
        let bytes = bytes.min(self.buffer.len());
        self.buffer.advance(bytes);
        self.position += bytes as u64;
    }
}

impl AsyncRead for AsyncBlobReader {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let available = ready!(self.as_mut().poll_fill_buf(context))?;
        let bytes = available.len().min(out.remaining());
        out.put_slice(&available[..bytes]);
        self.consume(bytes);
        Poll::Ready(Ok(()))
    }
}

impl AsyncSeek for AsyncBlobReader {
    fn start_seek(mut self: Pin<&mut Self>, to: io::SeekFrom) -> io::Result<()> {
        let position = match to {
            io::SeekFrom::Start(position) => Some(position),
            io::SeekFrom::End(offset) => self.entry.size_bytes.checked_add_signed(offset),
            io::SeekFrom::Current(offset) => self.position.checked_add_signed(offset),
        };
        let position = position
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "seek to a negative or overflowing position"))?;
        let skipped = position.checked_sub(self.position).and_then(|bytes| usize::try_from(bytes).ok());
        if let Some(skipped) = skipped.filter(|skipped| *skipped <= self.buffer.len()) {
            self.consume(skipped);
        } else {
            (self.position, self.buffer, self.read) = (position, Bytes::new(), None);
        }
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Poll::Ready(Ok(self.position))
    }
}

impl fmt::Debug for AsyncBlobReader {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = formatter.debug_struct("AsyncBlobReader");
        fields.field("blob", &self.entry.blob.to_string()).field("position", &self.position).finish_non_exhaustive()
    }
}
