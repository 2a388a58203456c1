//! Entries that one commit creates, without a write session: those of `mkdir`, `mknod`, `link` and `symlink`.
//! A symbolic link is a blob whose contents are the target.
//!
//! They reserve nothing, and their commit waits for another mount's reservation. So EEXIST always means a visible name.

use std::ffi::OsStr;
use std::sync::Arc;

use bytes::Bytes;
use cairn_client::{Anchoring, BlobCommit, FileChange, Precondition};
use cairn_codec::{Digest, row_digest};
use cairn_proto::records::{Attributes, Extent, FileKind, Key, KeyEntry, LINK_TARGET_LIMIT_BYTES, StampedEntry};
use nix::libc::S_ISGID;

use super::FileSystem;
use crate::filesystem::inodes::InodeFile;
use crate::filesystem::names::{DirectoryPath, NameChange, Turn};
use crate::filesystem::posix::{
    FileAttributes, FsError, Inode, calling_command, check_caller, new_attributes, stale_if_key_changed,
    while_caller_waits,
};
use crate::filesystem::store::{Blob, SegmentLayout};

impl FileSystem {
    /// Creates and commits an empty file, a FIFO or a socket.
    pub(crate) async fn make_node(
        &self,
        entry: (Inode, &OsStr),
        kind: FileKind,
        permissions: u32,
        owner: (u32, u32),
    ) -> Result<FileAttributes, FsError> {
        if kind.is_special() && !self.options.directories {
            return Err(FsError::NotPermitted { what: "a FIFO or socket without the mount option `-o directories`" });
        }
        let attributes = new_attributes(permissions, owner.0, owner.1).with_kind(kind);
        self.create_entry(entry, 0, |key, anchoring| {
            let commit = BlobCommit::of_new_empty_key(key, attributes);
            while_caller_waits(self.store.commit_blob(commit, FileChange::default(), None, anchoring))
        })
        .await
        .map(|(file, _)| file)
    }

    /// Implements `link`: creates a file with the rows and all attributes of `source`.
    pub(crate) async fn link_as_copy(
        &self,
        (source, caller): (Inode, u32),
        entry: (Inode, &OsStr),
    ) -> Result<FileAttributes, FsError> {
        if !self.options.copies_hard_links {
            return Err(FsError::NotPermitted { what: "a hard link without the mount option `-o hardlinks=copy`" });
        }
        self.check_link_limit()?;
        let writer = self.files.session_to_sync(source);
        // While the blob is open, the masters keep its rows.
        let (source_key, blob) = self.commit_and_open(source).await?;
        let user_attributes =
            if blob.stamped_entry().has_user_attributes { Some(self.user_attributes(source).await?) } else { None };
        let user_attributes = user_attributes.map(Into::into);
        let created = self.create_entry(entry, blob.stamped_entry().hole_bytes, |key, anchoring| {
            let KeyEntry { blob: id, size_bytes, attributes, .. } = blob.entry();
            let empty = BlobCommit::of_new_empty_key(key, attributes);
            let commit = BlobCommit { extents: blob.extents(), size_bytes, digest: blob.digest(), ..empty };
            let file = FileChange { source: Some(id), ..FileChange::default() };
            while_caller_waits(self.store.commit_blob(commit, file, user_attributes.as_ref(), anchoring))
        });
        let (file, copy) = created.await?;
        if file.attributes.is_regular() {
            let recorded = self.record_link((source, caller), [(source_key, blob.entry()), copy], writer).await;
            recorded.inspect_err(|_| self.inodes.forget(file.inode, 1))?;
        }
        // The copy may get more data before the kernel has an inode to invalidate.
        Ok(FileAttributes { is_committed: false, ..file })
    }

    /// Commits what this mount has written to the file of `inode`, and opens the file's current version.
    async fn commit_and_open(&self, inode: Inode) -> Result<(Key, Arc<dyn Blob>), FsError> {
        let _held = self.names.hold_inode(inode, Turn::AfterRenames).await?;
        if let Some(session) = self.files.session_to_sync(inode) {
            let mut state = self.lock_unless_stalled(&session).await?;
            let committed = self.commit_unless_stalled(&session, &mut state).await;
            self.files.unlock_after_commit(&session, state).await;
            committed?;
        }
        let (key, entry) = match self.files.current_inode_file(inode).await.ok_or(FsError::LookAgain)? {
            InodeFile::Session(session) => (session.key(), session.stored().ok_or(FsError::NotFound)?),
            InodeFile::Committed { key, entry } => (key, entry),
        };
        let current = while_caller_waits(self.store.open(&key)).await?;
        Ok((key, current.filter(|blob| blob.entry().file == entry.file).ok_or(FsError::LookAgain)?))
    }

