//! The cells on their way to a node, and the memory that they hold.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::transport::PeerFailure;
use cairn_proto::wire;
use futures_util::Stream;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, timeout};

use crate::node_connections::{NodePool, TargetFailure};

/// A cell waiting to be sent, with its permits for the target's queue and the client's write budget.
#[derive(Debug)]
pub(crate) struct QueuedCell {
    pub(crate) frame: Bytes,
    pub(crate) queue_permit: OwnedSemaphorePermit,
    pub(crate) budget: Option<OwnedSemaphorePermit>,
}

/// One message of a cell stream, with the memory permits of its cells.
#[derive(Debug)]
pub(crate) struct OutgoingMessage {
    pub(crate) request: wire::PutChunkRequest,
    pub(crate) memory: Vec<(OwnedSemaphorePermit, Option<OwnedSemaphorePermit>)>,
}

/// Request stream for HTTP/2. The transport polls for the next message when the previous one is nearly written, so the
/// previous message's memory is released at that point.
#[derive(Debug)]
pub(crate) struct OutgoingStream {
    messages: mpsc::Receiver<OutgoingMessage>,
    memory: Vec<(OwnedSemaphorePermit, Option<OwnedSemaphorePermit>)>,
}

impl OutgoingStream {
    pub(crate) fn new(messages: mpsc::Receiver<OutgoingMessage>) -> Self {
        Self { messages, memory: Vec::new() }
    }
}

impl Stream for OutgoingStream {
    type Item = wire::PutChunkRequest;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.memory.clear();
        self.messages.poll_recv(context).map(|message| {
            message.map(|message| {
                self.memory = message.memory;
                message.request
            })
        })
    }
}

/// Number of attempt numbers that one sender may use. A failed node is reused with the next range.
pub(crate) const ATTEMPTS_PER_SENDER: u32 = 1 << 10;
/// Maximum bytes of a stream that are retained for resending. A node acknowledges cells only at the end of their
/// stream.
const RETAINED_LIMIT_BYTES: usize = 512 << 10;
/// If no master and no node responds for this long, the client was disconnected.
const DISCONNECTED_AFTER: Duration = Duration::from_secs(2);

/// The cells of the current stream, until the node acknowledges them. Resending them lets a slow writer survive a
/// disconnection, in which every stream fails at once.
#[derive(Debug)]
pub(super) struct UnacknowledgedCells {
    /// The retained cells; `None` if any was not retained, so that the stream cannot be resent.
    cells: Option<Vec<QueuedCell>>,
    bytes: usize,
    first_sent: Option<Instant>,
    /// Whether the stream was already resent without evidence of a disconnection.
    was_retried: bool,
}

impl UnacknowledgedCells {
    pub(super) fn new() -> Self {
        Self { cells: Some(Vec::new()), bytes: 0, first_sent: None, was_retried: false }
    }

    /// Retains a cell that is being sent, if the limits allow it. The copy does not count against the writer's budget.
    pub(super) fn add(&mut self, cell: &mut QueuedCell, nodes: &NodePool) {
        let Some(cells) = &mut self.cells else { return };
        self.first_sent.get_or_insert_with(Instant::now);
        self.bytes += cell.frame.len();
        let is_wanted = self.bytes <= RETAINED_LIMIT_BYTES && nodes.master_contact.open_file_timeout().is_some();
        match is_wanted
            .then(|| nodes.try_reserve_for_resending(cell.frame.len()))
            .flatten()
            .zip(cell.queue_permit.split(0))
        {
            Some((budget, queue_permit)) => {
                cells.push(QueuedCell { frame: cell.frame.clone(), queue_permit, budget: Some(budget) });
            }
            None => self.cells = None,
        }
    }

    /// Prevents any further resending.
    pub(super) fn discard(&mut self) {
        self.cells = None;
    }

    /// Waits while the client is disconnected, then returns the cells to send again. Returns `None`, also in later
    /// calls, if the node must count as lost.
    pub(super) async fn take_after(&mut self, cause: &TargetFailure, nodes: &NodePool) -> Option<Vec<QueuedCell>> {
        let cells = self.cells.take()?;
        let failed_at = Instant::now();
        let deserves_retry = match cause {
            // The network may have just recovered.
            TargetFailure::Transport(_) => true,
            // Retrying a disk that hangs would double the writer's wait.
            TargetFailure::Gone(PeerFailure::Hangs(_)) => {
                nodes.master_contact.was_interrupted(self.first_sent.unwrap_or(failed_at), failed_at)
            }
            _ => return None,
        };
        timeout(nodes.master_contact.open_file_timeout()?, nodes.wait_connected()).await.ok()?;
        let was_disconnected = failed_at.elapsed() >= DISCONNECTED_AFTER;
        if !was_disconnected && (self.was_retried || !deserves_retry) {
            return None;
        }
        *self = Self { was_retried: !was_disconnected, ..Self::new() };
        Some(cells)
    }
}
