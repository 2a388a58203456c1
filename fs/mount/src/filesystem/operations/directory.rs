//! Operations on the entries of a directory (lookup, listing, unlink, rename), and the root's own attributes.

use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Instant;

use cairn_client::{ClientError, DirectoryChange};
use cairn_proto::records::{Attributes, Key, StampedEntry};
use cairn_proto::security::Right;
use nix::libc::S_ISGID;

use super::FileSystem;
use super::names::NamedKeys;
use super::subdirectories::NamedObject;
use crate::filesystem::inodes::InodeFile;
use crate::filesystem::names::{
    DirectoryEntry, DirectoryPath, DirectoryReader, ListedObject, ListingScope, Turn, dots, split_key,
};
use crate::filesystem::open_files::Handle;
use crate::filesystem::posix::{AttributeChange, FileAttributes, FsError, Inode, check_caller, while_caller_waits};
use crate::filesystem::store::{BlobStore, OpenBlob};
use crate::filesystem::writing::{SessionGuard, WriteSession};

/// The result of opening a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenedDirectory {
    /// The directory handle.
    pub handle: u64,
    /// Whether the kernel may cache the listing that is read through this handle.
    pub caches: bool,
    /// Whether the listing that the kernel cached earlier is still valid.
    pub keeps: bool,
}

/// The file that a name refers to.
enum FoundFile<S: BlobStore> {
    Committed(Key, StampedEntry),
    Session(Arc<WriteSession<S>>),
}

impl<S: BlobStore> FileSystem<S> {
    /// Works like [`FileSystem::lookup_in`], in the root directory.
    pub async fn lookup(&self, name: &OsStr, caller: u32) -> Result<FileAttributes, FsError> {
        self.lookup_in(Inode::ROOT, name, caller).await
    }

    /// Looks up `name` in `parent` for `caller`, which is a thread ID or 0. Increments the inode's lookup count, which
    /// [`FileSystem::forget`] decrements.
    pub async fn lookup_in(&self, parent: Inode, name: &OsStr, caller: u32) -> Result<FileAttributes, FsError> {
        let held = self.hold_names(&[(parent, name)]).await?;
        let keys = match self.keys_of(parent, name).await {
            Err(FsError::InvalidName { .. }) if self.features.directories => return Err(FsError::NotFound),
            keys => keys?,
        };
        if let Some(key) = &keys.file {
            self.release_vacated_key(key).await?;
            if let Some(session) = self.sessions.bound(key) {
                self.update_for_stat(&session).await;
            }
            self.renew_expected_open(key, caller).await?;
        }
        let stamp = self.kernel.stamp();
        let (file, blob) = self.lookup_and_count(&keys).await?;
        drop(held);
        if file.inode.is_directory() {
            return check_caller().map(|()| file).inspect_err(|_| self.forget(file.inode, 1));
        }
        self.drop_stale_pages_in_use(file.inode).await;
        check_caller().inspect_err(|_| self.inodes.forget(file.inode, 1))?;
        if !file.is_committed {
            return Ok(file);
        }
        self.limit_inodes();
        self.recent.add(caller, file.inode, blob, tokio::time::Instant::now());
        // Checked after the lookup is counted, so that a watch that disconnects now finds the inode in the table.
        Ok(FileAttributes { is_watched: self.kernel.is_unchanged_since(stamp) && !keys.is_shadowed, ..file })
    }

    /// Finds the file or directory with `keys` and increments the lookup count of its inode. Also returns a file's blob
    /// if it was opened.
    async fn lookup_and_count(&self, keys: &NamedKeys) -> Result<(FileAttributes, Option<Arc<S::Blob>>), FsError> {
        if let Some(session) = keys.file.as_ref().and_then(|key| self.sessions.bound(key)) {
            return Ok((self.inodes.count_session(&session)?, None));
        }
        let fetched = match &keys.marker {
            Some(marker) => match self.find_directory_or_file(marker).await? {
                NamedObject::Directory(directory) => return Ok((directory, None)),
                NamedObject::File(file) => Some(file),
            },
            None => None,
        };
        let name = keys.file.as_ref().ok_or(FsError::NotFound)?;
        let (mut found, blob) = match fetched {
            Some(file) => (file.map(|stamped| FoundFile::Committed(name.clone(), stamped)), None),
            None => self.find(name).await?,
        };
        let mut blob = blob.map(Arc::new);
        if let Some(FoundFile::Committed(key, stamped)) = &found {
            self.fetch_session(key, stamped.entry.file).await?;
        }
        // The second iteration has a blob, so the loop runs at most twice.
        loop {
            // A session may have started during the store request.
            match self.sessions.bound(name).map(FoundFile::Session).or(found).ok_or(FsError::NotFound)? {
                FoundFile::Session(session) => return Ok((self.inodes.count_session(&session)?, None)),
                FoundFile::Committed(key, stamped) => {
                    if let Some(file) = self.inodes.count_committed(&key, stamped.entry, blob.as_ref())? {
                        return Ok((self.inodes.with_stamp(file, &stamped), blob));
                    }
                    blob = self.store.open(&key).await?.map(Arc::new);
                    found = blob.as_ref().map(|blob| FoundFile::Committed(key, blob.stamped_entry()));
                }
            }
        }
    }

