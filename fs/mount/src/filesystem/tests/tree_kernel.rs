//! A simulation of the kernel that resolves paths on a mount with directories.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::sync::Arc;

use bytes::Bytes;
use cairn_client::{DirectoryChange, WatchEvent};
use cairn_codec::Layout;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::cluster_locks::request;
use super::kernel::{CALLER, CELL_BYTES, READ, TRUNCATE};
use crate::filesystem::testing::{FakeLocks, FakeStore};
use crate::filesystem::{
    FileAttributes, FileSystem, FileSystemOptions, FsError, Inode, LockError, LockFailure, LockKind, OpenMode, Unlock,
};

/// A simulated mount with directories. Like the kernel, it keeps every inode that it has looked up.
#[derive(Clone)]
pub(super) struct TreeKernel {
    pub(super) files: Arc<FileSystem>,
    pub(super) store: FakeStore,
    locks: FakeLocks,
    lookups: Arc<Mutex<Vec<Inode>>>,
}

impl TreeKernel {
    pub(super) fn new() -> Self {
        Self::on(FakeStore::new(Layout::new(2, 1, CELL_BYTES, 1 << 20).unwrap()))
    }

    pub(super) fn on(store: FakeStore) -> Self {
        Self::with_locks(store, FakeLocks { state: watch::Sender::default(), mount: 0 })
    }

    /// Creates another mount of the same store and locks.
    pub(super) fn other_mount(&self) -> Self {
        Self::with_locks(self.store.clone(), FakeLocks { mount: self.locks.mount + 1, ..self.locks.clone() })
    }

    fn with_locks(store: FakeStore, locks: FakeLocks) -> Self {
        let options = FileSystemOptions { directories: true, ..FileSystemOptions::default() };
        let files = FileSystem::new(Arc::new(store.clone()), options);
        let files = Arc::new(files.with_lock_service(Arc::new(locks.clone())));
        Self { files, store, locks, lookups: Arc::default() }
    }

    /// Connects the watch, so that directories are cached and attribute changes are deferred from now on.
    pub(super) async fn watch(&self) {
        self.store.allow_deferred_changes();
        let files = self.files.clone();
        tokio::spawn(async move { files.watch_changes().await });
        while !self.store.is_watched() {
            tokio::task::yield_now().await;
        }
        self.store.send_event(&Ok(WatchEvent::Begun { applied_index: 1 }));
        self.files.wait_for_watch().await;
    }

    fn counted(&self, file: FileAttributes) -> FileAttributes {
        self.lookups.lock().push(file.inode);
        file
    }

    /// Forgets all inodes, as the kernel does under memory pressure.
    pub(super) fn forget_all(&self) {
        self.lookups.lock().drain(..).for_each(|inode| self.files.forget(inode, 1));
    }

    /// Returns the attributes of `path`, which is empty for the root.
    pub(super) async fn stat(&self, path: &str) -> Result<FileAttributes, FsError> {
        let mut found = self.files.directory();
        for name in path.split('/').filter(|name| !name.is_empty()) {
            found = self.counted(self.files.lookup_in(found.inode, OsStr::new(name), CALLER).await?);
        }
        Ok(found)
    }

