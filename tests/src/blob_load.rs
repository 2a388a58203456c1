//! A load generator that writes blobs through the client library and later verifies every committed blob.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cairn_fs::client::{Client, ClientError, ClientOptions, Precondition};
use cairn_proto::records::{Attributes, Key};
use cairn_proto::wire;
use parking_lot::Mutex;
use rand::RngExt;
use tokio::runtime::{Builder, Runtime};

use crate::response_log::ResponseLog;
use crate::wait;
use crate::workload::random_bytes;

const THREADS: usize = 2;
/// Number of clients that write small blobs, which a node stores through its write-ahead log.
const SMALL_WRITERS: usize = 16;
const SMALL_BYTES: std::ops::RangeInclusive<usize> = 1..=65_536;
/// Number of clients that write blobs which share packs, and the number of blobs of each.
const PACKED_WRITERS: usize = 3;
const PACKED_BLOBS: usize = 8;
const PACKED_BYTES: std::ops::RangeInclusive<usize> = 256 << 10..=400 << 10;
/// Number of large blobs that one additional client writes. A node stores each large blob in separate tables. The
/// number varies, so that a power cut hits either a half-written large blob or a log with only small blobs.
const LARGE_BLOBS: std::ops::RangeInclusive<usize> = 2..=3;
const LARGE_BYTES: std::ops::RangeInclusive<usize> = 9 << 20..=12 << 20;
/// Timeout for reading a blob once a node is active.
const READ_DEADLINE: Duration = Duration::from_secs(5);
/// Timeout for committing as many blobs as any test needs.
const WAIT_TIMEOUT: Duration = Duration::from_mins(2);

/// A running set of blob writers.
pub struct BlobLoad {
    runtime: Runtime,
    shared: Arc<Shared>,
}

/// Blobs whose commit was acknowledged.
#[derive(Debug)]
pub struct CommittedBlobs {
    blobs: Vec<CommittedBlob>,
}

/// The reason why a committed blob could not be read back intact.
#[derive(Debug, thiserror::Error)]
pub enum MissingBlob {
    /// No node is active, so the blob cannot be checked.
    #[error("no node is active")]
    NoActiveNode,
    /// The blob's key no longer exists.
    #[error("{key} was committed but no longer exists")]
    KeyMissing {
        /// The blob's key.
        key: String,
    },
    /// The blob is readable, but its content differs from what was written.
    #[error("the content of {key} differs from what was committed")]
    ContentMismatch {
        /// The blob's key.
        key: String,
    },
    /// Reading the blob failed.
    #[error("cannot read {key}: {source}")]
    Unreadable {
        /// The blob's key.
        key: String,
        /// The read error.
        source: ClientError,
    },
}

impl MissingBlob {
    /// Returns true if the data is lost, as opposed to temporarily unreachable.
    pub fn is_lost(&self) -> bool {
        match self {
            Self::NoActiveNode => false,
            Self::KeyMissing { .. } | Self::ContentMismatch { .. } => true,
            Self::Unreadable { source, .. } => {
                matches!(source, ClientError::TooFewChunks { .. } | ClientError::Corrupt { .. })
            }
        }
    }
}

#[derive(Debug, Clone)]
struct CommittedBlob {
    key: Key,
    seed: u64,
    size_bytes: usize,
}

struct Shared {
    masters: Vec<String>,
    next: AtomicU64,
    responses: ResponseLog,
    committed: Mutex<Vec<CommittedBlob>>,
    failures: Mutex<Vec<String>>,
}

impl fmt::Debug for BlobLoad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BlobLoad").field("responses", &self.shared.responses.count()).finish_non_exhaustive()
    }
}

impl BlobLoad {
    /// Waits for an active node, then starts the writers.
    ///
    /// # Panics
    /// Panics if no node becomes active in time.
    #[must_use]
    pub fn start(masters: Vec<String>) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(THREADS).enable_all().build();
        let runtime = runtime.expect("failed to create a runtime");
        let status_client = runtime.block_on(connect(&masters, WAIT_TIMEOUT));
        wait::until_true("a node is active", WAIT_TIMEOUT, || runtime.block_on(has_active_node(&status_client)));
        let shared = Arc::new(Shared {
            masters,
            // A random start keeps the keys of several loads on one cluster distinct. The number also seeds the blob's
            // content.
            next: AtomicU64::new(u64::from(rand::random::<u32>()) << 32),
            responses: ResponseLog::default(),
            committed: Mutex::default(),
            failures: Mutex::default(),
        });
        for _ in 0..SMALL_WRITERS {
            runtime.spawn(Arc::clone(&shared).work(SMALL_BYTES, usize::MAX));
        }
        for _ in 0..PACKED_WRITERS {
            runtime.spawn(Arc::clone(&shared).work(PACKED_BYTES, PACKED_BLOBS));
        }
        runtime.spawn(Arc::clone(&shared).work(LARGE_BYTES, rand::rng().random_range(LARGE_BLOBS)));
        Self { runtime, shared }
    }

    /// Waits until the large blobs are committed, then for `more` further blobs of any size. The order matters, because
    /// a large blob makes the node flush the small blobs that it has buffered.
    ///
    /// # Panics
    /// Panics if a write fails, or if the load is too slow for a conclusive run.
    #[track_caller]
    pub fn run_until(&self, more: usize) {
        self.wait_committed("large blobs are committed", || {
            let is_large = |blob: &&CommittedBlob| blob.size_bytes >= *LARGE_BYTES.start();
            self.shared.committed.lock().iter().filter(is_large).count() >= *LARGE_BLOBS.start()
        });
        let enough = self.shared.committed.lock().len() + more;
        self.wait_committed("more blobs are committed", || self.shared.committed.lock().len() >= enough);
        self.shared.responses.require_load(Duration::from_secs(2));
    }

    /// Returns the commits per second over the last two seconds.
    pub fn rate(&self) -> f64 {
        self.shared.responses.rate(Duration::from_secs(2))
    }

    #[track_caller]
    fn wait_committed(&self, what: &str, enough: impl Fn() -> bool) {
        wait::until_true(what, WAIT_TIMEOUT, || {
            let failures = self.shared.failures.lock().clone();
            assert_eq!(failures, Vec::<String>::new(), "writes failed before the fault was injected");
            enough()
        });
    }

    /// Returns the blobs committed so far.
    pub fn committed(&self) -> CommittedBlobs {
        CommittedBlobs { blobs: self.shared.committed.lock().clone() }
    }

    /// Aborts the writers without waiting for requests in flight, and returns the blobs committed so far.
    pub fn abandon(self) -> CommittedBlobs {
        let committed = self.committed();
        self.runtime.shutdown_background();
        committed
    }
}

