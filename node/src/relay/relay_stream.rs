use std::sync::Arc;

use cairn_codec::{CellId, Frame};
use cairn_proto::transport::PeerFailure;
use cairn_proto::{WireRefusal, wire};
use futures_util::{StreamExt, stream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;

use super::node_locator::{LocateError, NodeConnection};
use super::{RelayTarget, Relays};

/// The reason a relay stream failed.
#[derive(Debug, thiserror::Error)]
enum RelayError {
    #[error(transparent)]
    Locate(#[from] LocateError),
    #[error("{0}")]
    Refused(WireRefusal),
    #[error(transparent)]
    Gone(#[from] PeerFailure),
    #[error("the node responded before the end of the stream")]
    EndedEarly,
    #[error("the relay task failed: {0}")]
    TaskFailed(#[from] tokio::task::JoinError),
}

/// A stream that forwards the cells of one chunk to a copy on another node.
pub(super) struct RelayStream {
    target: RelayTarget,
    /// `None` after the stream has ended or failed.
    open: Option<ActiveStream>,
}

struct ActiveStream {
    frames: mpsc::Sender<Arc<[Frame]>>,
    sending: AbortOnDropHandle<Result<(), RelayError>>,
}

impl RelayStream {
    pub(super) fn start(relays: &Arc<Relays>, target: RelayTarget) -> Self {
        let (frames, received) = mpsc::channel(1);
        let sending = cairn_proto::spawn(send(Arc::clone(relays), target.clone(), received));
        Self { target, open: Some(ActiveStream { frames, sending: AbortOnDropHandle::new(sending) }) }
    }

    /// Queues cells for sending, and waits while the queue is full.
    pub(super) async fn forward(&mut self, frames: Arc<[Frame]>) {
        let Some(open) = &self.open else { return };
        // The channel is closed when the sending task has ended.
        if open.frames.send(frames).await.is_err() {
            self.end().await;
        }
    }

    pub(super) async fn finish(mut self) {
        self.end().await;
    }

    async fn end(&mut self) {
        let Some(ActiveStream { frames, sending }) = self.open.take() else { return };
        drop(frames);
        if let Err(failure) = sending.await.map_err(RelayError::from).flatten() {
            let RelayTarget { node, chunk_index, .. } = &self.target;
            tracing::warn!(%node, chunk_index, %failure, "cannot relay cells to another node");
        }
    }
}

/// Forwards all received cells to the target. Waits without a timeout, unless the target node is down.
async fn send(
    relays: Arc<Relays>,
    target: RelayTarget,
    received: mpsc::Receiver<Arc<[Frame]>>,
) -> Result<(), RelayError> {
    let _slot = relays.streams.acquire().await.expect("the semaphore is never closed");
    let connection = relays.locator.find(target.node, target.incarnation).await?;
    let sent = send_over(&relays, &connection, &target, received).await;
    // The node's address may have changed.
    sent.inspect_err(|_| relays.locator.forget(target.node))
}

async fn send_over(
    relays: &Relays,
    connection: &NodeConnection,
    target: &RelayTarget,
    mut received: mpsc::Receiver<Arc<[Frame]>>,
) -> Result<(), RelayError> {
    let (node, locator, mut client) = (target.node, &relays.locator, connection.client.clone());
    let (messages, outgoing) = mpsc::channel(1);
    let first = wire::PutChunkRequest { target: Some(target.chunk.clone()), ..wire::PutChunkRequest::default() };
    let outgoing = stream::iter([first]).chain(ReceiverStream::new(outgoing));
    let storing = AbortOnDropHandle::new(cairn_proto::spawn(async move { client.put_chunk(outgoing).await }));
    let mut is_complete = true;
    while let Some(frames) = received.recv().await {
        let copies = frames.iter().map(|frame| copy(frame, target.chunk_index).into_bytes());
        let message = wire::PutChunkRequest { cells: copies.collect(), ..wire::PutChunkRequest::default() };
        // A closed channel means that the node has already responded.
        is_complete = locator.unless_gone(node, connection, messages.send(message)).await?.is_ok();
        if !is_complete {
            break;
        }
    }
    drop(messages);
    let stored = locator.unless_gone(node, connection, storing).await??;
    stored.map_err(|status| RelayError::Refused(status.into()))?;
    if is_complete { Ok(()) } else { Err(RelayError::EndedEarly) }
}

/// Returns a copy of `frame` with its chunk index set to `chunk`.
fn copy(frame: &Frame, chunk: u8) -> Frame {
    Frame::from_payload(&CellId { chunk, ..frame.id() }, &frame.payload())
}
