use std::io;
use std::path::Path;
use std::sync::Arc;

use cairn_proto::ids::{AccessKeyId, BlobId, SessionId};
use cairn_proto::records::Key;
use cairn_proto::security::Delegation;
use cairn_proto::wire;
use cairn_proto::wire::metadata_client::MetadataClient;
use futures_util::future::{OptionFuture, join};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::cache::DiskCache;
use crate::connection::Connection;
use crate::error::ClientError;
use crate::options::ClientOptions;
use crate::session::OpenWriteSource;
use crate::session_fence::SessionFence;
use crate::write_path::WritePath;

/// Handle to a cluster. Cloning is cheap: all clones share one session, the node connections, the memory budgets and
/// the cell cache.
///
/// See the [crate documentation](crate) for an example.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) connection: Arc<Connection>,
}

impl Client {
    /// Default size for [`Self::cache_on_disk`].
    #[doc(hidden)]
    pub const DISK_CACHE_BYTES: u64 = 10 << 30;

    /// Creates a client without contacting the cluster. Unlike [`Self::connect`], this works while no master is
    /// elected, which is enough for [`Self::masters`] and [`Self::leader`].
    pub async fn open(options: ClientOptions) -> Result<Self, ClientError> {
        Ok(Self { connection: Connection::open(options).await? })
    }

