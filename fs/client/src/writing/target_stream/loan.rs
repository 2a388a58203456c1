//! The hand-over of a chunk from its sender to a batch of relayed rows, and back.

use cairn_proto::wire;
use tokio::sync::oneshot;

use super::queued_cells::QueuedCell;

/// The right to send the next cells of a chunk. Its sender has nothing in flight, and waits for `end`.
#[derive(Debug)]
pub(crate) struct Loan {
    /// The chunk, with the sender's current attempt.
    pub(crate) chunk: wire::ChunkTarget,
    pub(crate) end: oneshot::Sender<Unconfirmed>,
}

/// The cells of a loan that the sender must send itself, in order. Empty if the node has stored them all.
#[derive(Debug, Default)]
pub(crate) struct Unconfirmed {
    pub(crate) cells: Vec<QueuedCell>,
    /// Whether a relay may still deliver some of them, which a higher attempt must then prevent.
    pub(crate) may_arrive: bool,
}
