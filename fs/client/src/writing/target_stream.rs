//! Streams the cells of one chunk to its node.

mod chunk_holders;
mod loan;
mod queued_cells;
mod resending;
mod target_sender;

pub(crate) use chunk_holders::ChunkHolders;
pub(crate) use loan::{Loan, Unconfirmed};
pub(crate) use queued_cells::{ATTEMPTS_PER_SENDER, OutgoingMessage, OutgoingStream, QueuedCell};
pub(crate) use target_sender::SealTokens;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use cairn_proto::records::Chunk;
use cairn_proto::wire;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};

use self::target_sender::{MESSAGE_BYTES, SenderCommand, TargetSender};
use crate::connection::Connection;
use crate::dormant_task::DormantTask;
use crate::node_connections::{TargetFailure, WriteTarget};
use crate::request_context::RequestContext;

/// Capacity of one target's send queue. The writer waits while the queue is full.
const QUEUE_BYTES: usize = 2 << 20;

/// Bounded send queue for the cells of one chunk, and the sender that drains it. The sender gets a task from
/// [`Self::start`], a flush or a loan. Without one, it runs only within the seal.
#[derive(Debug)]
pub(crate) struct TargetStream {
    commands: mpsc::UnboundedSender<SenderCommand>,
    capacity: Arc<Semaphore>,
    failure: Arc<OnceLock<TargetFailure>>,
    /// Cancelled when the task ends, after `failure` has been set.
    ended: CancellationToken,
    /// Closes the batch to which the chunk is lent. Every later command waits for that batch, and so closes it first.
    borrower: Mutex<Option<DropGuard>>,
    sender: DormantTask,
}

impl TargetStream {
    /// Creates a stream whose node relays the cells to `relays`.
    pub(crate) fn new(
        target: WriteTarget,
        relays: Vec<wire::RelayTarget>,
        connection: Arc<Connection>,
        holders: Arc<ChunkHolders>,
    ) -> Self {
        let (commands, received) = mpsc::unbounded_channel();
        let capacity = Arc::new(Semaphore::new(QUEUE_BYTES));
        let failure = Arc::new(OnceLock::new());
        let (task_capacity, task_failure) = (Arc::clone(&capacity), Arc::clone(&failure));
        let ended = CancellationToken::new();
        let task_ended = ended.clone().drop_guard();
        // The sender behaves alike in its own task and in that of a request.
        let sender = DormantTask::new(RequestContext::default().run(async move {
            let _ended = task_ended;
            if let Err(cause) = TargetSender::new(target, relays, connection, holders, received).run().await {
                task_failure.get_or_init(|| cause);
            }
            task_capacity.close();
        }));
        Self { commands, capacity, failure, ended, borrower: Mutex::default(), sender }
    }

    /// Lets the sender work in the background, so that queued cells reach the node without a seal.
    pub(crate) fn start(&self) {
        self.sender.start();
    }

    /// Returns the target's failure, if any.
    pub(crate) fn failure(&self) -> Option<&TargetFailure> {
        self.failure.get()
    }

    /// Waits for space in the queue. Returns `None` if the target has failed.
    pub(crate) async fn reserve(&self, frame_bytes: usize) -> Option<OwnedSemaphorePermit> {
        let permits = u32::try_from(frame_bytes.min(QUEUE_BYTES)).expect("the queue's limit is a small number");
        Arc::clone(&self.capacity).acquire_many_owned(permits).await.ok()
    }

    /// Queues a cell. If the target has failed, the cell is dropped and the chunk counts as missing.
    pub(crate) fn send(&self, cell: QueuedCell) {
        *self.borrower.lock() = None;
        // A closed channel is reported through `failure`.
        let _ = self.commands.send(SenderCommand::Cell(cell));
    }

    /// Waits until at most one message is left to send, so that the connection does not fall idle.
    pub(crate) async fn until_nearly_sent(&self) {
        self.start();
        drop(self.reserve(QUEUE_BYTES - MESSAGE_BYTES).await);
    }

    /// Lends the chunk to a batch of relayed rows, once the node has stored all queued cells. The next use of this
    /// stream cancels `closed`. The result is an error if the target has failed.
    pub(crate) fn lend(&self, closed: &CancellationToken) -> oneshot::Receiver<Loan> {
        self.start();
        let (lent, loan) = oneshot::channel();
        *self.borrower.lock() = Some(closed.clone().drop_guard());
        // A closed channel drops `lent`.
        let _ = self.commands.send(SenderCommand::Lend(lent));
        loan
    }

    /// Waits until the node has stored all queued cells. Returns false if the target has failed.
    pub(crate) async fn flush(&self) -> bool {
        self.start();
        self.command(SenderCommand::Flush).await.is_some()
    }

    /// Makes the chunk durable on its node, together with `commit`. Returns its read tokens, or `None` if the target
    /// has failed.
    pub(crate) async fn seal(&self, expected: Chunk, commit: Bytes) -> Option<SealTokens> {
        self.command(|done| SenderCommand::Seal { expected, commit, done }).await
    }

    async fn command<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> SenderCommand) -> Option<T> {
        *self.borrower.lock() = None;
        let (done, response) = oneshot::channel();
        if self.commands.send(command(done)).is_ok() {
            self.sender.run_until(|| !response.is_empty()).await;
            if let Ok(response) = response.await {
                return Some(response);
            }
        }
        self.ended.cancelled().await;
        self.failure.get_or_init(|| TargetFailure::Transport("the sender task ended unexpectedly".to_owned()));
        None
    }
}
