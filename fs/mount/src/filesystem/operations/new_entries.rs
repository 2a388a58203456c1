//! Entries that one commit creates, without a write session: those of `mknod`, `link` and `symlink`.
//!
//! They reserve nothing, and their commit waits for another mount's reservation. So EEXIST always means a visible name.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use cairn_client::{Anchoring, BlobCommit, ClientError, FileChange};
use cairn_proto::records::{FileKind, Key, KeyEntry, StampedEntry};

use super::{FileSystem, stale_if_key_changed};
use crate::filesystem::inodes::InodeFile;
use crate::filesystem::names::Turn;
use crate::filesystem::posix::{FileAttributes, FsError, Inode, check_caller, new_attributes, while_caller_waits};
use crate::filesystem::store::{BlobStore, OpenBlob};

impl<S: BlobStore> FileSystem<S> {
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

    /// Creates and commits an empty file, a FIFO or a socket.
    pub(crate) async fn make_node(
        &self,
        entry: (Inode, &OsStr),
        kind: FileKind,
        permissions: u32,
        owner: (u32, u32),
    ) -> Result<FileAttributes, FsError> {
        if kind.is_special() && !self.features.directories {
            return Err(FsError::NotPermitted { what: "a FIFO or socket without the mount option `-o directories`" });
        }
        if kind.is_special() && !while_caller_waits(self.store.cluster().allows_special_files()).await? {
            return Err(FsError::NotPermitted { what: "a FIFO or socket before all masters are upgraded" });
        }
        let attributes = new_attributes(permissions, owner.0, owner.1).with_kind(kind);
        self.create_entry(entry, 0, |key, anchoring| {
            let commit = BlobCommit::of_new_empty_key(key, attributes);
            while_caller_waits(self.store.commit_anchored(commit, FileChange::default(), None, anchoring))
        })
        .await
    }

    /// Implements `link`: creates an independent file with the rows and all attributes of `source`.
    pub(crate) async fn link_as_copy(&self, source: Inode, entry: (Inode, &OsStr)) -> Result<FileAttributes, FsError> {
        if !self.features.copies_hard_links {
            return Err(FsError::NotPermitted { what: "a hard link without the mount option `-o hardlinks=copy`" });
        }
        // While the blob is open, the masters keep its rows.
        let blob = self.commit_and_open(source).await?;
        let user_attributes =
            if blob.stamped_entry().has_user_attributes { Some(self.user_attributes(source).await?) } else { None };
        let user_attributes = user_attributes.map(Into::into);
        self.create_entry(entry, blob.stamped_entry().hole_bytes, |key, anchoring| {
            let KeyEntry { blob: id, size_bytes, attributes, .. } = blob.entry();
            let empty = BlobCommit::of_new_empty_key(key, attributes);
            let commit = BlobCommit { extents: blob.extents(), size_bytes, digest: blob.digest(), ..empty };
            let file = FileChange { source: Some(id), ..FileChange::default() };
            while_caller_waits(self.store.commit_anchored(commit, file, user_attributes.as_ref(), anchoring))
        })
        .await
    }

    /// Commits what this mount has written to the file of `inode`, and opens the file's current version.
    async fn commit_and_open(&self, inode: Inode) -> Result<S::Blob, FsError> {
        let _held = self.hold_inode(inode, Turn::AfterRenames).await?;
        if let Some(session) = self.session_to_sync(inode) {
            let mut state = session.lock().await;
            check_caller()?;
            let committed = state.commit(0).await;
            self.unlock_after_commit(&session, state).await;
            committed?;
        }
        let (key, entry) = match self.current_inode_file(inode).await.ok_or(FsError::LookAgain)? {
            InodeFile::Session(session) => (session.key(), session.stored().ok_or(FsError::NotFound)?),
            InodeFile::Committed { key, entry } => (key, entry),
        };
        let current = while_caller_waits(self.store.open(&key)).await?;
        current.filter(|blob| blob.entry().file == entry.file).ok_or(FsError::LookAgain)
    }

    /// Creates `name` in `parent` with `commit`, which must fail if its key exists. Increments the lookup count.
    pub(super) async fn create_entry<F: Future<Output = Result<KeyEntry, FsError>>>(
        &self,
        (parent, name): (Inode, &OsStr),
        hole_bytes: u64,
        commit: impl FnOnce(Key, Anchoring) -> F,
    ) -> Result<FileAttributes, FsError> {
        let _held = self.hold_names(&[(parent, name)]).await?;
        let key = self.keys_of(parent, name).await?.file()?;
        let _name = self.name_locks.lock(&key).await;
        if self.sessions.bound(&key).is_some() {
            return Err(FsError::Exists);
        }
        let committed = commit(key.clone(), self.anchoring_of_new_file((parent, name), &key)).await;
        // Also after a failure: the response may have been lost.
        self.kernel.names_changed();
        let entry = match committed {
            Err(FsError::Store(ClientError::KeyExists { .. })) => return Err(FsError::Exists),
            committed => committed.map_err(stale_if_key_changed)?,
        };
        self.touch(parent);
        check_caller()?;
        // A reader that has found the file under a later name may already have opened it.
        let created = self.inodes.count_listed(&key, entry)?;
        self.limit_inodes();
        Ok(self.inodes.with_stamp(created, &StampedEntry { hole_bytes, ..entry.into() }))
    }

    /// Returns the conditions for creating `key`. An escaped name, such as `a%file`, may be used beside a directory.
    pub(super) fn anchoring_of_new_file(&self, (parent, name): (Inode, &OsStr), key: &Key) -> Anchoring {
        let excludes_namesake = self.features.directories && key.as_str().as_bytes().ends_with(name.as_bytes());
        let mut anchoring = Anchoring::from(self.anchor_in(parent));
        anchoring.excludes_namesake = excludes_namesake;
        anchoring
    }
}

/// Fails with [`FsError::LookAgain`] if another client has replaced the file that is being opened by a link or a special
/// file. A session would inherit its type.
pub(super) const fn check_regular(entry: &KeyEntry) -> Result<(), FsError> {
    if entry.attributes.is_regular() { Ok(()) } else { Err(FsError::LookAgain) }
}
