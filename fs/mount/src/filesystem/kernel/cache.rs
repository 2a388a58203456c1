//! Decides whether, and for how long, the kernel may cache directory entries and listings.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::listed_keys::{LISTED_KEYS_LIMIT_BYTES, ListedKeys};
use crate::filesystem::posix::Inode;

/// Lifetime of a listing in the kernel's cache. This is shorter than the cache timeout of the entries, because a
/// cached listing with expired entries causes one lookup per name.
const LISTING_TTL: Duration = Duration::from_mins(5);
/// A listing counts as read with attributes if it had at least this many READDIRPLUS requests per READDIR request.
const REQUESTS_WITH_ATTRIBUTES: u64 = 10;
/// A listing of at most this many entries is cached even without attributes if it is repeated, as by a program that
/// polls. A later `ls -l` then looks each name up once.
const REPEATED_ENTRIES_LIMIT: u64 = 1000;

/// An item to invalidate in the kernel's caches.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Invalidation {
    /// The entry with this name in a directory.
    Name(Inode, String),
    /// The entry of a subdirectory in its parent. It expires but stays in place, because programs may be inside it.
    DirectoryName(Inode, String),
    /// The attributes of an inode.
    Attributes(Inode),
    /// The listing of a directory.
    Listing(Inode),
}

impl Invalidation {
    /// Returns the inode that the kernel is notified about. For a name, that is the directory.
    pub(crate) const fn inode(&self) -> Inode {
        match self {
            Self::Name(inode, _) | Self::DirectoryName(inode, _) | Self::Attributes(inode) | Self::Listing(inode) => {
                *inode
            }
        }
    }
}

impl fmt::Display for Invalidation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(parent, name) | Self::DirectoryName(parent, name) => {
                write!(formatter, "name {name:?} in inode {parent}")
            }
            Self::Listing(directory) => write!(formatter, "listing of inode {directory}"),
            Self::Attributes(inode) => write!(formatter, "attributes of inode {inode}"),
        }
    }
}

/// The interface for invalidating the kernel's caches of a mount.
pub(crate) trait NameCache: Send + Sync {
    /// Invalidates the entry `name` in `parent` without blocking. The invalidation may be dropped under load.
    fn forget_name(&self, parent: Inode, name: &str);

    /// Queues an invalidation, and waits if the queue is full.
    fn forget(&self, what: Invalidation) -> BoxFuture<'_, ()>;

    /// Works like [`NameCache::forget`] for an item that may be unchanged. A name stays in place, with everything that
    /// is mounted on it, unless its next lookup has another result.
    fn expire(&self, what: Invalidation) -> BoxFuture<'_, ()>;

    /// Works like [`NameCache::expire`] for the entry `name` in `parent`, but does not block.
    fn expire_name(&self, parent: Inode, name: &str);

    /// Returns true if something is mounted on `path`, which starts at the root of this file system.
    fn is_mount_point(&self, path: PathBuf) -> BoxFuture<'_, bool>;

    /// Asks the kernel to forget `inode`, which is the entry `name` in `parent`, if it is unused. Does not block.
    fn evict(&self, inode: Inode, parent: Inode, name: &str);

    /// Makes the kernel forget those of `inodes` that are unused, if it can do that without their names.
    fn prune(&self, inodes: Vec<Inode>) -> BoxFuture<'_, ()>;

    /// Drops the attributes of `inode` and its cached pages from offset `from` on. Completes when the kernel has
    /// dropped them.
    fn drop_pages(&self, inode: Inode, from: u64) -> BoxFuture<'_, ()>;

    /// Completes when the kernel has applied all invalidations that were queued before the call.
    fn flush(&self) -> BoxFuture<'_, ()>;

    /// Raises the kernel's length of `inode` to include `offset`, where the file has `byte`.
    fn store_last_byte(&self, inode: Inode, offset: u64, byte: u8) -> BoxFuture<'_, ()>;

    /// Raises the kernel's length of `inode` to `size_bytes`, and changes no cached byte.
    fn raise_length(&self, inode: Inode, size_bytes: u64) -> BoxFuture<'_, ()>;
}

/// A snapshot of the directory's change counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ChangeStamp(u64);

/// The ways in which a directory handle may use the kernel's listing cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ListingCachePolicy {
    /// Whether the kernel may cache the listing that this handle reads.
    pub(crate) caches: bool,
    /// Whether the previously cached listing is still valid.
    pub(crate) keeps: bool,
    directory: Inode,
    generation: u64,
}

/// Statistics of a listing that was read to its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ListingStats {
    /// The number of entries in the listing.
    pub(crate) entries: u64,
    /// The number of READDIRPLUS requests that returned entries.
    pub(crate) with_attributes: u64,
    /// The number of READDIR requests that returned entries.
    pub(crate) without_attributes: u64,
}

/// Tracks changes to the directories in order to decide what the kernel may cache.
pub(crate) struct KernelCache {
    inode_limit: usize,
    state: Mutex<DirectoryState>,
    kernel: OnceLock<Arc<dyn NameCache>>,
    /// Whether the watch is connected. Read and written under the lock of `state`.
    is_watched: watch::Sender<bool>,
}

