//! Decides whether an unsealed segment can do without the chunk of an unreachable node.

use cairn_proto::ids::NodeId;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;

use crate::node_connections::{MasterContact, WriteTarget};

/// The nodes that hold the chunks of one unsealed segment. The senders of all its chunks share this value, so that
/// together they never drop more chunks than can be rebuilt.
#[derive(Debug)]
pub(crate) struct ChunkHolders {
    data_chunks: usize,
    state: Mutex<Sources>,
}

/// The sources from which a chunk can be rebuilt.
#[derive(Debug)]
struct Sources {
    /// Omits relayed chunks, which fail with the node that relays them.
    holders: Vec<WriteTarget>,
    /// Whether the client has all rows in memory.
    has_copy: bool,
}

impl Sources {
    fn includes(&self, node: NodeId) -> bool {
        self.holders.iter().any(|holder| holder.node == node)
    }

    fn remove(&mut self, node: NodeId) {
        self.holders.retain(|holder| holder.node != node);
    }
}

impl ChunkHolders {
    pub(crate) fn new(data_chunks: usize, holders: Vec<WriteTarget>, has_copy: bool) -> Self {
        Self { data_chunks, state: Mutex::new(Sources { holders, has_copy }) }
    }

    /// Makes `target` the holder of its chunk.
    pub(crate) fn insert(&self, target: &WriteTarget) {
        let mut state = self.state.lock();
        state.holders.retain(|holder| holder.chunk.chunk_index != target.chunk.chunk_index);
        state.holders.push(target.clone());
    }

    /// Records that `node` has lost its chunk.
    pub(crate) fn remove(&self, node: NodeId) {
        self.state.lock().remove(node);
    }

    /// Records that the client has dropped its copy of the rows.
    pub(crate) fn forget_copy(&self) {
        self.state.lock().has_copy = false;
    }

    /// Removes `node` if its chunk can be rebuilt, and otherwise returns false.
    pub(crate) fn try_remove(&self, node: NodeId) -> bool {
        let mut state = self.state.lock();
        let is_spare = state.has_copy || state.holders.len() > self.data_chunks || !state.includes(node);
        if is_spare {
            state.remove(node);
        }
        is_spare
    }

    /// Waits until the servers respond that a rebuild of the chunk on `node` needs.
    pub(super) async fn until_replaceable(&self, node: NodeId, masters: &MasterContact) {
        let (pings, needs_no_node) = {
            let state = self.state.lock();
            let others = state.holders.iter().filter(|holder| holder.node != node);
            let pings: FuturesUnordered<_> = others.map(|other| other.connections.until_responsive()).collect();
            (pings, state.has_copy || !state.includes(node))
        };
        let mut last_needed = pings.skip(self.data_chunks - 1);
        tokio::select! {
            Some(()) = last_needed.next() => {}
            () = masters.next_response(), if needs_no_node => {}
            else => std::future::pending().await,
        }
    }
}
