use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use cairn_proto::wire;
use futures_util::Stream;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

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
