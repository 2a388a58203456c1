//! The [`FileSystem`] type. Its operations are grouped by topic in the submodules.

mod attributes;
mod catch_up;
mod computed_attributes;
mod directory;
mod directory_rename;
mod file_io;
mod holes;
mod invalidation;
mod locks;
mod moved_directories;
mod moved_files;
mod names;
mod new_entries;
mod newer_versions;
mod open;
mod periodic_commits;
mod space;
mod subdirectories;
mod symlinks;
mod user_attribute_cache;
mod user_attributes;

use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_client::ClientError;
use cairn_proto::records::{Attributes, Key, StampedEntry};
use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;
use tokio_util::task::AbortOnDropHandle;

use crate::filesystem::inodes::InodeTable;
use crate::filesystem::kernel::{KernelCache, NameCache, RecentLookups, RepeatedOpens};
use crate::filesystem::locks::Locks;
use crate::filesystem::names::{DirectoryTable, MoveSuspects, NameLocks, SubtreeLocks, TouchSender};
use crate::filesystem::open_files::HandleTable;
use crate::filesystem::options::{FileSystemOptions, LockScope, MountFeatures};
use crate::filesystem::posix::FsError;
use crate::filesystem::store::{BlobStore, Capacity};
use crate::filesystem::writing::{RowBudget, SessionTable};
use user_attribute_cache::UserAttributeCache;

pub use computed_attributes::NAMES;
pub use directory::OpenedDirectory;
pub use file_io::{CopyRange, Drained, LostFile};
pub use holes::SeekTarget;
pub(crate) use locks::{LockFailure, Unlock};
pub use open::{CreatedFile, OpenedFile};
pub(crate) use space::Space;

/// Lifetime of the cached capacity of the cluster.
const CAPACITY_TTL: Duration = Duration::from_secs(1);

/// The blobs of a store as files. All operations may run concurrently. Operations on the same write session are
/// serialized.
pub struct FileSystem<S: BlobStore> {
    store: Arc<S>,
    options: FileSystemOptions,
    features: MountFeatures,
    inodes: Arc<InodeTable<S>>,
    directories: Arc<DirectoryTable>,
    touches: Arc<TouchSender<S>>,
    subtrees: SubtreeLocks,
    handles: HandleTable<S>,
    sessions: Arc<SessionTable<S>>,
    budget: Arc<RowBudget>,
    capacity: AsyncMutex<Option<(Instant, Capacity)>>,
    directory: Mutex<Attributes>,
    /// Serializes changes to the directory's attributes.
    directory_update_lock: AsyncMutex<()>,
    lost_files: Mutex<Vec<LostFile>>,
    kernel: Arc<KernelCache>,
    recent: Arc<RecentLookups<S::Blob>>,
    user_attribute_cache: UserAttributeCache,
    name_locks: NameLocks,
    suspects: MoveSuspects,
    repeated_opens: RepeatedOpens,
    locks: Arc<Locks<S>>,
    _memory_reclaimer: AbortOnDropHandle<()>,
    _lookup_expiry: AbortOnDropHandle<()>,
    _touch_sender: AbortOnDropHandle<()>,
}

impl<S: BlobStore> FileSystem<S> {
    /// Creates a file system on top of `store`. Must be called within a Tokio runtime.
    pub fn new(store: S, options: FileSystemOptions) -> Self {
        Self::with_features(store, options, MountFeatures::default())
    }

    /// Works like [`FileSystem::new`], with optional features.
    pub fn with_features(store: S, options: FileSystemOptions, features: MountFeatures) -> Self {
        let kernel = Arc::new(KernelCache::new(options.inode_limit));
        let sessions = Arc::new(SessionTable::new(Arc::clone(&kernel)));
        let budget = Arc::new(RowBudget::new(options.row_memory_bytes));
        let recent = Arc::new(RecentLookups::new());
        let directory =
            Attributes { mode: options.directory_mode, uid: options.uid, gid: options.gid, ..Attributes::default() };
        let (store, directories) = (Arc::new(store), Arc::new(DirectoryTable::new(options.inode_limit)));
        let touches = Arc::new(TouchSender::new(Arc::clone(&store), Arc::clone(&directories)));
        let shared = store.shared_locks().filter(|_| features.locks == LockScope::Cluster);
        Self {
            locks: Arc::new(Locks::new(shared.map(|shared| shared.0), store.clone(), sessions.clone())),
            store,
            directories,
            _touch_sender: AbortOnDropHandle::new(tokio::spawn(touches.clone().run())),
            touches,
            subtrees: SubtreeLocks::default(),
            inodes: Arc::new(InodeTable::new(options.inode_limit)),
            options,
            features,
            handles: HandleTable::new(),
            _memory_reclaimer: AbortOnDropHandle::new(tokio::spawn(sessions.clone().reclaim_memory(budget.clone()))),
            _lookup_expiry: AbortOnDropHandle::new(tokio::spawn(recent.clone().expire())),
            recent,
            user_attribute_cache: UserAttributeCache::new(),
            name_locks: NameLocks::default(),
            suspects: MoveSuspects::default(),
            repeated_opens: RepeatedOpens::default(),
            sessions,
            budget,
            capacity: AsyncMutex::new(None),
            directory: Mutex::new(directory),
            directory_update_lock: AsyncMutex::new(()),
            lost_files: Mutex::new(Vec::new()),
            kernel,
        }
    }

    /// Returns the optional features of this file system.
    pub const fn features(&self) -> MountFeatures {
        self.features
    }

    /// Registers the kernel cache that receives invalidations. Calls after the first are ignored.
    pub fn set_name_cache(&self, cache: Arc<dyn NameCache>) {
        self.kernel.set_kernel(cache);
    }

    /// Returns the cluster's total and free space, cached for up to one second.
    pub async fn capacity(&self) -> Result<Capacity, FsError> {
        let mut known = self.capacity.lock().await;
        match *known {
            Some((at, capacity)) if at.elapsed() < CAPACITY_TTL => Ok(capacity),
            _ => {
                let capacity = self.store.capacity().await?;
                *known = Some((Instant::now(), capacity));
                Ok(capacity)
            }
        }
    }

    /// Returns the figures of `statfs`. The usage of quotas is not cached, so that it follows each change.
    pub(crate) async fn space(&self) -> Result<Space, FsError> {
        Ok(Space::of(self.capacity().await?, &self.store.quotas().await?))
    }

    /// Returns the number of files and subdirectories that the kernel knows.
    pub fn inode_count(&self) -> usize {
        self.inodes.count() + self.directories.count()
    }

    /// Returns the entry of `key` from the cache, or fetches it from the store.
    async fn entry(&self, key: &Key) -> Result<Option<StampedEntry>, ClientError> {
        match self.store.known_stamped_entry(key) {
            Some(known) => Ok(Some(known)),
            None => self.store.stamped_entry(key).await,
        }
    }

    /// Asks the kernel to evict the oldest inode if the inode limit is exceeded.
    fn limit_inodes(&self) {
        if let Some(key) = self.inodes.eviction_candidate() {
            self.forget_name(&key);
        }
    }
}

/// Maps a changed or deleted key to [`FsError::LookAgain`]. Nothing has been written yet, so the kernel can repeat the
/// operation on the current file.
fn stale_if_key_changed(error: FsError) -> FsError {
    match error {
        FsError::Store(ClientError::KeyChanged { .. } | ClientError::KeyNotFound { .. }) => FsError::LookAgain,
        FsError::Store(ClientError::KeyExists { .. }) => FsError::Exists,
        other => other,
    }
}
