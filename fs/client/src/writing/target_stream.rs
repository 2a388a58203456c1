//! Streams the cells of one chunk to its node.

mod chunk_holders;
mod queued_cells;
mod resending;
mod target_sender;

pub(crate) use chunk_holders::ChunkHolders;
pub(crate) use queued_cells::{ATTEMPTS_PER_SENDER, QueuedCell};
pub(crate) use target_sender::SealTokens;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use cairn_proto::records::Chunk;
use cairn_proto::wire;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use self::target_sender::{SenderCommand, TargetSender};
use crate::connection::Connection;
use crate::node_connections::{TargetFailure, WriteTarget};

/// Capacity of one target's send queue. The writer waits while the queue is full.
const QUEUE_BYTES: usize = 2 << 20;

/// Bounded send queue for the cells of one chunk, and the task that drains it.
#[derive(Debug)]
pub(crate) struct TargetStream {
    commands: mpsc::UnboundedSender<SenderCommand>,
    capacity: Arc<Semaphore>,
    failure: Arc<OnceLock<TargetFailure>>,
    /// Cancelled when the task ends, after `failure` has been set.
    ended: CancellationToken,
    _task: AbortOnDropHandle<()>,
}

impl TargetStream {
    /// Starts the task. The node relays the cells to `relays`.
    pub(crate) fn start(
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
        let task = cairn_proto::spawn(async move {
            let _ended = task_ended;
            if let Err(cause) = TargetSender::new(target, relays, connection, holders, received).run().await {
                task_failure.get_or_init(|| cause);
            }
            task_capacity.close();
        });
        Self { commands, capacity, failure, ended, _task: AbortOnDropHandle::new(task) }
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
        // A closed channel is reported through `failure`.
        let _ = self.commands.send(SenderCommand::Cell(cell));
    }

    /// Waits until the node has stored all queued cells. Returns false if the target has failed.
    pub(crate) async fn flush(&self) -> bool {
        self.command(SenderCommand::Flush).await.is_some()
    }

    /// Makes the chunk durable on its node, together with `commit`. Returns its read tokens, or `None` if the target
    /// has failed.
    pub(crate) async fn seal(&self, expected: Chunk, commit: Bytes) -> Option<SealTokens> {
        self.command(|done| SenderCommand::Seal { expected, commit, done }).await
    }

    async fn command<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> SenderCommand) -> Option<T> {
        let (done, response) = oneshot::channel();
        if self.commands.send(command(done)).is_ok()
            && let Ok(response) = response.await
        {
            return Some(response);
        }
        self.ended.cancelled().await;
        self.failure.get_or_init(|| TargetFailure::Transport("the sender task ended unexpectedly".to_owned()));
        None
    }
}
