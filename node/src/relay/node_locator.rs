use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::{IncarnationId, NodeId};
use cairn_proto::records;
use cairn_proto::transport::{
    Connector, DirectChannel, FailureDetector, InvalidAddress, Liveness, MasterRing, PeerFailure,
};
use cairn_proto::wire::chunks_client::ChunksClient;
use cairn_proto::{BULK_MESSAGE_LIMIT_BYTES, Refusal, WireRefusal, wire};
use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::connectors::Connectors;
use crate::masters::MasterChannels;

/// Maximum number of nodes with cached connections.
const MAX_CACHED_NODES: NonZeroUsize = NonZeroUsize::new(256).expect("the constant is not zero");
/// Timeout for looking up a node's address. If the masters are unreachable, the write cannot be committed anyway.
const LOCATE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time without progress after which a node that still responds to probes is considered hung. It must expire before the
/// writer considers this node hung, and after a full node has stopped waiting for space.
const HANG_TIMEOUT: Duration = Duration::from_secs(17);
/// Delay between two lookup attempts.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// A cache of connections to other nodes. Addresses come only from the masters, never from a client.
pub(super) struct NodeLocator {
    masters: Vec<String>,
    connectors: Connectors,
    known: Mutex<LruCache<NodeId, CachedNode>>,
    /// The last time at which the masters announced that full nodes delay writes.
    pub(super) last_delay: Mutex<Option<Instant>>,
}

struct CachedNode {
    incarnation: IncarnationId,
    connection: NodeConnection,
    probed: DirectChannel,
}

/// A connection to another node, with its failure detector.
#[derive(Clone)]
pub(super) struct NodeConnection {
    pub(super) client: ChunksClient,
    vigil: Arc<FailureDetector>,
}

/// The reason a node's address could not be resolved.
#[derive(Debug, thiserror::Error)]
pub(super) enum LocateError {
    #[error("the masters did not return the node's address within {} s", LOCATE_TIMEOUT.as_secs())]
    Timeout,
    #[error("the masters do not know the node: {0}")]
    Unknown(Refusal),
    #[error("invalid response from the masters: {0}")]
    InvalidResponse(Refusal),
    #[error("the node's incarnation has changed")]
    IncarnationChanged,
    #[error(transparent)]
    Address(#[from] InvalidAddress),
}

impl NodeLocator {
    pub(super) fn new(masters: Vec<String>, connectors: Connectors) -> Self {
        Self { masters, connectors, known: Mutex::new(LruCache::new(MAX_CACHED_NODES)), last_delay: Mutex::default() }
    }

    /// Returns a connection to the given incarnation of a node, and looks up its address if necessary.
    pub(super) async fn find(&self, node: NodeId, incarnation: IncarnationId) -> Result<NodeConnection, LocateError> {
        if let Some(known) = self.known.lock().get(&node).filter(|known| known.incarnation == incarnation) {
            return Ok(known.connection.clone());
        }
        let found = timeout(LOCATE_TIMEOUT, self.locate(node)).await.map_err(|_| LocateError::Timeout)??;
        if found.incarnation != incarnation {
            return Err(LocateError::IncarnationChanged);
        }
        let bulk = monitored_channel(&self.connectors.nodes, &found.address)?;
        let client = ChunksClient::new(bulk.clone()).message_limit(BULK_MESSAGE_LIMIT_BYTES);
        let probed = monitored_channel(&self.connectors.nodes, &found.address)?;
        let connection = NodeConnection {
            client,
            vigil: Arc::new(FailureDetector::over(probed.clone(), HANG_TIMEOUT).with_bulk([bulk])),
        };
        self.known.lock().put(node, CachedNode { incarnation, connection: connection.clone(), probed });
        Ok(connection)
    }

    /// Awaits `work` without a timeout. Fails if the failure detector reports the node as down.
    pub(super) async fn unless_gone<T>(
        &self,
        node: NodeId,
        connection: &NodeConnection,
        work: impl Future<Output = T>,
    ) -> Result<T, PeerFailure> {
        connection.vigil.unless_write_failed(|| self.others(node), || *self.last_delay.lock(), work).await
    }

    /// Returns the peers that the failure detector compares `node` with. The masters are included because `node` may be
    /// the only known node.
    fn others(&self, node: NodeId) -> Vec<DirectChannel> {
        let masters = self.masters.iter().filter_map(|master| monitored_channel(&self.connectors.masters, master).ok());
        let known = self.known.lock();
        masters.chain(known.iter().filter(|(id, _)| **id != node).map(|(_, known)| known.probed.clone())).collect()
    }

    /// Removes a node from the cache, so that its address is looked up again.
    pub(super) fn forget(&self, node: NodeId) {
        self.known.lock().pop(&node);
    }

    /// Looks up a node's record, trying each master in turn.
    async fn locate(&self, node: NodeId) -> Result<records::Node, LocateError> {
        let mut ring = MasterRing::new(self.masters.clone());
        let mut channels = MasterChannels::new(&self.connectors.masters);
        loop {
            match request_location(&mut channels, &ring, node).await {
                Ok(answer) => {
                    return records::Node::try_from(answer.node.unwrap_or_default())
                        .map_err(LocateError::InvalidResponse);
                }
                Err(WireRefusal::Refused(Refusal::NotElected { elected })) => {
                    if ring.follow(&elected) {
                        continue;
                    }
                }
                Err(WireRefusal::Refused(refusal @ Refusal::InvalidRequest { .. })) => {
                    return Err(LocateError::Unknown(refusal));
                }
                Err(_) => ring.advance(),
            }
            sleep(RETRY_DELAY).await;
        }
    }
}

fn monitored_channel(connector: &Arc<dyn Connector>, address: &str) -> Result<DirectChannel, InvalidAddress> {
    DirectChannel::new(Arc::clone(connector), address, Liveness::MONITORED)
}

async fn request_location(
    channels: &mut MasterChannels,
    ring: &MasterRing,
    node: NodeId,
) -> Result<wire::LocateResponse, WireRefusal> {
    let mut registry = channels.connect(ring).await?;
    Ok(registry.locate(wire::LocateRequest { node: node.to_wire() }).await.map_err(WireRefusal::from)?.into_inner())
}
