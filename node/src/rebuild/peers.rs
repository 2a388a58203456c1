use std::num::NonZeroUsize;
use std::sync::Arc;

use cairn_proto::transport::{Connector, DirectChannel, InvalidAddress, Liveness};
use lru::LruCache;
use parking_lot::Mutex;

/// Nodes whose connections are kept.
const KEPT_PEERS: NonZeroUsize = NonZeroUsize::new(256).expect("not 0");

/// Connections to the nodes that chunks are made from, by address: a small chunk takes less time than to connect.
pub(crate) struct Peers {
    connector: Arc<dyn Connector>,
    known: Mutex<LruCache<String, DirectChannel>>,
}

impl Peers {
    /// Nothing is connected before it is first read from.
    pub(crate) fn new(connector: Arc<dyn Connector>) -> Self {
        Self { connector, known: Mutex::new(LruCache::new(KEPT_PEERS)) }
    }

    /// The way to the node at an address that the elected master named.
    pub(crate) fn at(&self, address: &str) -> Result<DirectChannel, InvalidAddress> {
        if let Some(known) = self.known.lock().get(address) {
            return Ok(known.clone());
        }
        let channel = DirectChannel::new(Arc::clone(&self.connector), address, Liveness::USUAL)?;
        self.known.lock().put(address.to_owned(), channel.clone());
        Ok(channel)
    }
}
