use std::sync::Arc;
use std::time::Duration;

use cairn_codec::Layout;
use cairn_proto::RateLimit;
use cairn_proto::records::INLINE_DATA_LIMIT_BYTES;
use cairn_proto::security::Protection;
use cairn_proto::transport::{Connector, TcpConnector};
use cairn_proto::wire::Label;

/// Configuration of a [`Client`](crate::Client). Start from [`ClientOptions::new`] and set the fields that you
/// need.
#[derive(Debug, Clone)]
pub struct ClientOptions {
    /// Master addresses as `host:port`. A name that resolves to several addresses adds all of them.
    pub masters: Vec<String>,
    /// Opens the connections to masters and nodes. The default uses TCP.
    pub connector: Arc<dyn Connector>,
    /// The client's access key, required by a secured cluster. With `None`, traffic is neither authenticated nor
    /// encrypted.
    pub protection: Option<Protection>,
    /// Description of the client that administrators see, such as "mount /mnt/blobs".
    pub purpose: String,
    /// Timeout of a request, including retries. The default is 30 s. A write to a full cluster may also wait up to two
    /// minutes for the space of deleted data.
    pub deadline: Duration,
    /// Timeout of a request while no master responds at all. It is capped by `deadline`.
    pub unanswered_limit: Duration,
    /// Like `unanswered_limit`, for listings and status requests. The default is 5 s.
    pub unanswered_overview_limit: Duration,
    /// Layout of new blobs; `None` selects the cluster's default.
    pub layout: Option<Layout>,
    /// Maximum size of inline data. A segment up to this size that is written in one piece is stored in the masters'
    /// metadata instead of on nodes. 0 disables inlining. The default and upper limit is [`INLINE_DATA_LIMIT_BYTES`].
    /// Nothing is inlined in a cluster with one master and further disks.
    pub kept_contents_bytes: usize,
    /// Locality labels of this client, widest failure domain first. Reads prefer nearby nodes.
    pub locality: Vec<Label>,
    /// Memory limit for encoded cells waiting to be sent, over all writers.
    pub write_memory_bytes: usize,
    /// Memory limit for cells being read, including read-ahead.
    pub read_memory_bytes: usize,
    /// Size of the cell cache; 0 disables it.
    pub cache_bytes: usize,
    /// Limit on the combined read and write rate of all files; `None` is unlimited.
    pub bandwidth: Option<Arc<RateLimit>>,
}

/// Default of [`ClientOptions::deadline`], and of [`ClientOptions::unanswered_limit`].
const DEADLINE: Duration = Duration::from_secs(30);
/// Default of [`ClientOptions::unanswered_overview_limit`]. Including the last attempt, `ls` on a mount of a stopped
/// cluster fails within ten seconds.
const UNANSWERED_OVERVIEW_LIMIT: Duration = Duration::from_secs(5);
/// Default of [`ClientOptions::write_memory_bytes`].
const WRITE_MEMORY_BYTES: usize = 96 << 20;
/// Default of [`ClientOptions::read_memory_bytes`].
const READ_MEMORY_BYTES: usize = 64 << 20;
/// Default of [`ClientOptions::cache_bytes`].
const CACHE_BYTES: usize = 64 << 20;

impl ClientOptions {
    /// Returns the default options for the cluster at `masters`. `purpose` describes the client to administrators.
    #[must_use]
    pub fn new(masters: Vec<String>, purpose: impl Into<String>) -> Self {
        Self {
            masters,
            connector: Arc::new(TcpConnector),
            protection: None,
            purpose: purpose.into(),
            deadline: DEADLINE,
            unanswered_limit: DEADLINE,
            unanswered_overview_limit: UNANSWERED_OVERVIEW_LIMIT,
            layout: None,
            kept_contents_bytes: INLINE_DATA_LIMIT_BYTES,
            locality: Vec::new(),
            write_memory_bytes: WRITE_MEMORY_BYTES,
            read_memory_bytes: READ_MEMORY_BYTES,
            cache_bytes: CACHE_BYTES,
            bandwidth: None,
        }
    }
}