    /// Decrements the lookup count of `inode` by `lookups`.
    pub fn forget(&self, inode: Inode, lookups: u64) {
        if inode.is_directory() { self.directories.forget(inode, lookups) } else { self.inodes.forget(inode, lookups) }
    }

    /// Increments the lookup count of a listed entry, and returns its latest known attributes.
    pub fn count_listed_entry(&self, entry: &DirectoryEntry<S>) -> Result<FileAttributes, FsError> {
        match &entry.object {
            ListedObject::File(InodeFile::Session(session)) => self.inodes.count_listed_session(session),
            ListedObject::File(InodeFile::Committed { key, entry: found }) => {
                let file = self.inodes.count_listed(&self.listed_key(entry, key)?, *found)?;
                // An uncached reply may repeat an older version than the listed one.
                let listed =
                    StampedEntry { changed: entry.file.changed, hole_bytes: entry.file.hole_bytes, ..(*found).into() };
                let file = if file.is_committed { self.inodes.with_stamp(file, &listed) } else { file };
                self.limit_inodes();
                Ok(FileAttributes {
                    is_watched: file.is_committed
                        && entry.stamp.is_some_and(|stamp| self.kernel.is_unchanged_since(stamp)),
                    ..file
                })
            }
            ListedObject::Directory { marker, found, stamp } => {
                let path = DirectoryPath::of_marker(&self.listed_key(entry, marker)?);
                self.fetch_directory(&path, *found, *stamp);
                let (inode, record) = self.directories.count_found(&path, *found, *stamp);
                self.limit_directories();
                Ok(self.shown(inode, &record))
            }
            ListedObject::Dot => Ok(entry.file),
        }
    }

    /// Returns the current form of a listed key, whose directory may have been renamed since it was fetched.
    fn listed_key(&self, entry: &DirectoryEntry<S>, key: &Key) -> Result<Key, FsError> {
        let (directory, listed_under) = &entry.parent;
        if *directory == Inode::ROOT {
            return Ok(key.clone());
        }
        self.checked_key(&listed_under.moved(key.as_str(), &self.directories.get(*directory)?.path))
    }

    /// Opens the root directory.
    pub fn open_directory(&self) -> OpenedDirectory {
        self.open_directory_at(Inode::ROOT)
    }

    /// Opens a directory.
    pub fn open_directory_at(&self, inode: Inode) -> OpenedDirectory {
        let listing = self.kernel.begin_listing(inode, Instant::now(), self.sessions.has_live());
        let handle = self.handles.add(Handle::Directory(Box::new(DirectoryReader::new(inode, listing))));
        OpenedDirectory { handle, caches: listing.caches, keeps: listing.keeps }
    }

    /// Returns the next entries from `position` on, in key order, or none at the end of the directory.
    /// `with_attributes` is true for a READDIRPLUS request.
    pub async fn read_directory(
        &self,
        handle: u64,
        position: u64,
        with_attributes: bool,
    ) -> Result<Vec<Arc<DirectoryEntry<S>>>, FsError> {
        let handle = self.handles.get(handle)?;
        let Handle::Directory(reader) = handle.as_ref() else { return Err(FsError::NotDirectory) };
        let inode = reader.directory();
        self.update_path(inode).await?;
        let _held = self.hold_inode(inode, Turn::AfterRenames).await?;
        let path = self.directories.path(inode)?;
        let parent = path.split().and_then(|(parent, _)| self.directories.inode_at(parent)).unwrap_or(Inode::ROOT);
        let mut entries = dots(self.known_directory(inode)?, parent, position);
        let scope = ListingScope {
            store: &self.store,
            sessions: &self.sessions,
            directories: self.features.directories.then_some(&self.directories),
            inode,
            path,
        };
        let (files, read) = reader.read(&scope, position, with_attributes).await?;
        if let Some(read) = read {
            self.kernel.listing_read(reader.listing(), read);
        }
        entries.extend(files);
        Ok(entries)
    }