impl Shared {
    async fn work(self: Arc<Self>, sizes: std::ops::RangeInclusive<usize>, count: usize) {
        let client = connect(&self.masters, WAIT_TIMEOUT).await;
        for _ in 0..count {
            let seed = self.next.fetch_add(1, Ordering::Relaxed);
            let size_bytes = rand::rng().random_range(sizes.clone());
            let key = Key::try_from(format!("blob-{seed}")).expect("invalid key");
            let invoked_at = Instant::now();
            match write(&client, &key, &random_bytes(seed, size_bytes)).await {
                Ok(()) => {
                    self.committed.lock().push(CommittedBlob { key, seed, size_bytes });
                    self.responses.record(invoked_at);
                }
                Err(error) => self.failures.lock().push(error.to_string()),
            }
        }
    }
}

impl CommittedBlobs {
    /// Returns the number of blobs.
    pub fn count(&self) -> usize {
        self.blobs.len()
    }

    /// Returns the total size of the blobs.
    pub fn bytes(&self) -> usize {
        self.blobs.iter().map(|blob| blob.size_bytes).sum()
    }

    /// Waits for an active node, then reads every blob through a new client and compares its content. Fails at the
    /// first blob that is missing or differs.
    ///
    /// # Panics
    /// Panics if the runtime cannot be created or the client cannot connect.
    pub fn read_all(&self, masters: &[String], return_deadline: Duration) -> Result<(), MissingBlob> {
        let runtime = Builder::new_multi_thread().worker_threads(THREADS).enable_all().build();
        let runtime = runtime.expect("failed to create a runtime");
        let status_client = runtime.block_on(connect(masters, return_deadline));
        let serves = || runtime.block_on(has_active_node(&status_client)).then_some(());
        wait::within(return_deadline, serves).ok_or(MissingBlob::NoActiveNode)?;
        let client = runtime.block_on(connect(masters, READ_DEADLINE));
        for blob in &self.blobs {
            let found = runtime.block_on(read(&client, &blob.key));
            blob.compare(found)?;
        }
        runtime.block_on(client.close());
        runtime.block_on(status_client.close());
        Ok(())
    }
}

impl CommittedBlob {
    fn compare(&self, found: Result<Option<Vec<u8>>, ClientError>) -> Result<(), MissingBlob> {
        let key = || self.key.as_str().to_owned();
        match found {
            Err(source) => Err(MissingBlob::Unreadable { key: key(), source }),
            Ok(None) => Err(MissingBlob::KeyMissing { key: key() }),
            Ok(Some(bytes)) if bytes != random_bytes(self.seed, self.size_bytes) => {
                Err(MissingBlob::ContentMismatch { key: key() })
            }
            Ok(Some(_)) => Ok(()),
        }
    }
}

async fn connect(masters: &[String], deadline: Duration) -> Client {
    let options = ClientOptions { deadline, ..ClientOptions::new(masters.to_vec(), "test") };
    Client::connect(options).await.unwrap_or_else(|error| panic!("{error}"))
}

async fn has_active_node(client: &Client) -> bool {
    let status = client.status().await;
    status.is_ok_and(|status| status.nodes.iter().any(|node| node.state() == wire::NodeState::Active))
}

async fn write(client: &Client, key: &Key, bytes: &[u8]) -> Result<(), ClientError> {
    let mut writer = client.writer(key.clone(), Precondition::Absent, None);
    writer.write(bytes).await?;
    writer.commit(Attributes::default()).await.map(drop)
}

async fn read(client: &Client, key: &Key) -> Result<Option<Vec<u8>>, ClientError> {
    let Some(found) = client.look_up(key).await? else { return Ok(None) };
    let reader = client.reader(Arc::new(found));
    let mut rows = reader.verified_rows();
    let mut bytes = Vec::new();
    while let Some(row) = rows.next().await? {
        bytes.extend_from_slice(&row);
    }
    Ok(Some(bytes))
}
