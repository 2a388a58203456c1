use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::wire;
use cairn_proto::wire::Traffic;

use crate::node::Node;
use crate::store::StoreError;

/// A handle for reading a node's metrics from within its process.
#[derive(Clone)]
pub struct NodeMetricsHandle {
    node: Arc<Node>,
}

/// A snapshot of a node's metrics.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeMetrics {
    /// The statistics that the node reports to the masters.
    pub stats: wire::GetStatsResponse,
    /// Time since the last heartbeat from the elected master, or since the process started.
    pub since_heartbeat: Duration,
    /// Number of additional read streams that can start without waiting.
    pub free_read_streams: usize,
    /// Number of additional rebuilds that can start without waiting.
    pub free_rebuilds: usize,
}

impl NodeMetricsHandle {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self { node }
    }

    /// Returns the node's current metrics.
    pub fn take(&self) -> Result<NodeMetrics, StoreError> {
        Ok(NodeMetrics {
            stats: self.node.stats(None)?,
            since_heartbeat: self.node.last_heartbeat().borrow().elapsed(),
            free_read_streams: self.node.reads.available_permits(),
            free_rebuilds: self.node.rebuilds.available_permits(),
        })
    }

    /// Returns true if the node has joined a cluster.
    pub fn has_cluster(&self) -> bool {
        self.node.cluster().is_some()
    }
}

/// Counters of the cell bytes that clients have read and written since the process started.
#[derive(Debug, Default)]
pub(crate) struct TrafficCounters {
    read_bytes: AtomicU64,
    written_bytes: AtomicU64,
}

impl TrafficCounters {
    pub(crate) fn read(&self, bytes: u64) {
        self.read_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn wrote(&self, bytes: u64) {
        self.written_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn sum(&self) -> Traffic {
        let [read_bytes, written_bytes] =
            [&self.read_bytes, &self.written_bytes].map(|count| count.load(Ordering::Relaxed));
        Traffic { read_bytes, written_bytes }
    }
}
