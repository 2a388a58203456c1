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
mod log_readers;
mod lookup;
mod open;
mod open_in_place;
mod periodic;
mod read_write;
mod remote_changes;
mod remove;
mod rename;
mod space;
mod symlinks;
mod uncommitted_files;
mod unmount;
mod unseen_directories;
mod waiting_files;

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
use crate::filesystem::options::{FileSystemOptions, LockScope};
use crate::filesystem::posix::{CallerTable, FsError};
use crate::filesystem::store::{Blob, BlobStore, Capacity, Store};
use crate::filesystem::writing::SessionTable;
use extended_attributes::UserAttributeCache;
use held_inodes::ChangedInodes;
use linked_files::LinkTable;
use symlinks::Symlinks;

pub use close::Drained;
pub(crate) use extended_attributes::EXTENDED_ATTRIBUTES;
pub(crate) use listing::OpenedDirectory;
pub(crate) use locks::{LockFailure, Unlock};
#[cfg(test)]
pub(crate) use open::CreatedFile;
use open::OpenedFile;
pub(crate) use read_write::{CopyRange, SeekTarget};
pub(crate) use space::Space;

/// Lifetime of the cached capacity of the cluster.
const CAPACITY_TTL: Duration = Duration::from_secs(1);

/// The blobs of a store as files. All operations may run concurrently. Operations on the same write session are
/// serialized.
pub(crate) struct FileSystem {
    store: Arc<Store>,
    pub(crate) options: FileSystemOptions,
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
    symlinks: Symlinks,
    prefetcher: Arc<Prefetcher>,
    user_attribute_cache: UserAttributeCache,
    locks: Arc<Locks>,
    _tasks: [AbortOnDropHandle<()>; 6],
}

impl FileSystem {
    /// Creates a file system on top of `store`. Must be called within a Tokio runtime.
    pub(crate) fn new(store: Arc<dyn BlobStore>, options: FileSystemOptions) -> Self {
        let store = Arc::new(Store::new(store));
        store.set_write_timeout(options.write_timeout);
        let kernel = Arc::new(KernelCache::new(options.inode_limit));
        let sessions = Arc::new(SessionTable::new(Arc::clone(&kernel)));
        let inodes = Arc::new(InodeTable::new(options.inode_limit));
        let is_tree = options.directories;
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
        let prefetcher = Arc::new(Prefetcher::new(store.clone(), kernel.clone(), &options));
        let shared = store.shared_locks().filter(|_| options.locks == LockScope::Cluster);
        let locks = Arc::new(Locks::new(shared, store.clone(), sessions.clone()));
        let tasks = [
            cairn_proto::spawn(client_session::follow(store.clone(), sessions.clone(), inodes.clone(), locks.clone())),
            cairn_proto::spawn(names.touches.clone().run()),
            cairn_proto::spawn(sessions.clone().reclaim_memory(files.budget.clone())),
            cairn_proto::spawn(sessions.clone().follow_name_changes()),
            cairn_proto::spawn(recent.clone().expire()),
            cairn_proto::spawn(prefetcher.clone().expire()),
        ];
        Self {
            locks,
            store,
            _tasks: tasks.map(AbortOnDropHandle::new),
            inodes,
            names,
            files,
            options,
            handles: HandleTable::new(),
            callers: Arc::default(),
            stall_limit: None,
            lock_holders: Mutex::default(),
            links: Mutex::default(),
            changed_inodes: ChangedInodes::default(),
            is_draining: AtomicBool::new(false),
            recent,
            failed_lookups: FailedLookups::default(),
            symlinks: Symlinks::default(),
            prefetcher,
            user_attribute_cache: UserAttributeCache::new(),
            sessions,
            capacity: AsyncMutex::new(None),
            kernel,
        }
    }

    /// Registers the kernel cache that receives invalidations. Calls after the first are ignored.
    pub(crate) fn set_name_cache(&self, cache: Arc<dyn NameCache>) {
        self.kernel.set_kernel(cache);
    }

    /// Returns the cluster's total and free space, cached for up to one second.
    pub(crate) async fn capacity(&self) -> Result<Capacity, FsError> {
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
    #[cfg(test)]
    pub(crate) fn inode_count(&self) -> usize {
        self.inodes.count() + self.names.directories.count()
    }
}