#[derive(Default)]
struct DirectoryState {
    /// Incremented by every local change and every change that the watch reports.
    stamp: u64,
    /// Incremented whenever a name is added or removed.
    generation: u64,
    /// The listings of this generation, by directory. There are at most as many as the inode limit.
    kept: HashMap<Inode, CachedListing>,
    /// The memory of their keys.
    kept_bytes: usize,
    /// The number of handles whose listing may be cached, by directory and the generation in which they were opened.
    readers: BTreeMap<(Inode, u64), usize>,
}

/// A listing in the kernel's cache. It is only reused if it was read to its end.
struct CachedListing {
    keys: Option<Arc<ListedKeys>>,
    since: Instant,
    is_worth_keeping: bool,
    /// Whether the directory was opened before in this generation.
    is_repeated: bool,
}

impl KernelCache {
    pub(crate) fn new(inode_limit: usize) -> Self {
        Self { inode_limit, state: Mutex::default(), kernel: OnceLock::new(), is_watched: watch::Sender::default() }
    }

    /// Registers the receiver of invalidations. Calls after the first are ignored.
    pub(crate) fn set_kernel(&self, kernel: Arc<dyn NameCache>) {
        if self.kernel.set(kernel).is_err() {
            tracing::debug!("ignoring a second name cache for this file system");
        }
    }

    pub(crate) fn kernel(&self) -> Option<&Arc<dyn NameCache>> {
        self.kernel.get()
    }

    /// Returns the current change counter. Call this before sending a request to the store.
    pub(crate) fn stamp(&self) -> ChangeStamp {
        ChangeStamp(self.state.lock().stamp)
    }

    /// Returns true if the watch is connected and nothing has changed since `stamp`. The response to a request sent
    /// after `stamp` may then be cached with the long timeout.
    pub(crate) fn is_unchanged_since(&self, stamp: ChangeStamp) -> bool {
        let state = self.state.lock();
        *self.is_watched.borrow() && state.stamp == stamp.0
    }

    /// Records that a file's version or attributes changed.
    pub(crate) fn entry_changed(&self) {
        self.state.lock().stamp += 1;
    }

    /// Records that a name was added or removed. Call this after the change.
    pub(crate) fn names_changed(&self) {
        self.state.lock().names_changed();
    }

    /// Records whether the watch is connected. Either way, earlier stamps and cached listings become invalid.
    pub(crate) fn set_watched(&self, is_watched: bool) {
        let mut state = self.state.lock();
        state.names_changed();
        self.is_watched.send_replace(is_watched);
    }

    /// Waits until the watch is connected.
    pub(crate) async fn wait_for_watch(&self) {
        let mut followed = self.is_watched.subscribe();
        // `self` owns the sender, so this cannot fail.
        if followed.wait_for(|is_watched| *is_watched).await.is_err() {
            tracing::debug!("the file system was dropped while waiting for the watch");
        }
    }

    pub(crate) fn is_watched(&self) -> bool {
        *self.is_watched.borrow()
    }

    /// Registers a new directory handle and decides how it may use the listing cache. Listings are not cached while
    /// files `are_written` on this mount, because a failed file disappears without an event.
    pub(crate) fn begin_listing(&self, directory: Inode, now: Instant, are_written: bool) -> ListingCachePolicy {
        let mut state = self.state.lock();
        let generation = state.generation;
        let has_older_reader = state.readers.range((directory, 0)..(directory, generation)).next().is_some();
        // An older handle may still fill the kernel's cache with an outdated listing.
        let caches = *self.is_watched.borrow() && !are_written && !has_older_reader;
        let keeps = caches && state.kept.get(&directory).is_some_and(|kept| kept.is_valid(now));
        if caches {
            *state.readers.entry((directory, generation)).or_default() += 1;
        }
        if !keeps {
            let former = state.kept.remove(&directory);
            let is_repeated = former.is_some();
            state.kept_bytes -= former.and_then(|former| former.keys).map_or(0, |keys| keys.used_bytes());
            if caches && state.kept.len() <= self.inode_limit {
                let listing = CachedListing { keys: None, since: now, is_worth_keeping: false, is_repeated };
                state.kept.insert(directory, listing);
            }
        }
        ListingCachePolicy { caches, keeps, directory, generation }
    }

    /// Records that a handle has read its directory to the end.
    pub(crate) fn listing_read(&self, listing: ListingCachePolicy, read: ListingStats) {
        let mut state = self.state.lock();
        let is_current = listing.caches && state.generation == listing.generation;
        if let Some(kept) = state.kept.get_mut(&listing.directory).filter(|_| is_current) {
            kept.is_worth_keeping = is_worth_keeping(read, self.inode_limit)
                || (kept.is_repeated && read.without_attributes > 0 && read.entries <= REPEATED_ENTRIES_LIMIT);
        }
    }

    /// Invalidates the listing that the kernel has cached through a handle, if a name has changed since its open. The
    /// kernel may have stored a page after the invalidation for that change. It has stored all when it finds the end.
    pub(crate) fn drop_listing_if_outdated(&self, listing: ListingCachePolicy) {
        if listing.caches && self.state.lock().generation != listing.generation {
            self.invalidate_later(vec![Invalidation::Listing(listing.directory)]);
        }
    }