    /// Closes a directory.
    pub fn release_directory(&self, handle: u64) -> Result<(), FsError> {
        let handle = self.handles.remove(handle)?;
        let Handle::Directory(reader) = handle.as_ref() else { return Err(FsError::NotDirectory) };
        self.kernel.end_listing(reader.listing());
        Ok(())
    }

    /// Waits until all acknowledged attribute changes are durable, and stores the modification times of
    /// directories.
    pub async fn sync_names(&self) -> Result<(), FsError> {
        while_caller_waits(self.store.sync_names()).await?;
        while_caller_waits(self.touches.flush()).await
    }

    /// Works like [`FileSystem::unlink_in`], in the root directory.
    pub async fn unlink(&self, name: &OsStr) -> Result<(), FsError> {
        self.unlink_in(Inode::ROOT, name).await
    }

    /// Deletes a file. If the file is being written, its handles keep working, but it is never committed again.
    pub async fn unlink_in(&self, parent: Inode, name: &OsStr) -> Result<(), FsError> {
        let _held = self.hold_names(&[(parent, name)]).await?;
        let keys = self.keys_of(parent, name).await?;
        let key = self.existing_key(&keys).await?;
        self.keep_directory(parent).await?;
        self.unlink_key(&key).await?;
        self.file_removed(parent, &keys).await
    }

    async fn unlink_key(&self, key: &Key) -> Result<(), FsError> {
        let _name = self.name_locks.lock(key).await;
        self.release_vacated_key(key).await?;
        if let Some(session) = self.sessions.bound(key) {
            return self.unlink_session(key, &session).await;
        }
        let deleted = while_caller_waits(self.store.delete(key)).await.map_err(map_key_error);
        // Also after a failure: the response may have been lost.
        self.kernel.names_changed();
        deleted
    }

    async fn unlink_session(&self, key: &Key, session: &Arc<WriteSession<S>>) -> Result<(), FsError> {
        let mut state = session.lock().await;
        if session.key() != *key {
            return Err(FsError::LookAgain);
        }
        state.keep_last_commit().await;
        if state.is_in_store() {
            match while_caller_waits(self.store.delete(key)).await {
                // Another client deleted the key first, which has the same result.
                Ok(()) | Err(FsError::Store(ClientError::KeyNotFound { .. })) => {}
                Err(error) => return Err(error),
            }
        }
        self.unlink_locally(session, &mut state);
        Ok(())
    }

    fn unlink_locally(&self, session: &WriteSession<S>, state: &mut SessionGuard<'_, S>) {
        state.mark_unlinked();
        self.sessions.unbind(session);
    }

    /// Renames a file in the root directory. See [`FileSystem::rename_in`].
    pub async fn rename(&self, from: &OsStr, to: &OsStr, no_replace: bool) -> Result<(), FsError> {
        self.rename_file((Inode::ROOT, from), (Inode::ROOT, to), no_replace).await
    }

    /// Renames a file or a directory, atomically replacing what is under `to` unless `no_replace`. Returns once the
    /// masters have applied it. A file that is being written is committed first, and its later commits use the new name.
    pub async fn rename_in(
        &self,
        from: (Inode, &OsStr),
        to: (Inode, &OsStr),
        no_replace: bool,
    ) -> Result<DirectoryChange, FsError> {
        let paths = || [from.0, to.0].map(|parent| self.directories.path(parent).ok());
        let known = paths();
        let renamed = self.rename_at_known_paths(from, to, no_replace).await;
        if !matches!(renamed, Err(FsError::NotFound | FsError::LookAgain)) {
            return renamed;
        }
        for parent in [from.0, to.0] {
            let _held = self.hold_inode(parent, Turn::AfterRenames).await?;
            self.follow_directory(parent).await?;
        }
        if paths() == known { renamed } else { self.rename_at_known_paths(from, to, no_replace).await }
    }

    async fn rename_at_known_paths(
        &self,
        from: (Inode, &OsStr),
        to: (Inode, &OsStr),
        no_replace: bool,
    ) -> Result<DirectoryChange, FsError> {
        match self.rename_directory(from, to, no_replace).await? {
            Some(renamed) => Ok(renamed),
            None => self.rename_file(from, to, no_replace).await.map(|()| DirectoryChange::Done),
        }
    }

