//! The names and signatures that earlier releases used.

use std::ffi::OsStr;
use std::marker::PhantomData;
use std::sync::Arc;

use cairn_proto::records::FileKind;

use super::{
    BlobStore, CreatedFile, DirectoryEntry, FileAttributes, FileSystem, FsError, Inode, Invalidation, OpenMode,
    OpenedDirectory, OpenedFile,
};

/// The former name of [`Invalidation`].
#[deprecated(note = "renamed to `Invalidation`")]
pub type Forgotten = Invalidation;

/// The former name of [`CreatedFile`].
#[deprecated(note = "renamed to `CreatedFile`")]
pub type Created = CreatedFile;

/// The former name of [`OpenedFile`].
#[deprecated(note = "renamed to `OpenedFile`")]
pub type Opened = OpenedFile;

impl<S: BlobStore> FileSystem<S> {
    /// The former name of [`Self::watch_changes`].
    #[deprecated(note = "renamed to `watch_changes`")]
    pub async fn follow(&self) {
        self.watch_changes().await;
    }

    /// The former name of [`Self::wait_for_watch`].
    #[deprecated(note = "renamed to `wait_for_watch`")]
    pub async fn followed(&self) {
        self.wait_for_watch().await;
    }

    /// The former name of [`Self::lookup`].
    #[deprecated(note = "renamed to `lookup`")]
    pub async fn look_up(&self, name: &OsStr, caller: u32) -> Result<FileAttributes, FsError> {
        self.lookup(name, caller).await
    }

    /// The former name of [`Self::load_directory_attributes`].
    #[deprecated(note = "renamed to `load_directory_attributes`")]
    pub async fn recall_directory(&self) -> Result<(), FsError> {
        self.load_directory_attributes().await
    }

    /// The former name of [`Self::owner_for_new_file`].
    #[deprecated(note = "renamed to `owner_for_new_file`")]
    pub fn owner_of_new(&self, uid: u32, gid: u32) -> (u32, u32) {
        self.owner_for_new_file(uid, gid)
    }

    /// The former name of [`Self::count_listed_entry`].
    #[deprecated(note = "renamed to `count_listed_entry`")]
    pub fn remember(&self, entry: &DirectoryEntry<S>) -> Result<FileAttributes, FsError> {
        self.count_listed_entry(entry)
    }

    /// Works like [`FileSystem::lookup_in`], in the root directory.
    pub async fn lookup(&self, name: &OsStr, caller: u32) -> Result<FileAttributes, FsError> {
        self.lookup_in(Inode::ROOT, name, caller).await
    }

    /// Opens the root directory.
    pub fn open_directory(&self) -> OpenedDirectory {
        self.open_directory_at(Inode::ROOT)
    }

    /// Returns the next entries from `position` on, in key order, or none at the end of the directory.
    /// `with_attributes` is true for a READDIRPLUS request.
    pub async fn read_directory(
        &self,
        handle: u64,
        position: u64,
        with_attributes: bool,
    ) -> Result<Vec<Arc<DirectoryEntry<S>>>, FsError> {
        let entries = self.read_entries(handle, position, with_attributes).await?;
        let typed = entries.iter().map(|entry| DirectoryEntry {
            next_position: entry.next_position,
            name: entry.name.clone(),
            file: entry.file,
            object: entry.object.clone(),
            parent: entry.parent.clone(),
            stamp: entry.stamp,
            directory_stamp: entry.directory_stamp,
            store_type: PhantomData,
        });
        Ok(typed.map(Arc::new).collect())
    }

    /// Works like [`FileSystem::create_in`], in the root directory.
    pub async fn create(
        &self,
        name: &OsStr,
        permissions: u32,
        owner: (u32, u32),
        mode: OpenMode,
    ) -> Result<CreatedFile, FsError> {
        self.create_in((Inode::ROOT, name), permissions, owner, mode).await
    }

    /// Works like [`FileSystem::make_file_in`], in the root directory.
    pub async fn make_file(
        &self,
        name: &OsStr,
        permissions: u32,
        owner: (u32, u32),
    ) -> Result<FileAttributes, FsError> {
        self.make_file_in((Inode::ROOT, name), permissions, owner).await
    }

    /// Creates an empty file with this parent and name, and commits it.
    pub async fn make_file_in(
        &self,
        entry: (Inode, &OsStr),
        permissions: u32,
        owner: (u32, u32),
    ) -> Result<FileAttributes, FsError> {
        self.make_node(entry, FileKind::Regular, permissions, owner).await
    }

    /// Works like [`FileSystem::owner_in`], in the root directory.
    pub fn owner_for_new_file(&self, uid: u32, gid: u32) -> (u32, u32) {
        self.owner_in(Inode::ROOT, uid, gid)
    }

    /// Works like [`FileSystem::unlink_in`], in the root directory.
    pub async fn unlink(&self, name: &OsStr) -> Result<(), FsError> {
        self.unlink_in(Inode::ROOT, name).await
    }
}

impl Inode {
    /// The former name of [`Self::mount_local`].
    #[deprecated(note = "renamed to `mount_local`")]
    pub const fn own(number: u64) -> Self {
        Self::mount_local(number)
    }

    /// The former name of [`Self::mount_local`].
    #[deprecated(note = "renamed to `mount_local`")]
    pub const fn of_session(number: u64) -> Self {
        Self::mount_local(number)
    }

    /// The former name of [`Self::of_file`].
    #[deprecated(note = "renamed to `of_file`")]
    pub fn of_serial(serial: u64) -> Result<Self, FsError> {
        Self::of_file(serial)
    }
}