    /// Stores the keys of a listing after [`Self::listing_read`], if the kernel may keep it. Forgets all other listings
    /// if the memory does not suffice.
    pub(crate) fn keep_keys(&self, listing: ListingCachePolicy, keys: ListedKeys) {
        let mut state = self.state.lock();
        let needs_keys = |kept: &CachedListing| kept.is_worth_keeping && kept.keys.is_none();
        let is_current = listing.caches && state.generation == listing.generation;
        if !is_current || !state.kept.get(&listing.directory).is_some_and(needs_keys) {
            return;
        }
        if state.kept_bytes + keys.used_bytes() > LISTED_KEYS_LIMIT_BYTES {
            state.kept.retain(|directory, _| *directory == listing.directory);
            state.kept_bytes = 0;
        }
        state.kept_bytes += keys.used_bytes();
        state.kept.entry(listing.directory).and_modify(|kept| kept.keys = Some(Arc::new(keys)));
    }

    /// Returns the keys of the listing that the kernel may keep for a new handle.
    pub(crate) fn kept_keys(&self, listing: ListingCachePolicy) -> Option<Arc<ListedKeys>> {
        let state = self.state.lock();
        state
            .kept
            .get(&listing.directory)
            .filter(|_| listing.keeps && state.generation == listing.generation)?
            .keys
            .clone()
    }

    /// Unregisters a directory handle.
    pub(crate) fn end_listing(&self, listing: ListingCachePolicy) {
        if !listing.caches {
            return;
        }
        let (mut state, opened) = (self.state.lock(), (listing.directory, listing.generation));
        if let Some(readers) = state.readers.get_mut(&opened) {
            *readers -= 1;
            if *readers == 0 {
                state.readers.remove(&opened);
            }
        }
    }

    /// Returns the listings that have a caching handle open, which could rewind and read them from the cache.
    pub(crate) fn open_listings(&self) -> Vec<Invalidation> {
        let directories: BTreeSet<Inode> = self.state.lock().readers.keys().map(|(directory, _)| *directory).collect();
        directories.into_iter().map(Invalidation::Listing).collect()
    }

    /// Queues invalidations in the background, for a request whose caller may hold the locks that they need.
    pub(crate) fn invalidate_later(&self, outdated: Vec<Invalidation>) {
        let Some(kernel) = self.kernel().cloned() else { return };
        cairn_proto::spawn(async move {
            for what in outdated {
                kernel.forget(what).await;
            }
        });
    }

    /// Works like [`Self::invalidate_later`] for items that may be unchanged. See [`NameCache::expire`].
    pub(crate) fn expire_later(&self, doubtful: Vec<Invalidation>) {
        let Some(kernel) = self.kernel().cloned() else { return };
        cairn_proto::spawn(async move {
            for what in doubtful {
                kernel.expire(what).await;
            }
        });
    }

    /// See [`NameCache::expire`].
    pub(crate) async fn expire(&self, what: Invalidation) {
        if let Some(kernel) = self.kernel() {
            kernel.expire(what).await;
        }
    }

    /// See [`NameCache::prune`].
    pub(crate) async fn prune(&self, inodes: Vec<Inode>) {
        if let Some(kernel) = self.kernel().filter(|_| !inodes.is_empty()) {
            kernel.prune(inodes).await;
        }
    }

    /// Expires the attributes of `inode`. The kernel keeps its length, and only passes on the replies in flight.
    pub(crate) async fn discard_replies(&self, inode: Inode) {
        if let Some(kernel) = self.kernel() {
            kernel.drop_pages(inode, u64::MAX).await;
        }
    }

    pub(crate) async fn invalidate(&self, what: Invalidation) {
        if let Some(kernel) = self.kernel() {
            kernel.forget(what).await;
        }
    }

    /// Queues invalidations in order, and waits while the queue is full.
    pub(crate) async fn invalidate_all(&self, outdated: Vec<Invalidation>) {
        for what in outdated {
            self.invalidate(what).await;
        }
    }
}

impl DirectoryState {
    fn names_changed(&mut self) {
        self.stamp += 1;
        self.generation += 1;
        if !self.kept.is_empty() {
            (self.kept, self.kept_bytes) = (HashMap::new(), 0);
        }
    }
}

impl CachedListing {
    fn is_valid(&self, now: Instant) -> bool {
        self.is_worth_keeping && now.duration_since(self.since) < LISTING_TTL
    }
}

/// Returns true if caching the listing saves requests. A cached listing has no attributes. That costs nothing if the
/// kernel already has them, or if there are too many files to cache them. Otherwise, listing the directory again is
/// cheaper than one lookup per name.
fn is_worth_keeping(read: ListingStats, inode_limit: usize) -> bool {
    let has_attributes = read.without_attributes * REQUESTS_WITH_ATTRIBUTES <= read.with_attributes;
    let fits = usize::try_from(read.entries).is_ok_and(|entries| entries <= inode_limit);
    has_attributes == fits
}
