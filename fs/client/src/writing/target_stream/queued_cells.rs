//! The cells on their way to a node, and the memory that they hold.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use cairn_proto::wire;
use futures_util::Stream;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::Instant;

use crate::connection::MemoryBudget;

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
/// Length at which a stream with retained cells is ended. A node acknowledges cells only at the end of their stream.
const RETAINED_LIMIT_BYTES: usize = 4 << 20;

/// The cells of the current stream, until the node acknowledges them. Resending them lets a writer survive a
/// disconnection, in which every stream fails at once.
#[derive(Debug, Default)]
pub(super) struct UnacknowledgedCells {
    pub(super) cells: Vec<QueuedCell>,
    bytes: usize,
    pub(super) first_sent: Option<Instant>,
}

impl UnacknowledgedCells {
    /// Retains a cell that is being sent, with its share of the write budget.
    pub(super) fn add(&mut self, cell: &mut QueuedCell) {
        self.first_sent.get_or_insert_with(Instant::now);
        self.bytes += cell.frame.len();
        let queue_permit = cell.queue_permit.split(0).expect("an empty permit can always be split off");
        self.cells.push(QueuedCell { frame: cell.frame.clone(), queue_permit, budget: cell.budget.take() });
    }

    /// Returns true if the stream must end to release its memory.
    pub(super) fn are_due(&self, write_budget: &MemoryBudget) -> bool {
        self.bytes >= RETAINED_LIMIT_BYTES || (self.bytes > 0 && write_budget.is_half_used())
    }
}
