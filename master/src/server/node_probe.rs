//! Counts the storage nodes that this master can reach, whether or not it is elected.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::{ClusterId, NodeId};
use cairn_proto::records::Node;
use cairn_proto::transport::Connector;
use cairn_proto::wire;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::cluster::nodes::{GrpcNodeClient, NodeClient};
use crate::state::State;
use crate::state::failure::Failure;
use crate::store::{ReplicatedStore, Store};

/// Maximum number of nodes in one probe.
pub(super) const PROBED_NODES_LIMIT: usize = 128;
/// Time for a busy node to accept a connection and respond, on a fast network.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// A prober of storage nodes. It contacts only addresses from the node records.
#[derive(Clone)]
pub(crate) struct NodeProbe {
    pub(super) store: Arc<ReplicatedStore>,
    pub(super) connector: Arc<dyn Connector>,
}

impl NodeProbe {
    /// Returns how many of the nodes respond. Uses new connections, so that no earlier fault affects the result.
    pub(super) async fn count_reachable(&self, ids: &[NodeId]) -> Result<usize, Failure> {
        self.count_reachable_until(ids, &CancellationToken::new()).await
    }

    /// Like [`Self::count_reachable`], but counts only the responses that arrive before `stop` is cancelled.
    pub(super) async fn count_reachable_until(
        &self,
        ids: &[NodeId],
        stop: &CancellationToken,
    ) -> Result<usize, Failure> {
        let Some(cluster) = self.store.cluster() else { return Ok(0) };
        let (nodes, client) = (self.records(ids)?, GrpcNodeClient::new(Arc::clone(&self.connector)));
        let probes: FuturesUnordered<_> =
            nodes.iter().map(|node| client.list(&node.address, request(cluster, node))).collect();
        let mut responses =
            pin!(probes.take_until(stop.run_until_cancelled(sleep(self.store.extend_timeout(PROBE_TIMEOUT)))));
        let mut reached = 0;
        while let Some(response) = responses.next().await {
            reached += usize::from(response.is_ok());
        }
        Ok(reached)
    }

    fn records(&self, ids: &[NodeId]) -> Result<Vec<Node>, Failure> {
        let view = self.store.view()?;
        let mut nodes = Vec::new();
        for id in ids {
            nodes.extend(State(view.as_ref()).node(*id)?.map(|found| found.record));
        }
        Ok(nodes)
    }
}

/// Builds a listing of one chunk. Unlike a heartbeat, it changes nothing on the node, and any other node refuses it.
fn request(cluster: ClusterId, node: &Node) -> wire::ListBlobsRequest {
    let (cluster, incarnation) = (cluster.to_wire(), node.incarnation.to_wire());
    let order = wire::Order { cluster, incarnation, ..wire::Order::default() };
    wire::ListBlobsRequest { order: Some(order), limit: 1, ..wire::ListBlobsRequest::default() }
}
