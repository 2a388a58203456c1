//! The [`FileSystem`] type. Each submodule serves one family of system calls.

mod attributes;
mod client_session;
mod close;
mod create;
mod deleted_writes;
mod extended_attributes;
mod held_inodes;
mod linked_files;
mod listing;
mod locks;
mod lookup;
mod open;
mod open_in_place;
mod read_write;
mod remote_changes;
mod remove;
mod rename;
mod space;
mod unmount;
mod waiting_files;

use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;
use tokio_util::task::AbortOnDropHandle;

use crate::filesystem::inodes::InodeTable;
use crate::filesystem::kernel::{FailedLookups, KernelCache, NameCache, RecentLookups};
use crate::filesystem::locks::Locks;
use crate::filesystem::names::Namespace;
use crate::filesystem::open_files::{HandleTable, LockHolders, OpenFiles, Prefetcher};
use crate::filesystem::options::{FileSystemOptions, LockScope, MountFeatures};
use crate::filesystem::posix::{CallerTable, FsError};
use crate::filesystem::store::{Blob, BlobStore, Capacity, ClientStore, Store};
use crate::filesystem::writing::SessionTable;
use extended_attributes::UserAttributeCache;
use held_inodes::ChangedInodes;
use linked_files::LinkTable;

pub use close::Drained;
pub use extended_attributes::EXTENDED_ATTRIBUTES;
pub use listing::OpenedDirectory;
pub(crate) use locks::{LockFailure, Unlock};
pub use open::{CreatedFile, OpenedFile};
pub use read_write::{CopyRange, SeekTarget};
pub(crate) use space::Space;

/// Lifetime of the cached capacity of the cluster.
const CAPACITY_TTL: Duration = Duration::from_secs(1);

/// The blobs of a store as files. All operations may run concurrently. Operations on the same write session are
/// serialized.
///
/// `S` is the type of store that [`FileSystem::new`] accepts. It affects nothing else.
pub struct FileSystem<S: BlobStore = ClientStore> {
    store: Arc<Store>,
    store_type: PhantomData<fn() -> S>,
    options: FileSystemOptions,
    features: MountFeatures,
    inodes: Arc<InodeTable>,
    names: Arc<Namespace>,
    files: OpenFiles,
    handles: HandleTable,
    pub(crate) callers: Arc<CallerTable>,
    /// Time without progress after which a file no longer delays changes of its name. `None` means no limit.
    pub(crate) stall_limit: Option<Duration>,
    lock_holders: Mutex<LockHolders>,
    links: Mutex<LinkTable>,
    changed_inodes: ChangedInodes,
    /// Whether the mount has begun to collect mapped pages for its last commits.
    is_draining: AtomicBool,
    sessions: Arc<SessionTable>,
    capacity: AsyncMutex<Option<(Instant, Capacity)>>,
    kernel: Arc<KernelCache>,
    recent: Arc<RecentLookups<dyn Blob>>,
    failed_lookups: FailedLookups,
    prefetcher: Arc<Prefetcher>,
    user_attribute_cache: UserAttributeCache,
    locks: Arc<Locks>,
    _tasks: [AbortOnDropHandle<()>; 6],
}

impl<S: BlobStore> FileSystem<S> {
    /// Creates a file system on top of `store`. Must be called within a Tokio runtime.
    pub fn new(store: S, options: FileSystemOptions) -> Self {
        Self::with_features(store, options, MountFeatures::default())
    }

    /// Works like [`FileSystem::new`], with optional features.
    pub fn with_features(store: S, options: FileSystemOptions, features: MountFeatures) -> Self {
        Self::of_store(Store::direct(store), options, features)
    }

    /// Accepts a store of any type, so that all mounts share the code of one `FileSystem` type.
    pub(crate) fn of_store(store: Store, options: FileSystemOptions, features: MountFeatures) -> Self {
        let store = Arc::new(store);
        store.cluster().set_write_timeout(features.write_timeout);
        let kernel = Arc::new(KernelCache::new(options.inode_limit));
        let sessions = Arc::new(SessionTable::new(Arc::clone(&kernel)));
        let inodes = Arc::new(InodeTable::new(options.inode_limit));
        let is_tree = features.directories;
        let names = Arc::new(Namespace::new(
            store.clone(),
            kernel.clone(),
            sessions.clone(),
            inodes.clone(),
            &options,
            is_tree,
        ));
        let files =
            OpenFiles::new(store.clone(), kernel.clone(), sessions.clone(), inodes.clone(), names.clone(), &options);
        let recent = Arc::new(if is_tree { RecentLookups::expecting_opens() } else { RecentLookups::new() });
        let prefetcher = Arc::new(Prefetcher::new(store.clone(), kernel.clone(), features));
        let shared = store.shared_locks().filter(|_| features.locks == LockScope::Cluster);
        let locks = Arc::new(Locks::new(shared.map(|shared| shared.0), store.clone(), sessions.clone()));
        let tasks = [
            cairn_proto::spawn(client_session::follow(store.clone(), sessions.clone(), inodes.clone(), locks.clone())),
            cairn_proto::spawn(names.touches.clone().run()),
            cairn_proto::spawn(sessions.clone().reclaim_memory(files.budget.clone())),
            cairn_proto::spawn(sessions.clone().record_losses()),
            cairn_proto::spawn(recent.clone().expire()),
            cairn_proto::spawn(prefetcher.clone().expire()),
        ];
        Self {
            locks,
            store,
            store_type: PhantomData,
            _tasks: tasks.map(AbortOnDropHandle::new),
            inodes,
            names,
            files,
            options,
            features,
            handles: HandleTable::new(),
            callers: Arc::default(),
            stall_limit: None,
            lock_holders: Mutex::default(),
            links: Mutex::default(),
            changed_inodes: ChangedInodes::default(),
            is_draining: AtomicBool::new(false),
            recent,
            failed_lookups: FailedLookups::default(),
            prefetcher,
            user_attribute_cache: UserAttributeCache::new(),
            sessions,
            capacity: AsyncMutex::new(None),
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
        self.inodes.count() + self.names.directories.count()
    }

    /// Fails if directories are enabled but the store does not support them.
    pub async fn check_features(&self) -> Result<(), FsError> {
        if self.features.directories { Ok(self.store.check_directories().await?) } else { Ok(()) }
    }
}