    /// Returns the directory and the last name of `path`.
    pub(super) async fn entry<'a>(&self, path: &'a str) -> Result<(Inode, &'a OsStr), FsError> {
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        Ok((self.stat(parent).await?.inode, OsStr::new(name)))
    }

    pub(super) async fn mkdir(&self, path: &str) -> Result<FileAttributes, FsError> {
        let (parent, name) = self.entry(path).await?;
        if self.stat(path).await.is_ok() {
            return Err(FsError::Exists);
        }
        let owner = self.files.owner_in(parent, 7, 8);
        Ok(self.counted(self.files.make_directory(parent, name, 0o750, owner).await?))
    }

    pub(super) async fn rmdir(&self, path: &str) -> Result<DirectoryChange, FsError> {
        self.stat(path).await?;
        let (parent, name) = self.entry(path).await?;
        self.files.remove_directory(parent, name).await
    }

    pub(super) async fn unlink(&self, path: &str) -> Result<(), FsError> {
        self.stat(path).await?;
        let (parent, name) = self.entry(path).await?;
        self.files.unlink_in(parent, name).await
    }

    pub(super) async fn rename(&self, from: &str, to: &str) -> Result<DirectoryChange, FsError> {
        self.stat(from).await?;
        self.files.rename_in(self.entry(from).await?, self.entry(to).await?, false).await
    }

    /// Opens or creates a file, and retries once after ESTALE.
    pub(super) async fn open(&self, path: &str, mode: OpenMode) -> Result<u64, FsError> {
        match self.open_once(path, mode).await {
            Err(FsError::LookAgain) => self.open_once(path, mode).await,
            opened => opened,
        }
    }

    async fn open_once(&self, path: &str, mode: OpenMode) -> Result<u64, FsError> {
        match self.stat(path).await {
            Ok(file) => Ok(self.files.open(file.inode, mode).await?.handle),
            Err(FsError::NotFound) if mode.writes => {
                let created = self.files.create_in(self.entry(path).await?, 0o644, (7, 8), mode).await?;
                self.counted(created.file);
                Ok(created.opened.handle)
            }
            Err(error) => Err(error),
        }
    }

    pub(super) async fn append(&self, handle: u64, data: &[u8]) -> Result<(), FsError> {
        self.files.write(handle, None, Bytes::copy_from_slice(data).into(), false).await
    }

    pub(super) async fn write(&self, handle: u64, offset: usize, data: &[u8]) -> Result<(), FsError> {
        self.files.write(handle, Some(offset as u64), Bytes::copy_from_slice(data).into(), false).await
    }

    pub(super) async fn close(&self, handle: u64) -> Result<(), FsError> {
        let flushed = self.files.flush(handle, 0).await;
        self.files.release(handle).await.and(flushed)
    }

    /// Locks the whole file exclusively, without waiting. Returns false if another holder prevents that.
    pub(super) async fn try_lock(&self, handle: u64) -> Result<bool, LockFailure> {
        match self.files.acquire_lock(request(handle, LockKind::Exclusive), false).await {
            Err(LockFailure::Refused(LockError::Conflict)) => Ok(false),
            granted => Ok(granted?.wait().await.map(|()| true)?),
        }
    }

    pub(super) async fn unlock(&self, handle: u64) -> Result<(), LockFailure> {
        self.files.release_lock(handle, Unlock::at_close(handle)).await
    }

    pub(super) async fn put(&self, path: &str, data: &[u8]) -> Result<(), FsError> {
        let handle = self.open(path, TRUNCATE).await?;
        self.append(handle, data).await?;
        self.close(handle).await
    }

    pub(super) async fn cat(&self, path: &str) -> Result<Vec<u8>, FsError> {
        let handle = self.open(path, READ).await?;
        let bytes = self.files.read(handle, 0, 1 << 20).await;
        self.close(handle).await?;
        bytes.map(Vec::from)
    }

    /// Lists a directory with READDIRPLUS. The names of subdirectories end in `/`.
    pub(super) async fn list(&self, path: &str) -> Result<Vec<String>, FsError> {
        let handle = self.files.open_directory_at(self.stat(path).await?.inode).handle;
        let (mut names, mut position) = (Vec::new(), 2);
        while let Some(entry) = self.files.read_entries(handle, position, true).await?.first() {
            let file = self.counted(self.files.count_listed_entry(entry)?);
            names.push(format!("{}{}", entry.name, if file.inode.is_directory() { "/" } else { "" }));
            position = entry.next_position;
        }
        self.files.release_directory(handle)?;
        Ok(names)
    }

    /// Returns every path with the contents of its file, or `None` for a directory.
    pub(super) async fn walk(&self) -> Result<BTreeMap<String, Option<Vec<u8>>>, FsError> {
        let (mut tree, mut unlisted) = (BTreeMap::new(), vec![String::new()]);
        while let Some(directory) = unlisted.pop() {
            for name in self.list(&directory).await? {
                let path = format!("{directory}{name}");
                let contents = if name.ends_with('/') { None } else { Some(self.cat(&path).await?) };
                assert!(
                    tree.insert(path.trim_end_matches('/').to_owned(), contents).is_none(),
                    "{path} is listed twice"
                );
                unlisted.extend(name.ends_with('/').then_some(path));
            }
        }
        Ok(tree)
    }
}
