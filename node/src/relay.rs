//! Forwarding of cells to other nodes that store copies of the same chunk, so that the data enters a datacenter only
//! once.

mod node_locator;
mod relay_stream;

use std::sync::Arc;

use cairn_codec::Frame;
use cairn_proto::ids::{IncarnationId, NodeId};
use cairn_proto::wire;
use futures_util::future::join_all;
use tokio::sync::Semaphore;

use node_locator::NodeLocator;
use relay_stream::RelayStream;

use crate::connectors::Connectors;

/// Maximum number of concurrent relay streams; further streams wait. Each buffers three messages of at most 1 MiB.
const MAX_RELAY_STREAMS: usize = 32;

/// A copy of a chunk on another node, to which cells are forwarded.
#[derive(Debug, Clone)]
pub(crate) struct RelayTarget {
    pub(crate) node: NodeId,
    pub(crate) incarnation: IncarnationId,
    pub(crate) chunk_index: u8,
    /// The target to send in requests for this copy.
    pub(crate) chunk: wire::ChunkTarget,
}

/// The state shared by all relay streams of a node.
pub(crate) struct Relays {
    locator: NodeLocator,
    streams: Arc<Semaphore>,
}

impl Relays {
    /// Creates the relay state. Node addresses are looked up from `masters`.
    pub(crate) fn new(masters: Vec<String>, connectors: Connectors) -> Self {
        Self { locator: NodeLocator::new(masters, connectors), streams: Arc::new(Semaphore::new(MAX_RELAY_STREAMS)) }
    }

    /// Records the masters' announcement that full nodes delay writes.
    pub(crate) fn record_delay(&self) {
        *self.locator.last_delay.lock() = Some(tokio::time::Instant::now());
    }

    /// Starts a relay stream to each target.
    pub(crate) fn start(self: &Arc<Self>, targets: Vec<RelayTarget>) -> RelayGroup {
        RelayGroup(targets.into_iter().map(|target| RelayStream::start(self, target)).collect())
    }
}

/// The relay streams fed by one incoming stream of cells. A failed stream is dropped; the writer detects the missing
/// cells when it seals that copy.
pub(crate) struct RelayGroup(Vec<RelayStream>);

impl RelayGroup {
    /// Returns a shared copy of `frames` to forward. Without targets the result is empty, which avoids the copy.
    pub(crate) fn share(&self, frames: &[Frame]) -> Arc<[Frame]> {
        if self.0.is_empty() { Arc::default() } else { frames.into() }
    }

    /// Forwards cells to all targets. Waits without a timeout for a slow node, unless the failure detector reports it
    /// as down.
    pub(crate) async fn forward(&mut self, frames: Arc<[Frame]>) {
        join_all(self.0.iter_mut().map(|stream| stream.forward(Arc::clone(&frames)))).await;
    }

    /// Waits until every target has stored all forwarded cells or has failed.
    pub(crate) async fn finish(self) {
        join_all(self.0.into_iter().map(RelayStream::finish)).await;
    }
}
