use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::{fmt, future, io, mem};

use cairn_proto::records::KeyEntry;
use futures_util::FutureExt;
use tokio::io::AsyncWrite;

use super::put_options::PutOptions;
use super::task::{self, Task, joined};
use crate::error::ClientError;
use crate::writing::BlobWriter;

/// Bytes that are buffered before they are passed to the blob writer.
const BUFFER_BYTES: usize = 256 << 10;

/// Streaming writer of one blob, returned by [`Blobs::writer`](super::Blobs::writer).
///
/// **Nothing is stored until [`Self::commit`] or `shutdown` succeeds.** `flush` neither commits nor makes data durable,
/// and [`tokio::io::copy`] does not call `shutdown`. Dropping the writer before the commit aborts the write and leaves
/// the key unchanged. Dropping it during the commit leaves the outcome unknown.
///
/// A write error may be reported by a later call. From then on every call fails with that error, so a partial blob is
/// never committed. Each [`io::Error`] wraps a [`ClientError`], which `io::Error::downcast` returns.
#[non_exhaustive]
#[must_use = "nothing is stored until the writer is committed"]
pub struct AsyncBlobWriter {
    state: State,
    buffer: Vec<u8>,
    options: PutOptions,
}

enum State {
    Idle(Box<BlobWriter>),
    Writing(Task<Box<BlobWriter>>),
    Committing(Task<KeyEntry>),
    Finished(Result<KeyEntry, ClientError>),
}

impl AsyncBlobWriter {
    pub(super) fn new(writer: BlobWriter, options: PutOptions) -> Self {
        Self { state: State::Idle(Box::new(writer)), buffer: Vec::new(), options }
    }

    /// Makes the blob durable and visible under its key, and returns its entry. After `shutdown`, which also commits,
    /// this returns the result of that commit.
    pub async fn commit(mut self) -> Result<KeyEntry, ClientError> {
        future::poll_fn(|context| self.poll_commit(context)).await
    }

    /// Waits for the running task, if any. The state is then `Idle` or `Finished`.
    fn poll_task(&mut self, context: &mut Context<'_>) -> Poll<()> {
        match &mut self.state {
            State::Writing(task) => {
                let result = joined(ready!(task.poll_unpin(context)));
                self.state = result.map_or_else(|error| State::Finished(Err(error)), State::Idle);
            }
            State::Committing(task) => self.state = State::Finished(joined(ready!(task.poll_unpin(context)))),
            State::Idle(_) | State::Finished(_) => {}
        }
        Poll::Ready(())
    }

    /// Passes the buffer to the idle blob writer in a new task, which also commits if `commits` is set.
    fn start_task(&mut self, commits: bool) {
        let mut writer = match mem::replace(&mut self.state, State::Finished(Err(closed()))) {
            State::Idle(writer) => writer,
            other => return self.state = other,
        };
        let (bytes, options) = (mem::take(&mut self.buffer), self.options);
        let write = async move { writer.write(&bytes).await.map(|()| writer) };
        self.state = if commits {
            let commit = async move { write.await?.commit(options.attributes_at_commit()).await };
            State::Committing(task::spawn(commit))
        } else {
            State::Writing(task::spawn(write))
        };
    }

    fn poll_commit(&mut self, context: &mut Context<'_>) -> Poll<Result<KeyEntry, ClientError>> {
        loop {
            ready!(self.poll_task(context));
            if let State::Finished(result) = &self.state {
                return Poll::Ready(result.clone());
            }
            self.start_task(true);
        }
    }
}

impl AsyncWrite for AsyncBlobWriter {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.buffer.len() == BUFFER_BYTES {
            ready!(self.poll_task(context));
            self.start_task(false);
        }
        match &self.state {
            State::Finished(Err(error)) => Poll::Ready(Err(error.clone().into())),
            State::Committing(_) | State::Finished(Ok(_)) => Poll::Ready(Err(closed().into())),
            State::Idle(_) | State::Writing(_) => {
                let accepted = bytes.len().min(BUFFER_BYTES - self.buffer.len());
                self.buffer.extend_from_slice(&bytes[..accepted]);
                Poll::Ready(Ok(accepted))
            }
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            ready!(self.poll_task(context));
            match &self.state {
                State::Finished(Err(error)) => return Poll::Ready(Err(error.clone().into())),
                State::Idle(_) if !self.buffer.is_empty() => self.start_task(false),
                _ => return Poll::Ready(Ok(())),
            }
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_commit(context).map(|result| result.map(drop).map_err(io::Error::from))
    }
}

impl fmt::Debug for AsyncBlobWriter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("AsyncBlobWriter").field("options", &self.options).finish_non_exhaustive()
    }
}

fn closed() -> ClientError {
    ClientError::InvalidRequest { why: "the writer has been shut down; create a new one".to_owned() }
}
