//! Read-ahead across files: fetches the blobs and the first bytes of the files that a program is about to open.
//!
//! A guess never decides which version an open gets. A prefetched blob is used only if its entry equals the one that
//! the masters or a lease show for this open or, with `nocto`, the one that the watch keeps current.

mod listed_files;
mod planner;

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use cairn_client::ClientError;
use cairn_proto::records::{Key, KeyEntry};
use cairn_proto::security::Right;
use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::filesystem::inodes::InodeFile;
use crate::filesystem::kernel::KernelCache;
use crate::filesystem::names::{DirectoryEntry, ListedObject};
use crate::filesystem::options::FileSystemOptions;
use crate::filesystem::posix::Inode;
use crate::filesystem::store::{Blob, Store};
use listed_files::ListedFile;
use planner::{HOLD_TIME, Plan, Planner};

pub(crate) use planner::ReadOpen;

/// The maximum number of prefetched blobs, and that of the blobs that are kept for another open.
const BLOBS_LIMIT: NonZeroUsize = NonZeroUsize::new(256).expect("not 0");
/// A blob with more extents is not held, because each extent has about 1 KB of metadata.
const EXTENTS_LIMIT: usize = 16;
/// The interval at which expired blobs are released.
const RELEASE_INTERVAL: Duration = Duration::from_secs(1);

/// Opens blobs for readers, and fetches ahead of those that open the files of a directory in order.
pub(crate) struct Prefetcher {
    store: Arc<Store>,
    kernel: Arc<KernelCache>,
    trusts_watch: bool,
    state: Mutex<PrefetchState>,
    added: Notify,
}

struct PrefetchState {
    planner: Planner,
    /// The files that have not been opened yet, in the order of their requests.
    prefetched: LruCache<Key, PrefetchedBlob>,
    /// With `nocto`: the blobs of recent opens. They retain no cells.
    opened: LruCache<Key, HeldBlob>,
}

struct PrefetchedBlob {
    requested_at: Instant,
    /// Closed without a value if the blob was not fetched.
    blob: oneshot::Receiver<Arc<dyn Blob>>,
    /// The lookup of the whole batch, which ends when none of its blobs is wanted.
    _lookup: Arc<AbortOnDropHandle<()>>,
}

struct HeldBlob {
    requested_at: Instant,
    blob: Arc<dyn Blob>,
}

impl Prefetcher {
    pub(crate) fn new(store: Arc<Store>, kernel: Arc<KernelCache>, options: &FileSystemOptions) -> Self {
        let state = PrefetchState {
            planner: Planner::new(options.directories),
            prefetched: LruCache::new(BLOBS_LIMIT),
            opened: LruCache::new(BLOBS_LIMIT),
        };
        Self { store, kernel, trusts_watch: options.trusts_watch, state: Mutex::new(state), added: Notify::new() }
    }

    /// Records that the directory handle `handle` has read `entries`, which start at `position`.
    pub(crate) fn record_listing(&self, handle: u64, position: u64, entries: &[Arc<DirectoryEntry>]) {
        let Some(last) = entries.last().filter(|last| !last.is_dot()) else { return };
        // The kernel accepts only a part of the entries, and then requests the rest again.
        let files_after = |recorded_to: u64| {
            let new = &entries[entries.partition_point(|entry| entry.next_position <= recorded_to)..];
            new.iter().filter_map(|entry| readable_file(entry))
        };
        let positions = position..last.next_position;
        self.state.lock().planner.record_listing(last.parent.1.as_str(), handle, positions, files_after);
    }

    /// Records a read that the kernel could not serve from its cache.
    pub(crate) fn record_read(&self, inode: Inode, offset: u64, length: usize) {
        self.state.lock().planner.record_read(inode, offset, length as u64);
    }

    /// Returns the blob for `open`, or `None` if its key does not exist. `shown` is the version that its inode shows,
    /// and `found` the blob that a lookup in the same system call has fetched.
    pub(crate) async fn open(
        &self,
        open: ReadOpen<'_>,
        shown: &KeyEntry,
        found: Option<Arc<dyn Blob>>,
    ) -> Result<Option<Arc<dyn Blob>>, ClientError> {
        let (key, now) = (open.key, Instant::now());
        let mut prefetched = self.record_open(open, now);
        if self.trusts_watch && found.is_none() && self.kernel.is_watched() {
            let held = match prefetched.take() {
                Some(prefetched) => prefetched.wait().await,
                None => self.reopen(key),
            };
            if let Some(held) = held.filter(|held| self.is_current(key, held, shown)) {
                self.keep(key, held.requested_at, held.blob.as_ref());
                return Ok(Some(held.blob));
            }
        }
        let current = if found.is_some() { found } else { self.store.open_for_reader(key).await? };
        let Some(current) = current else { return Ok(None) };
        self.keep(key, now, current.as_ref());
        let arrived = prefetched.and_then(|mut prefetched| prefetched.blob.try_recv().ok());
        Ok(Some(arrived.filter(|blob| blob.stamped_entry() == current.stamped_entry()).unwrap_or(current)))
    }

    /// Releases the blobs that have expired, so that the masters can collect them. Runs until dropped.
    pub(crate) async fn expire(self: Arc<Self>) {
        loop {
            self.added.notified().await;
            while self.release_expired() {
                tokio::time::sleep(RELEASE_INTERVAL).await;
            }
        }
    }