    async fn rename_file(&self, from: (Inode, &OsStr), to: (Inode, &OsStr), no_replace: bool) -> Result<(), FsError> {
        let _held = self.hold_names(&[from, to]).await?;
        let (source, target) = (self.keys_of(from.0, from.1).await?, self.keys_of(to.0, to.1).await?);
        let (old, new) = (self.existing_key(&source).await?, self.existing_key(&target).await?);
        if from.0 != to.0 {
            self.keep_directory(from.0).await?;
        }
        self.rename_key(old, (to.0, new), no_replace).await?;
        self.touch(to.0);
        self.file_removed(from.0, &source).await
    }

    async fn rename_key(&self, from: Key, (parent, to): (Inode, Key), no_replace: bool) -> Result<(), FsError> {
        if from == to {
            return if no_replace { Err(FsError::Exists) } else { Ok(()) };
        }
        let no_replace = no_replace || self.store.is_write_once().await?;
        // Before anything is committed for a rename that cannot succeed.
        self.store.check_rights(&from, &[Right::Read, Right::Delete]).await?;
        self.store.check_rights(&to, &[Right::Write]).await?;
        let _names = self.name_locks.lock_both(&from, &to).await;
        self.release_vacated_key(&from).await?;
        // The target's session is discarded below, so the target must still be its file.
        if let Some(session) = self.sessions.bound(&to) {
            self.follow_session(&session).await?;
        }
        let (moved, replaced) = (self.sessions.bound(&from), self.sessions.bound(&to));
        if moved.as_ref().zip(replaced.as_ref()).is_some_and(|(moved, replaced)| Arc::ptr_eq(moved, replaced)) {
            // Another client has just made the same rename.
            return Err(FsError::NotFound);
        }
        if no_replace && replaced.is_some() {
            return Err(FsError::Exists);
        }
        let (mut moved_state, mut replaced_state) = lock_both(moved.as_deref(), replaced.as_deref()).await;
        if let (Some(session), Some(state)) = (&moved, &mut moved_state)
            && !session.was_opened()
            && !state.is_clean()
        {
            // It waits for an open with `O_TRUNC` that may now go to another file, so its emptiness must not be
            // committed.
            state.fail(FsError::LookAgain).await;
        }
        // If the session ended or failed during the wait, the name refers to a committed file.
        let moved = moved.as_ref().filter(|session| !session.has_ended() && !session.has_failed());
        let mut moved_state = moved_state.filter(|_| moved.is_some());
        if let Some(state) = &mut replaced_state {
            state.keep_last_commit().await;
        }
        if let (Some(session), Some(state)) = (moved, &mut moved_state) {
            // The masters can only rename what is committed, and the new name must never show older bytes.
            check_caller()?;
            let committed = state.commit(0).await;
            // Reapplied appends have moved. Their pages are dropped when a reader next requests the attributes.
            self.publish(session, state, None);
            committed?;
        }
        let renamed = self.store.rename_into(&from, &to, no_replace, self.marker_number(parent));
        let renamed = while_caller_waits(renamed).await.map_err(map_key_error);
        if let Err(FsError::Store(ClientError::KeyChanged { .. })) = renamed {
            self.directories.outdate(split_key(to.as_str()).0, |_| true);
            return Err(FsError::LookAgain);
        }
        // Also after a failure: the response may have been lost.
        self.kernel.names_changed();
        if renamed == Err(FsError::Exists) && !no_replace {
            // The masters refuse with "exists" if the right to replace is missing.
            self.store.check_rights(&to, &[Right::Delete]).await?;
        }
        renamed?;
        self.inodes.rename(&from, &to);
        if let (Some(session), Some(state)) = (&replaced, &mut replaced_state) {
            self.unlink_locally(session, state);
        }
        if let Some(session) = &moved {
            self.sessions.rebind(&to, session);
        }
        self.forget_if_other_file(&to);
        if let Some(state) = &mut moved_state {
            // The client has usually cached the entry from the rename's response.
            match while_caller_waits(self.entry(&to)).await {
                Ok(renamed) => state.note_rename(renamed),
                Err(error) => tracing::debug!(key = %to, %error, "cannot look up the change time of a renamed file"),
            }
        }
        Ok(())
    }

    /// Invalidates the target of a rename if the masters moved a different file than the kernel did. That happens if
    /// another client had just replaced the source, because the watch does not report this mount's own rename.
    fn forget_if_other_file(&self, key: &Key) {
        let moved = self.store.known_stamped_entry(key).and_then(|known| Inode::of_file(known.entry.file).ok());
        let shown = self.inodes.inode_for_key(key).and_then(|inode| self.inodes.get(inode));
        if moved.zip(shown).is_some_and(|(moved, shown)| !shown.is_of(moved)) {
            self.forget_name(key);
        }
    }