    /// Creates a client and waits until the elected master responds. A session is opened later, on first use.
    pub async fn connect(options: ClientOptions) -> Result<Self, ClientError> {
        let client = Self::open(options).await?;
        let connection = &client.connection;
        let probe = wire::ListRequest::connection_probe();
        match connection.send_idempotent("connect to the cluster", MetadataClient::LIST, probe).await {
            Ok(response) => connection.open_segments.observe_index(response.applied_index),
            // The access key is valid, but may list only some prefixes.
            Err(ClientError::AccessDenied { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(client)
    }

    /// Returns a client with a session of its own, whose requests the masters authorize as the access key of
    /// `delegation`. This client must be an administrator. Both share their memory limits, and no cached data.
    #[doc(hidden)]
    #[must_use]
    pub fn acting_as(&self, delegation: Delegation, purpose: String) -> Self {
        Self { connection: Arc::new(self.connection.acting_as(delegation, purpose)) }
    }

    /// Returns the id of the access key with which this client connects, if it has one.
    #[doc(hidden)]
    pub fn own_access_key(&self) -> Option<AccessKeyId> {
        self.connection.options.protection.as_ref()?.peer().access_key()
    }

    /// Makes open files survive a pause or disconnection of this client for the masters' `open_file_timeout`, instead
    /// of their `session_timeout`. If the process dies, its uncommitted chunks stay for the same time. A mount enables
    /// this automatically.
    ///
    /// Applies only to sessions opened later, so call it before the first read or write.
    pub fn keep_open_files(&self) {
        self.connection.sessions.keep_open_files();
    }

    /// Selects the path of all further writes of this client and its clones. The default is [`WritePath::Auto`].
    pub fn set_write_path(&self, path: WritePath) {
        self.connection.write_path.set(path);
    }

    /// Limits the wait of operations with [`crate::OnOutage::Wait`]. By default it has no limit.
    #[doc(hidden)]
    pub fn set_write_timeout(&self, timeout: Option<std::time::Duration>) {
        self.connection.masters.waits.set_timeout(timeout);
    }

    /// Returns the deadline of a request that the current operation starts now.
    #[doc(hidden)]
    pub fn request_deadline(&self) -> Instant {
        self.connection.deadline()
    }

    /// Caches up to `limit_bytes` of the cells that this client reads below `directory`; 0 does nothing. A client that
    /// verifies the cluster's data must not call this.
    ///
    /// An error is only a warning: reads work, and caching starts once the directory is usable.
    #[doc(hidden)]
    pub async fn cache_on_disk(&self, directory: &Path, limit_bytes: u64) -> io::Result<()> {
        if limit_bytes == 0 {
            return Ok(());
        }
        let explain = |error: io::Error| {
            let next_step = "missing data is read from the nodes until you correct that or choose another directory";
            io::Error::new(error.kind(), format!("cannot cache data in {}: {error}; {next_step}", directory.display()))
        };
        let (cache, opened) = DiskCache::start(directory.to_owned(), limit_bytes).await.map_err(explain)?;
        self.connection.disk_cache.set(cache).map_err(|_| io::Error::other("the client already has a disk cache"))?;
        opened.map_err(explain)
    }

    /// Returns a receiver for the id of the current session and of each later one.
    #[doc(hidden)]
    pub fn session_ids(&self) -> watch::Receiver<Option<SessionId>> {
        self.connection.sessions.ids()
    }

    /// Returns the fence of the current session, or of the next one if none is open.
    #[doc(hidden)]
    pub fn session_fence(&self) -> SessionFence {
        self.connection.sessions.fence()
    }

    /// Returns true if the ended session of `fence` is known to have timed out, so that no administrator has evicted it.
    #[doc(hidden)]
    pub async fn has_timed_out(&self, fence: &SessionFence) -> Result<bool, ClientError> {
        self.connection.sessions.has_timed_out(fence, self.connection.deadline()).await
    }

    /// Adds the keys that `source` lists to every heartbeat, until `source` is dropped.
    #[doc(hidden)]
    pub fn report_open_writes(&self, source: &Arc<OpenWriteSource>) {
        self.connection.sessions.open_writes.add(source);
    }

    /// Ends the session of a process that has died. Retries until the client's deadline, which outlasts an election.
    #[doc(hidden)]
    pub async fn close_session_of_dead_process(&self, session: SessionId) -> Result<(), ClientError> {
        self.connection.sessions.send_close(session, None, self.connection.deadline()).await
    }

    /// Closes the session that all clones share, so that the masters need not wait for its timeout. Writes that have
    /// already opened a transaction fail with [`ClientError::SessionLost`]. Call this last: a clone that is used
    /// afterwards opens a new session without heartbeats, which soon expires.
    pub async fn close(self) {
        // Otherwise the next change would wait for a lease that nobody releases.
        let leases = self.connection.end_leases().map(|number| self.connection.report_release(number));
        join(self.connection.sessions.close(), OptionFuture::from(leases)).await;
        if let Some(cache) = self.connection.disk_cache.get() {
            cache.flush().await;
        }
    }

    /// Returns the last time that file data was sent to or received from any node. Waiting for the bandwidth limit,
    /// for the space of deleted data or for a large rename that makes progress counts as a transfer.
    #[doc(hidden)]
    pub fn last_transfer(&self) -> Option<Instant> {
        let limit = self.connection.options.bandwidth.as_ref();
        let throttled = limit.map(|limit| limit.busy_until().min(Instant::now()));
        let waited = throttled.max(self.connection.masters.rename.last_step());
        waited.max(self.connection.nodes.last_progress()).max(self.connection.nodes.master_contact.last_delay())
    }

    /// Returns the start of the current outage, or `None` if an elected master is reachable.
    #[doc(hidden)]
    pub fn outage_since(&self) -> Option<Instant> {
        self.connection.masters.outage_since()
    }

    /// Returns true if this client was disconnected or paused, or its writes lacked masters or nodes, at any time since
    /// `start`.
    #[doc(hidden)]
    pub fn had_outage_since(&self, start: Instant) -> bool {
        self.connection.masters.waits.had_outage_since(start)
            || self.connection.nodes.has_stalled_since(start)
            || self.connection.nodes.master_contact.was_interrupted(start, Instant::now())
    }

    /// Returns true while some write has been waiting for servers or a reserved name for longer than an election.
    #[doc(hidden)]
    pub fn has_waiting_writes(&self) -> bool {
        self.connection.masters.waits.are_waiting()
    }

    /// Returns the file number and the blob of `key` in the latest response or watch event, if they are still cached.
    #[doc(hidden)]
    pub fn seen_version(&self, key: &Key) -> Option<(u64, BlobId)> {
        self.connection.key_cache.seen_version(key)
    }

    /// Returns the highest log index in any response so far. No page that this client has listed is newer.
    #[doc(hidden)]
    pub fn observed_index(&self) -> u64 {
        self.connection.open_segments.applied_index()
    }

    /// The start of the cause with which a mount reports a deleted file whose loss the history could not record. An undo
    /// finds such reports by it.
    #[doc(hidden)]
    pub const UNRECORDED_DELETION: &str = "deleted while open";

    /// Reports to the masters that an acknowledged change of `key` was not stored.
    #[doc(hidden)]
    pub fn report_lost_write(&self, key: String, cause: String) {
        self.connection.sessions.add_lost_write(key, cause);
    }

    /// Returns the number of acknowledged changes that a mount on this client could not store.
    pub fn lost_writes(&self) -> u64 {
        self.connection.sessions.lost_writes.report().map_or(0, |report| report.count)
    }
}