    /// Returns true if any blob remains.
    fn release_expired(&self) -> bool {
        let (mut state, now) = (self.state.lock(), Instant::now());
        while state.prefetched.peek_lru().is_some_and(|(_, oldest)| now - oldest.requested_at >= HOLD_TIME) {
            state.prefetched.pop_lru();
            state.planner.record_unused();
        }
        let expired = state.opened.iter().filter(|(_, held)| now - held.requested_at >= HOLD_TIME);
        for key in expired.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            state.opened.pop(&key);
        }
        !(state.prefetched.is_empty() && state.opened.is_empty())
    }

    /// Starts fetching the files that follow `open`, and takes its own prefetched blob.
    fn record_open(&self, open: ReadOpen<'_>, now: Instant) -> Option<PrefetchedBlob> {
        let mut state = self.state.lock();
        let prefetched = state.prefetched.pop(open.key);
        let plan = state.planner.record_open(open, prefetched.is_some(), now);
        // An open that asks the masters gains only from prefetched data.
        if let Some(plan) = plan.filter(|plan| plan.length > 0 || self.trusts_watch) {
            self.start(&mut state, &plan, now);
        }
        prefetched
    }

    fn start(&self, state: &mut PrefetchState, plan: &Plan, now: Instant) {
        let keys = plan.next_batch(|key| state.prefetched.contains(key));
        if keys.is_empty() {
            return;
        }
        let (senders, receivers): (Vec<_>, Vec<_>) = keys.iter().map(|_| oneshot::channel()).unzip();
        let batch = keys.iter().cloned().zip(senders).collect();
        let lookup = cairn_proto::spawn(fetch(Arc::clone(&self.store), batch, plan.length));
        let lookup = Arc::new(AbortOnDropHandle::new(lookup));
        for (key, blob) in keys.into_iter().zip(receivers) {
            let prefetched = PrefetchedBlob { requested_at: now, blob, _lookup: Arc::clone(&lookup) };
            if state.prefetched.push(key, prefetched).is_some() {
                state.planner.record_unused();
            }
        }
        self.added.notify_one();
    }

    /// Returns true if neither the watch nor this mount knows of another entry than that of `held`. The key cache has
    /// no entry while the watch is disconnected, and a lock waits for the watch.
    fn is_current(&self, key: &Key, held: &HeldBlob, shown: &KeyEntry) -> bool {
        held.requested_at.elapsed() < HOLD_TIME
            && held.blob.entry().serial >= shown.serial
            && self.store.known_stamped_entry(key) == Some(held.blob.stamped_entry())
    }

    /// Keeps an instance of `blob` for further opens that trust the watch.
    fn keep(&self, key: &Key, requested_at: Instant, blob: &dyn Blob) {
        if self.trusts_watch && is_small(blob) {
            self.state.lock().opened.put(key.clone(), HeldBlob { requested_at, blob: blob.reopen() });
            self.added.notify_one();
        }
    }

    fn reopen(&self, key: &Key) -> Option<HeldBlob> {
        let state = self.state.lock();
        let held = state.opened.peek(key)?;
        Some(HeldBlob { requested_at: held.requested_at, blob: held.blob.reopen() })
    }
}

impl PrefetchedBlob {
    async fn wait(mut self) -> Option<HeldBlob> {
        let blob = (&mut self.blob).await.ok()?;
        Some(HeldBlob { requested_at: self.requested_at, blob })
    }
}

/// Looks up the keys of `batch`, and starts fetching the first `length` bytes of each blob.
async fn fetch(store: Arc<Store>, batch: Vec<(Key, oneshot::Sender<Arc<dyn Blob>>)>, length: u64) {
    let (mut keys, mut senders) = (Vec::new(), Vec::new());
    for (key, sender) in batch {
        // The masters would refuse the whole request, and log an access that no program has attempted.
        if store.check_rights(&key, &[Right::Read]).await.is_ok() {
            keys.push(key);
            senders.push(sender);
        }
    }
    let blobs = match store.open_ahead(&keys).await {
        Ok(blobs) => blobs,
        // Each open sends its own lookup, and gets its own error.
        Err(error) => return tracing::debug!(%error, "cannot look up the next files in advance"),
    };
    for (blob, sender) in blobs.into_iter().zip(senders) {
        if let Some(blob) = blob.filter(|blob| !sender.is_closed() && is_small(blob.as_ref())) {
            blob.prefetch(length);
            // The file may have been opened or evicted just now.
            drop(sender.send(blob));
        }
    }
}

fn is_small(blob: &dyn Blob) -> bool {
    blob.extents().len() <= EXTENTS_LIMIT
}

/// Returns the file of `entry` if it is committed and has data. Some programs skip the others, and some do not.
fn readable_file(entry: &DirectoryEntry) -> Option<ListedFile> {
    let (ListedObject::File(InodeFile::Committed { key, .. }) | ListedObject::Name(key)) = &entry.object else {
        return None;
    };
    let file = &entry.file;
    let has_data = file.attributes.is_regular() && file.size_bytes > 0;
    has_data.then(|| ListedFile { key: key.clone(), number: file.inode.raw(), size_bytes: file.size_bytes })
}