    /// Finds the file under `name`, trying the key with the same text first and then the unescaped key. Also returns
    /// the blob if it was fetched because an open is likely to follow.
    async fn find(&self, name: &Key) -> Result<(Option<FoundFile<S>>, Option<S::Blob>), FsError> {
        let committed = |key: &Key, stamped| FoundFile::Committed(key.clone(), stamped);
        let is_asked = self.kernel.is_watched() && self.store.known_stamped_entry(name).is_none();
        if is_asked && self.recent.predicts_open() && self.store.check_rights(name, &[Right::Read]).await.is_ok() {
            if let Some(blob) = self.store.open(name).await? {
                return Ok((Some(committed(name, blob.stamped_entry())), Some(blob)));
            }
        } else if let Some(entry) = self.entry(name).await? {
            return Ok((Some(committed(name, entry)), None));
        }
        let Some(key) = self.escaped_key(name) else { return Ok((None, None)) };
        if let Some(session) = self.sessions.bound(&key) {
            return Ok((Some(FoundFile::Session(session)), None));
        }
        Ok((self.entry(&key).await?.map(|entry| committed(&key, entry)), None))
    }

    /// Returns the attributes of the root directory.
    pub fn directory(&self) -> FileAttributes {
        self.known_directory(Inode::ROOT).expect("the root is never forgotten")
    }

    /// Fails if directories are enabled but the store does not support them.
    pub async fn check_features(&self) -> Result<(), FsError> {
        if self.features.directories { Ok(self.store.check_directories().await?) } else { Ok(()) }
    }

    /// Loads the directory attributes that earlier mounts have stored.
    pub async fn load_directory_attributes(&self) -> Result<(), FsError> {
        let _turn = self.directory_update_lock.lock().await;
        let kept = self.store.directory().await?;
        *self.directory.lock() = kept.with_defaults(self.default_directory_attributes());
        Ok(())
    }

    /// Changes the attributes of a directory. Those of the root apply to this mount and all later mounts.
    pub(super) async fn change_directory(
        &self,
        inode: Inode,
        change: &AttributeChange,
    ) -> Result<FileAttributes, FsError> {
        if change.size_bytes.is_some() {
            return Err(FsError::IsDirectory);
        }
        if inode != Inode::ROOT {
            return self.change_subdirectory(inode, change).await;
        }
        {
            let _turn = self.directory_update_lock.lock().await;
            let changed = self.store.directory().await?.with_change(change);
            self.store.set_directory(changed).await?;
            *self.directory.lock() = changed.with_defaults(self.default_directory_attributes());
        }
        if change.mtime.is_some() {
            self.directories.untouch(Inode::ROOT);
        }
        Ok(self.directory())
    }

    /// Works like [`FileSystem::owner_in`], in the root directory.
    pub fn owner_for_new_file(&self, uid: u32, gid: u32) -> (u32, u32) {
        self.owner_in(Inode::ROOT, uid, gid)
    }

    /// Returns the owner and group for an entry that `uid` and `gid` create in `parent`, which may be set-group-ID.
    pub fn owner_in(&self, parent: Inode, uid: u32, gid: u32) -> (u32, u32) {
        let directory = self.known_directory(parent).ok().map(|directory| directory.attributes);
        (uid, directory.filter(|directory| directory.mode & S_ISGID != 0).map_or(gid, |directory| directory.gid))
    }

    pub(super) fn default_directory_attributes(&self) -> Attributes {
        let options = &self.options;
        Attributes { mode: options.directory_mode, uid: options.uid, gid: options.gid, ..Attributes::default() }
    }
}

/// Locks both sessions in the order of their numbers, so that two renames cannot deadlock.
async fn lock_both<'a, S: BlobStore>(
    first: Option<&'a WriteSession<S>>,
    second: Option<&'a WriteSession<S>>,
) -> (Option<SessionGuard<'a, S>>, Option<SessionGuard<'a, S>>) {
    match (first, second) {
        (Some(first), Some(second)) if first.number() < second.number() => {
            let first = first.lock().await;
            (Some(first), Some(second.lock().await))
        }
        (Some(first), Some(second)) => {
            let second = second.lock().await;
            (Some(first.lock().await), Some(second))
        }
        (Some(first), None) => (Some(first.lock().await), None),
        (None, Some(second)) => (None, Some(second.lock().await)),
        (None, None) => (None, None),
    }
}

/// Maps the store's errors for a missing or existing key to the corresponding file errors.
fn map_key_error(error: FsError) -> FsError {
    match error {
        FsError::Store(ClientError::KeyNotFound { .. }) => FsError::NotFound,
        FsError::Store(ClientError::KeyExists { .. }) => FsError::Exists,
        other => other,
    }
}
