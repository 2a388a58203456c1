use std::collections::BTreeSet;

use cairn_proto::ids::NodeId;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Nodes that have just joined and must be polled immediately. Bounded by the number of registered nodes.
#[derive(Debug, Default)]
pub(super) struct JoinedNodes {
    ids: Mutex<BTreeSet<NodeId>>,
    arrival: Notify,
}

impl JoinedNodes {
    /// Adds a node that has joined, and wakes the heartbeat loop.
    pub(super) fn add(&self, id: NodeId) {
        self.ids.lock().insert(id);
        self.arrival.notify_one();
    }

    /// Waits for a join, and returns the nodes that have joined since the last call.
    pub(super) async fn next(&self) -> BTreeSet<NodeId> {
        self.arrival.notified().await;
        std::mem::take(&mut *self.ids.lock())
    }
}
