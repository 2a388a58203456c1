//! Short forms of the operations. Names are in the root directory.

use std::ffi::OsStr;

use bytes::Bytes;
use cairn_proto::records::FileKind;

use crate::filesystem::operations::CreatedFile;
use crate::filesystem::{FileAttributes, FileSystem, FsError, Inode, ListingUse, OpenMode, OpenedDirectory};

impl FileSystem {
    pub(super) async fn lookup(&self, name: &OsStr, caller: u32) -> Result<FileAttributes, FsError> {
        self.lookup_in(Inode::ROOT, name, caller).await
    }

    pub(super) fn open_directory(&self) -> OpenedDirectory {
        self.open_directory_at(Inode::ROOT)
    }

    pub(super) fn open_directory_at(&self, inode: Inode) -> OpenedDirectory {
        self.open_listing(inode, true, ListingUse::Attributes)
    }

    pub(super) async fn attributes(&self, inode: Inode, caller: u32) -> Result<FileAttributes, FsError> {
        self.attributes_through(inode, caller, None).await
    }

    pub(super) async fn read(&self, handle: u64, offset: u64, length: usize) -> Result<Bytes, FsError> {
        Ok(self.read_pieces(handle, offset, length).await?.concat().into())
    }

    pub(super) async fn create(
        &self,
        name: &OsStr,
        permissions: u32,
        owner: (u32, u32),
        mode: OpenMode,
    ) -> Result<CreatedFile, FsError> {
        self.create_in((Inode::ROOT, name), permissions, owner, mode).await
    }

    pub(super) async fn make_file(
        &self,
        name: &OsStr,
        permissions: u32,
        owner: (u32, u32),
    ) -> Result<FileAttributes, FsError> {
        self.make_node((Inode::ROOT, name), FileKind::Regular, permissions, owner).await
    }

    pub(super) async fn unlink(&self, name: &OsStr) -> Result<(), FsError> {
        self.unlink_in(Inode::ROOT, name).await
    }

    pub(super) async fn rename(&self, from: &OsStr, to: &OsStr, no_replace: bool) -> Result<(), FsError> {
        self.rename_in((Inode::ROOT, from), (Inode::ROOT, to), no_replace).await.map(drop)
    }
}
