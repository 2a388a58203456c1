//! Forwarding of cells to the other nodes of a segment, so that the data crosses a slow link only once. A node forwards
//! copies of its own chunk, or the chunks of whole rows.

mod node_locator;
mod relay_stream;
mod row_coder;

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_codec::Frame;
use cairn_proto::ids::{IncarnationId, NodeId};
use cairn_proto::wire;
use futures_util::future::join_all;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use node_locator::NodeLocator;
use relay_stream::RelayStream;
pub(crate) use row_coder::RowCoder;

use crate::connectors::Connectors;

/// Limit of concurrent relays; further writers wait. A slot covers one copy, which buffers three messages of 1 MiB.
const RELAY_SLOTS: usize = 32;
/// The slots for a stream of whole rows. Its targets each get only a part of every message.
const ROW_SLOTS: usize = 2;
/// Time for which a stream of whole rows waits for its slots. It outlasts the batches of other writers.
const ROW_SLOT_TIMEOUT: Duration = Duration::from_secs(4);
/// Time without a message after which a stream of whole rows fails, so that a paused writer frees its slots.
pub(crate) const ROW_SILENCE_TIMEOUT: Duration = Duration::from_mins(1);

/// A chunk on another node, to which cells are forwarded.
#[derive(Debug, Clone)]
pub(crate) struct RelayTarget {
    pub(crate) node: NodeId,
    pub(crate) incarnation: IncarnationId,
    pub(crate) chunk_index: u8,
    /// The target to send in requests for this chunk.
    pub(crate) chunk: wire::ChunkTarget,
}

/// The state shared by all relay streams of a node.
pub(crate) struct Relays {
    locator: NodeLocator,
    slots: Arc<Semaphore>,
    relayed_bytes: AtomicU64,
}

impl Relays {
    /// Creates the relay state. Node addresses are looked up from `masters`.
    pub(crate) fn new(masters: Vec<String>, connectors: Connectors) -> Self {
        let (locator, slots) = (NodeLocator::new(masters, connectors), Arc::new(Semaphore::new(RELAY_SLOTS)));
        Self { locator, slots, relayed_bytes: AtomicU64::new(0) }
    }

    /// Records the masters' announcement that full nodes delay writes.
    pub(crate) fn record_delay(&self) {
        *self.locator.last_delay.lock() = Some(tokio::time::Instant::now());
    }

    /// Starts a relay stream to each target, once there is memory for all of them. A writer that held only a part of
    /// its slots could wait forever for another that holds the rest.
    ///
    /// Whole rows that get no slots in time are not forwarded. Their writer then sends the other chunks directly.
    pub(crate) async fn start(self: &Arc<Self>, targets: Vec<RelayTarget>, carries_rows: bool) -> RelayGroup {
        if targets.is_empty() {
            return RelayGroup { streams: Vec::new(), _slots: None };
        }
        let count = if carries_rows { ROW_SLOTS } else { targets.len().min(RELAY_SLOTS) };
        let slots = Arc::clone(&self.slots).acquire_many_owned(u32::try_from(count).expect("the limit is small"));
        let slots = if carries_rows { timeout(ROW_SLOT_TIMEOUT, slots).await.ok() } else { Some(slots.await) };
        let slots = slots.map(|slots| slots.expect("the semaphore is never closed"));
        let targets = targets.into_iter().filter(|_| slots.is_some());
        RelayGroup { streams: targets.map(|target| RelayStream::start(self, target)).collect(), _slots: slots }
    }

    /// Returns the number of slots that are in use.
    pub(crate) fn used_slots(&self) -> usize {
        RELAY_SLOTS - self.slots.available_permits()
    }

    /// Returns the size of the cells that other nodes have confirmed since the process started.
    pub(crate) fn relayed_bytes(&self) -> u64 {
        self.relayed_bytes.load(Ordering::Relaxed)
    }
}

/// The relay streams fed by one incoming stream of cells. A failed stream is dropped, and [`Self::finish`] omits its
/// chunk.
pub(crate) struct RelayGroup {
    streams: Vec<RelayStream>,
    _slots: Option<OwnedSemaphorePermit>,
}

impl RelayGroup {
    /// Returns `frames` once for each target. Without targets, nothing is copied.
    pub(crate) fn share(&self, frames: &[Frame]) -> Vec<Arc<[Frame]>> {
        if self.streams.is_empty() { Vec::new() } else { vec![frames.into(); self.streams.len()] }
    }

    /// Returns the cells of each target's own chunk. `chunks` must include them all.
    pub(crate) fn distribute(&self, mut chunks: Vec<Vec<Frame>>) -> Vec<Arc<[Frame]>> {
        self.streams.iter().map(|stream| mem::take(&mut chunks[usize::from(stream.chunk_index())]).into()).collect()
    }

    /// Forwards the cells of each target. Waits without a timeout for a slow node, unless the failure detector reports
    /// it as down.
    pub(crate) async fn forward(&mut self, frames: Vec<Arc<[Frame]>>) {
        join_all(self.streams.iter_mut().zip(frames).map(|(stream, frames)| stream.forward(frames))).await;
    }

    /// Waits until every target has stored all forwarded cells or has failed. Returns the chunks of the former.
    pub(crate) async fn finish(mut self) -> Vec<u32> {
        let ends =
            self.streams.iter_mut().map(|stream| async move { stream.end().await.then(|| stream.chunk_index()) });
        join_all(ends).await.into_iter().flatten().map(u32::from).collect()
    }
}