    /// Creates `name` in `parent` with `commit`, which must fail if its key exists. Increments the lookup count.
    async fn create_entry<F: Future<Output = Result<KeyEntry, FsError>>>(
        &self,
        (parent, name): (Inode, &OsStr),
        hole_bytes: u64,
        commit: impl FnOnce(Key, Anchoring) -> F,
    ) -> Result<(FileAttributes, (Key, KeyEntry)), FsError> {
        let _held = self.names.hold_names(&[(parent, name)]).await?;
        let key = self.names.keys_of(parent, name).await?.file()?;
        let _name = self.names.name_locks.lock(&key).await;
        if self.sessions.bound(&key).is_some() {
            return Err(FsError::Exists);
        }
        let committed = commit(key.clone(), self.names.anchoring_of_new_file((parent, name), &key)).await;
        // Also after a failure: the response may have been lost.
        self.kernel.names_changed();
        let entry = committed.map_err(stale_if_key_changed)?;
        self.names.added.record((parent, name), NameChange::Added);
        self.names.touch(parent);
        check_caller()?;
        // A reader that has found the file under a later name may already have opened it.
        let created = self.inodes.count_listed(&key, entry)?;
        self.names.limit_inodes();
        Ok((self.inodes.with_stamp(created, &StampedEntry { hole_bytes, ..entry.into() }), (key, entry)))
    }

    /// Returns the owner and group for an entry that `uid` and `gid` create in `parent`, which may be set-group-ID.
    pub(crate) fn owner_in(&self, parent: Inode, uid: u32, gid: u32) -> (u32, u32) {
        let directory = self.names.known_directory(parent).ok().map(|directory| directory.attributes);
        if let Some(directory) = directory.filter(|_| self.options.inherits_owner) {
            return (directory.uid, directory.gid);
        }
        (uid, directory.filter(|directory| directory.mode & S_ISGID != 0).map_or(gid, |directory| directory.gid))
    }

    /// Creates the directory `name` in `parent`, and increments its lookup count.
    pub(crate) async fn make_directory(
        &self,
        parent: Inode,
        name: &OsStr,
        permissions: u32,
        owner: (u32, u32),
    ) -> Result<FileAttributes, FsError> {
        if !self.options.directories {
            return Err(FsError::NotPermitted { what: "a directory without the mount option `-o directories`" });
        }
        let _held = self.names.hold_names(&[(parent, name)]).await?;
        let marker = self.names.keys_of(parent, name).await?.marker()?;
        let inherited = self.names.known_directory(parent)?.attributes.mode & S_ISGID;
        let stamp = self.names.directories.stamp();
        let attributes = new_attributes(permissions | inherited, owner.0, owner.1);
        let mut anchoring = Anchoring::from(self.names.anchor_in(parent));
        anchoring.excludes_namesake = true;
        let preparing = self.store.prepare_directory(&marker, self.options.layout);
        let (written, prepared) = tokio::join!(self.names.write_marker(&marker, attributes, anchoring), preparing);
        if let Err(error) = prepared {
            tracing::debug!(%marker, %error, "cannot prepare for the files of a new directory");
        }
        // Also after a failure: the response may have been lost.
        self.kernel.names_changed();
        let (inode, record) = self.names.directories.count_created(&DirectoryPath::of_marker(&marker), written?, stamp);
        self.names.directories.set_creator(inode, calling_command());
        self.names.added.record((parent, name), NameChange::Added);
        self.names.touch(parent);
        self.names.limit_directories();
        Ok(self.names.shown(inode, &record))
    }

    /// Creates and commits the symbolic link `name` in `parent`, and increments its lookup count. Fails if it exists.
    pub(crate) async fn make_symlink(
        &self,
        entry: (Inode, &OsStr),
        target: &[u8],
        owner: (u32, u32),
    ) -> Result<FileAttributes, FsError> {
        check_target(target)?;
        let attributes = new_attributes(0, owner.0, owner.1).into_symlink();
        self.create_entry(entry, 0, |key, anchoring| self.commit_symlink(key, anchoring, target, attributes))
            .await
            .map(|(file, _)| file)
    }

    async fn commit_symlink(
        &self,
        key: Key,
        anchoring: Anchoring,
        target: &[u8],
        attributes: Attributes,
    ) -> Result<KeyEntry, FsError> {
        // A precondition would lock the key, so that other callers got EEXIST before the link exists.
        let begin = self.store.create_blob(&key, None, Precondition::None, SegmentLayout::New(self.options.layout));
        // After an error, dropping the segment aborts it.
        let mut segment = while_caller_waits(begin).await?;
        let (mut digest, mut rows, size_bytes) = (Digest::ZERO, 0, target.len() as u64);
        for row in target.chunks(segment.layout().row_size_bytes()) {
            digest.add(&row_digest(rows, row));
            segment.write_row(rows, Bytes::copy_from_slice(row)).await?;
            rows += 1;
        }
        let extents = vec![Extent { segment: segment.id(), first_row: 0, rows, length_bytes: size_bytes }];
        let commit = BlobCommit { extents, size_bytes, digest, ..BlobCommit::of_new_empty_key(key, attributes) };
        let file = FileChange { number: segment.new_file(), ..FileChange::default() };
        let commit = BlobCommit { sealed: Some(segment.seal(&commit).await?), ..commit };
        while_caller_waits(self.store.commit_blob(commit, file, None, anchoring)).await
    }
}

fn check_target(target: &[u8]) -> Result<(), FsError> {
    if target.is_empty() || target.contains(&0) {
        return Err(FsError::InvalidArgument { why: "the target of a link must not be empty or contain NUL" });
    }
    if target.len() > LINK_TARGET_LIMIT_BYTES {
        return Err(FsError::NameTooLong { length_bytes: target.len(), limit_bytes: LINK_TARGET_LIMIT_BYTES });
    }
    Ok(())
}
