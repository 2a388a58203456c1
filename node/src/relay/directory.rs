use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::{IncarnationId, NodeId};
use cairn_proto::records;
use cairn_proto::transport::{Connector, DirectChannel, Gone, InvalidAddress, Liveness, Vigil};
use cairn_proto::wire::chunks_client::ChunksClient;
use cairn_proto::{BULK_MESSAGE_LIMIT_BYTES, Refusal, WireRefusal, wire};
use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::connectors::Connectors;
use crate::registration::{MasterChannels, Ring};

/// Maximum number of nodes with cached connections.
const KEPT_NODES: NonZeroUsize = NonZeroUsize::new(256).expect("the constant is not zero");
/// Timeout for looking up a node's address. If the masters are unreachable, the write cannot be committed anyway.
const LOCATE_LIMIT: Duration = Duration::from_secs(10);
/// Time without progress after which a node that still responds to probes is considered hung. It must expire before the
/// writer considers this node hung.
const HANGS_AFTER: Duration = Duration::from_secs(10);
/// Delay between two lookup attempts.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// A cache of connections to other nodes. Addresses come only from the masters, never from a client.
pub(super) struct Directory {
    masters: Vec<String>,
    connectors: Connectors,
    known: Mutex<LruCache<NodeId, Known>>,
}

struct Known {
    incarnation: IncarnationId,
    way: Way,
    probed: DirectChannel,
}

/// A connection to another node, with its failure detector.
#[derive(Clone)]
pub(super) struct Way {
    pub(super) client: ChunksClient,
    vigil: Arc<Vigil>,
}

/// The reason a node's address could not be resolved.
#[derive(Debug, thiserror::Error)]
pub(super) enum LocateError {
    #[error("the masters did not return the node's address within {} s", LOCATE_LIMIT.as_secs())]
    NoAnswer,
    #[error("the masters do not know the node: {0}")]
    Unknown(Refusal),
    #[error("invalid response from the masters: {0}")]
    InvalidAnswer(Refusal),
    #[error("the node's incarnation has changed")]
    OtherIncarnation,
    #[error(transparent)]
    Address(#[from] InvalidAddress),
}

impl Directory {
    pub(super) fn new(masters: Vec<String>, connectors: Connectors) -> Self {
        Self { masters, connectors, known: Mutex::new(LruCache::new(KEPT_NODES)) }
    }

    /// Returns a connection to the given incarnation of a node, and looks up its address if necessary.
    pub(super) async fn find(&self, node: NodeId, incarnation: IncarnationId) -> Result<Way, LocateError> {
        if let Some(known) = self.known.lock().get(&node).filter(|known| known.incarnation == incarnation) {
            return Ok(known.way.clone());
        }
        let found = timeout(LOCATE_LIMIT, self.locate(node)).await.map_err(|_| LocateError::NoAnswer)??;
        if found.incarnation != incarnation {
            return Err(LocateError::OtherIncarnation);
        }
        let bulk = watched(&self.connectors.nodes, &found.address)?;
        let client = ChunksClient::new(bulk.clone()).message_limit(BULK_MESSAGE_LIMIT_BYTES);
        let probed = watched(&self.connectors.nodes, &found.address)?;
        let way = Way { client, vigil: Arc::new(Vigil::over(probed.clone(), HANGS_AFTER).with_bulk([bulk])) };
        self.known.lock().put(node, Known { incarnation, way: way.clone(), probed });
        Ok(way)
    }

    /// Awaits `work` without a timeout. Fails if the failure detector reports the node as down.
    pub(super) async fn unless_gone<T>(
        &self,
        node: NodeId,
        way: &Way,
        work: impl Future<Output = T>,
    ) -> Result<T, Gone> {
        way.vigil.unless_gone(|| self.others(node), work).await
    }

    /// Returns the peers that the failure detector compares `node` with. The masters are included because `node` may be
    /// the only known node.
    fn others(&self, node: NodeId) -> Vec<DirectChannel> {
        let masters = self.masters.iter().filter_map(|master| watched(&self.connectors.masters, master).ok());
        let known = self.known.lock();
        masters.chain(known.iter().filter(|(id, _)| **id != node).map(|(_, known)| known.probed.clone())).collect()
    }

    /// Removes a node from the cache, so that its address is looked up again.
    pub(super) fn forget(&self, node: NodeId) {
        self.known.lock().pop(&node);
    }

    /// Looks up a node's record, trying each master in turn.
    async fn locate(&self, node: NodeId) -> Result<records::Node, LocateError> {
        let mut ring = Ring::new(self.masters.clone());
        let mut channels = MasterChannels::new(&self.connectors.masters);
        loop {
            match ask(&mut channels, &ring, node).await {
                Ok(answer) => {
                    return records::Node::try_from(answer.node.unwrap_or_default())
                        .map_err(LocateError::InvalidAnswer);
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
            sleep(RETRY_AFTER).await;
        }
    }
}

fn watched(connector: &Arc<dyn Connector>, address: &str) -> Result<DirectChannel, InvalidAddress> {
    DirectChannel::new(Arc::clone(connector), address, Liveness::WATCHED)
}

async fn ask(channels: &mut MasterChannels, ring: &Ring, node: NodeId) -> Result<wire::LocateResponse, WireRefusal> {
    let mut registry = channels.connect(ring).await?;
    Ok(registry.locate(wire::LocateRequest { node: node.to_wire() }).await.map_err(WireRefusal::from)?.into_inner())
}
