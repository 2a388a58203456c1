//! The operations of the directory and its files.

mod attribute_operations;
mod beginning;
mod closing;
mod copying;
mod directory;
mod following;
mod input_output;
mod names;
mod opening;
mod reserving;

use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_proto::records::{Attributes, Key, KeyEntry};
use parking_lot::Mutex;
use tokio::sync::Mutex as AsyncMutex;
use tokio_util::task::AbortOnDropHandle;

use crate::client::ClientError;

use super::blob_store::{BlobStore, Capacity};
use super::handle_table::HandleTable;
use super::inode_table::InodeTable;
use super::kernel_cache::{KernelCache, NameCache};
use super::kernel_pages::VersionSwitch;
use super::long_readers::LongReaders;
use super::options::FileSystemOptions;
use super::recent_look_ups::RecentLookUps;
use super::row_budget::RowBudget;
use super::session_table::SessionTable;
use super::{FsError, Inode};

pub use closing::{Drained, LostFile};
pub use copying::CopyRange;
pub use names::OpenedDirectory;
pub use opening::{Created, OpenMode, Opened, Pages};

/// How long the cluster's capacity is taken as known.
const CAPACITY_AGE: Duration = Duration::from_secs(1);

/// A flat directory of blobs. All operations may run at the same time; those on one file being written follow one
/// another.
pub struct FileSystem<S: BlobStore> {
    store: Arc<S>,
    options: FileSystemOptions,
    inodes: Arc<InodeTable<S>>,
    handles: HandleTable<S>,
    sessions: Arc<SessionTable<S>>,
    budget: Arc<RowBudget>,
    capacity: AsyncMutex<Option<(Instant, Capacity)>>,
    directory: Mutex<Attributes>,
    /// Held by who changes the directory.
    directory_turn: AsyncMutex<()>,
    lost_files: Mutex<Vec<LostFile>>,
    kernel: Arc<KernelCache>,
    recent: Arc<RecentLookUps<S::Blob>>,
    long_readers: Arc<LongReaders<S::Blob>>,
    _relief: AbortOnDropHandle<()>,
    _letting_go: AbortOnDropHandle<()>,
    _watching_readers: AbortOnDropHandle<()>,
}

impl<S: BlobStore> FileSystem<S> {
    /// The directory of `store`. Must be called within a runtime.
    pub fn new(store: S, options: FileSystemOptions) -> Self {
        let kernel = Arc::new(KernelCache::new(options.inode_limit));
        let sessions = Arc::new(SessionTable::new(Arc::clone(&kernel)));
        let budget = Arc::new(RowBudget::new(options.row_memory_bytes));
        let recent = Arc::new(RecentLookUps::new());
        let long_readers = Arc::new(LongReaders::new());
        let directory =
            Attributes { mode: options.directory_mode, uid: options.uid, gid: options.gid, ..Attributes::default() };
        Self {
            store: Arc::new(store),
            inodes: Arc::new(InodeTable::new(options.inode_limit)),
            options,
            handles: HandleTable::new(),
            _relief: AbortOnDropHandle::new(tokio::spawn(sessions.clone().reclaim_memory(budget.clone()))),
            _letting_go: AbortOnDropHandle::new(tokio::spawn(recent.clone().expire())),
            _watching_readers: AbortOnDropHandle::new(tokio::spawn(long_readers.clone().watch(kernel.clone()))),
            recent,
            long_readers,
            sessions,
            budget,
            capacity: AsyncMutex::new(None),
            directory: Mutex::new(directory),
            directory_turn: AsyncMutex::new(()),
            lost_files: Mutex::new(Vec::new()),
            kernel,
        }
    }

    /// Tells who keeps names in memory. Only the first call counts.
    pub fn set_name_cache(&self, cache: Arc<dyn NameCache>) {
        self.kernel.set_kernel(cache);
    }

    /// Room in the cluster, not older than a second.
    pub async fn capacity(&self) -> Result<Capacity, FsError> {
        let mut known = self.capacity.lock().await;
        match *known {
            Some((at, capacity)) if at.elapsed() < CAPACITY_AGE => Ok(capacity),
            _ => {
                let capacity = self.store.capacity().await?;
                *known = Some((Instant::now(), capacity));
                Ok(capacity)
            }
        }
    }

    /// Inodes that the kernel has.
    pub fn inode_count(&self) -> usize {
        self.inodes.count()
    }

    /// What `key` points at, as far as is known; else the store is asked.
    async fn entry(&self, key: &Key) -> Result<Option<KeyEntry>, ClientError> {
        match self.store.known_entry(key) {
            Some(known) => Ok(Some(known)),
            None => self.store.entry(key).await,
        }
    }

    fn forget_name(&self, key: &Key) {
        if let (Some(cache), Some(name)) = (self.kernel.kernel(), super::file_name::name_of(key)) {
            cache.forget_name(&name);
        }
    }

    /// The inode to show `entry` of `key` under, once the kernel has dropped what is not so any more. `overwrites`: its bytes
    /// are going to be changed.
    async fn place(&self, key: &Key, entry: &KeyEntry, overwrites: bool) -> Result<Inode, FsError> {
        let (inode, change) = self.inodes.place(key, entry, overwrites)?;
        self.drop_pages(inode, change).await;
        Ok(inode)
    }

    /// Whether `entry` can be shown under an inode of its file; the kernel has then dropped what is not so any more.
    async fn can_show(&self, inode: Inode, entry: &KeyEntry) -> bool {
        let change = self.inodes.change(inode, entry);
        self.drop_pages(inode, change).await;
        change != VersionSwitch::Occupied
    }

    /// Has the kernel ask for the length of a file before it is opened, if another mount changed that and nobody told of it
    /// yet: it would cut off what is read.
    async fn correct_length(&self, inode: Inode, entry: &KeyEntry) {
        if self.inodes.has_other_length(inode, entry) {
            self.drop_pages(inode, VersionSwitch::Drops { from: 0 }).await;
        }
    }

    async fn drop_pages(&self, inode: Inode, change: VersionSwitch) {
        if let (VersionSwitch::Drops { from }, Some(kernel)) = (change, self.kernel.kernel()) {
            kernel.drop_pages(inode, from).await;
        }
    }

    /// Asks the kernel to forget an inode for each new one above the limit.
    fn limit_inodes(&self) {
        if let Some(key) = self.inodes.surplus() {
            self.forget_name(&key);
        }
    }
}

/// A key that was re-pointed or removed before anything was written to it is no failure: the operation goes to what
/// is there now.
fn look_again(error: FsError) -> FsError {
    match error {
        FsError::Store(ClientError::KeyChanged { .. } | ClientError::KeyNotFound { .. }) => FsError::LookAgain,
        FsError::Store(ClientError::KeyExists { .. }) => FsError::Exists,
        other => other,
    }
}
