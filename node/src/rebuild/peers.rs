use std::num::NonZeroUsize;
use std::sync::Arc;

use cairn_proto::transport::{Connector, DirectChannel, InvalidAddress, Liveness};
use lru::LruCache;
use parking_lot::Mutex;

/// Maximum number of cached connections.
const MAX_CACHED_PEERS: NonZeroUsize = NonZeroUsize::new(256).expect("the constant is not zero");

/// A cache of connections to rebuild sources, keyed by address. Connecting takes longer than reading a small chunk.
pub(crate) struct Peers {
    connector: Arc<dyn Connector>,
    known: Mutex<LruCache<String, DirectChannel>>,
}

impl Peers {
    /// Creates an empty cache. Connections are established on first use.
    pub(crate) fn new(connector: Arc<dyn Connector>) -> Self {
        Self { connector, known: Mutex::new(LruCache::new(MAX_CACHED_PEERS)) }
    }

    /// Returns the channel to `address`, which must come from the elected master.
    pub(crate) fn at(&self, address: &str) -> Result<DirectChannel, InvalidAddress> {
        if let Some(known) = self.known.lock().get(address) {
            return Ok(known.clone());
        }
        let channel = DirectChannel::new(Arc::clone(&self.connector), address, Liveness::STANDARD)?;
        self.known.lock().put(address.to_owned(), channel.clone());
        Ok(channel)
    }
}
