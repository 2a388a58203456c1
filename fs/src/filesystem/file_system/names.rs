//! Operations on names: looking up, listing, removing and renaming.

use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Instant;

use cairn_proto::records::{ChangeTime, Key, StampedEntry};
use cairn_proto::security::Right;

use super::FileSystem;
use crate::client::ClientError;
use crate::filesystem::attributes::FileAttributes;
use crate::filesystem::blob_store::{BlobStore, OpenBlob};
use crate::filesystem::caller::{check_caller, while_caller_waits};
use crate::filesystem::directory_reader::DirectoryReader;
use crate::filesystem::file_name::{escaped_key, key_of};
use crate::filesystem::handle_table::Handle;
use crate::filesystem::inode_table::InodeFile;
use crate::filesystem::listing::{DirectoryEntry, dots};
use crate::filesystem::session::{Locked, WriteSession};
use crate::filesystem::{FsError, Inode};

/// The directory, open for reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenedDirectory {
    /// Its handle.
    pub handle: u64,
    /// The kernel may keep what is read through it.
    pub caches: bool,
    /// What the kernel kept before is still so.
    pub keeps: bool,
}

impl<S: BlobStore> FileSystem<S> {
    /// The file under `name`, for `caller` (a thread id, or 0). Counts as known to the kernel until
    /// [`FileSystem::forget`].
    pub async fn look_up(&self, name: &OsStr, caller: u32) -> Result<FileAttributes, FsError> {
        let name = key_of(name)?;
        self.keep_expecting(&name, caller).await?;
        let stamp = self.kernel.stamp();
        let (file, blob) = self.count_name(&name).await?;
        self.drop_stale_pages_in_use(file.inode).await;
        check_caller().inspect_err(|_| self.inodes.forget(file.inode, 1))?;
        if !file.is_committed {
            return Ok(file);
        }
        self.limit_inodes();
        self.recent.add(caller, file.inode, blob, tokio::time::Instant::now());
        // Decided after the inode is counted, so that a watch that is cut off now finds it in the table.
        Ok(FileAttributes { is_followed: self.kernel.is_told_since(stamp), ..file })
    }

    /// Finds the file under `name` and counts a lookup of its inode. Also returns its blob, if that was opened.
    async fn count_name(&self, name: &Key) -> Result<(FileAttributes, Option<Arc<S::Blob>>), FsError> {
        if let Some(session) = self.sessions.bound(name) {
            return Ok((self.inodes.count_session(&session)?, None));
        }
        let (found, blob) = self.find(name).await?;
        let (mut found, mut changed) =
            found.map_or((None, ChangeTime::default()), |(file, changed)| (Some(file), changed));
        let mut blob = blob.map(Arc::new);
        // The second round has a blob, so it is the last.
        loop {
            // A session may have begun while the store was asked.
            match self.sessions.bound(name).map(InodeFile::Session).or(found).ok_or(FsError::NotFound)? {
                InodeFile::Session(session) => return Ok((self.inodes.count_session(&session)?, None)),
                InodeFile::Committed { key, entry } => {
                    if let Some(file) = self.inodes.count_committed(&key, entry, blob.as_ref())? {
                        return Ok((FileAttributes { changed: self.inodes.stamp(file.inode, changed), ..file }, blob));
                    }
                    blob = self.store.open(&key).await?.map(Arc::new);
                    changed = blob.as_ref().map_or(changed, |blob| blob.stamped_entry().changed);
                    found = blob.as_ref().map(|blob| InodeFile::Committed { key, entry: blob.entry() });
                }
            }
        }
    }

    /// The caller gives back some of its look-ups of an inode.
    pub fn forget(&self, inode: Inode, lookups: u64) {
        self.inodes.forget(inode, lookups);
    }

    /// Counts an entry of a listing as looked up, and says what is known of it by now.
    pub fn remember(&self, entry: &DirectoryEntry<S>) -> Result<FileAttributes, FsError> {
        match &entry.node {
            Some(InodeFile::Session(session)) => self.inodes.count_listed_session(session),
            Some(InodeFile::Committed { key, entry: found }) => {
                let file = self.inodes.count_listed(key, *found)?;
                // An uncached reply may repeat an older version than the listed one.
                let changed =
                    if file.is_committed { self.inodes.stamp(file.inode, entry.file.changed) } else { file.changed };
                let file = FileAttributes { changed, ..file };
                self.limit_inodes();
                Ok(FileAttributes { is_followed: file.is_committed && self.kernel.is_told_since(entry.stamp), ..file })
            }
            None => Ok(entry.file),
        }
    }

    /// Opens the directory.
    pub fn open_directory(&self) -> OpenedDirectory {
        let listing = self.kernel.begin_listing(Instant::now(), self.sessions.has_live());
        let handle = self.handles.add(Handle::Directory(DirectoryReader::new(listing)));
        OpenedDirectory { handle, caches: listing.caches, keeps: listing.keeps }
    }

    /// Entries from `position` on, in key order: some of those that are left, or none at the end. Says whether their
    /// attributes are asked for too.
    pub async fn read_directory(
        &self,
        handle: u64,
        position: u64,
        with_attributes: bool,
    ) -> Result<Vec<Arc<DirectoryEntry<S>>>, FsError> {
        let handle = self.handles.get(handle)?;
        let Handle::Directory(reader) = handle.as_ref() else { return Err(FsError::NotDirectory) };
        let mut entries = dots(self.directory(), self.kernel.stamp(), position);
        let (files, read) = reader.read(&self.store, &self.sessions, position, with_attributes).await?;
        if let Some(read) = read {
            self.kernel.listing_read(reader.listing(), read);
        }
        entries.extend(files);
        Ok(entries)
    }

    /// Closes the directory.
    pub fn release_directory(&self, handle: u64) -> Result<(), FsError> {
        let handle = self.handles.remove(handle)?;
        let Handle::Directory(reader) = handle.as_ref() else { return Err(FsError::NotDirectory) };
        self.kernel.end_listing(reader.listing());
        Ok(())
    }

    /// Returns once every change of a name that was answered is durable.
    pub async fn sync_names(&self) -> Result<(), FsError> {
        while_caller_waits(self.store.sync_names()).await
    }

    /// Removes a name. A file that is being written under it goes on without a name and is never committed again.
    pub async fn unlink(&self, name: &OsStr) -> Result<(), FsError> {
        let key = self.shown_key(key_of(name)?).await?;
        let _name = self.name_locks.lock(&key).await;
        if let Some(session) = self.sessions.bound(&key) {
            return self.unlink_session(&key, &session).await;
        }
        let deleted = while_caller_waits(self.store.delete(&key)).await.map_err(of_name);
        // Also if it failed: the answer may have got lost.
        self.kernel.names_changed();
        deleted
    }

    async fn unlink_session(&self, key: &Key, session: &Arc<WriteSession<S>>) -> Result<(), FsError> {
        let mut state = session.lock().await;
        if session.key() != *key {
            return Err(FsError::LookAgain);
        }
        state.outlive_name().await;
        if state.is_in_store() {
            match while_caller_waits(self.store.delete(key)).await {
                // Someone else was faster: the name is gone as was asked.
                Ok(()) | Err(FsError::Store(ClientError::KeyNotFound { .. })) => {}
                Err(error) => return Err(error),
            }
        }
        self.lose_name(key, session, &mut state);
        Ok(())
    }

    fn lose_name(&self, key: &Key, session: &WriteSession<S>, state: &mut Locked<'_, S>) {
        state.mark_unlinked();
        self.sessions.unbind(key, session);
    }

    /// Renames a file, atomically replacing what is under `to` unless `no_replace`. Returns once the masters have applied
    /// it. A file that is being written is committed first, and its later commits use the new name.
    pub async fn rename(&self, from: &OsStr, to: &OsStr, no_replace: bool) -> Result<(), FsError> {
        let (from, to) = (self.shown_key(key_of(from)?).await?, self.shown_key(key_of(to)?).await?);
        if from == to {
            return if no_replace { Err(FsError::Exists) } else { Ok(()) };
        }
        let no_replace = no_replace || self.store.is_write_once().await?;
        // Before anything is committed for a rename that cannot succeed.
        self.store.check_rights(&from, &[Right::Read, Right::Delete]).await?;
        self.store.check_rights(&to, &[Right::Write]).await?;
        let _names = self.name_locks.lock_both(&from, &to).await;
        let (moved, replaced) = (self.sessions.bound(&from), self.sessions.bound(&to));
        if no_replace && replaced.is_some() {
            return Err(FsError::Exists);
        }
        let (mut moved_state, mut replaced_state) = lock_both(moved.as_deref(), replaced.as_deref()).await;
        if let (Some(session), Some(state)) = (&moved, &mut moved_state)
            && !session.was_opened()
            && !state.is_settled()
        {
            // It waits for an open with `O_TRUNC` that may now go to another file, so its emptiness must not be committed.
            state.fail(FsError::LookAgain).await;
        }
        // If the session has ended or failed while this waited, the name is that of a committed file.
        let moved = moved.as_ref().filter(|session| !session.is_over() && !session.has_failed());
        let mut moved_state = moved_state.filter(|_| moved.is_some());
        if let Some(state) = &mut replaced_state {
            state.outlive_name().await;
        }
        if let (Some(session), Some(state)) = (moved, &mut moved_state) {
            // The masters can only rename what is committed, and the new name must never show older bytes.
            check_caller()?;
            let committed = state.commit(0).await;
            // Reapplied appends have moved. Their pages are dropped when a reader next requests the attributes.
            self.publish(session, state, None);
            committed?;
        }
        let renamed = while_caller_waits(self.store.rename(&from, &to, no_replace)).await.map_err(of_name);
        // Also after a failure: the response may have been lost.
        self.kernel.names_changed();
        if renamed == Err(FsError::Exists) && !no_replace {
            // The masters refuse with "exists" if the right to replace is missing.
            self.store.check_rights(&to, &[Right::Delete]).await?;
        }
        renamed?;
        if let Some(state) = &mut moved_state {
            state.bind(to.clone());
        }
        self.inodes.rename(&from, &to);
        if let (Some(session), Some(state)) = (&replaced, &mut replaced_state) {
            self.lose_name(&to, session, state);
        }
        if let Some(session) = &moved {
            self.sessions.rebind(&from, &to, session);
        }
        self.forget_if_other_file(&to);
        if let Some(state) = &mut moved_state {
            // The response to the rename is cached as a rule.
            match while_caller_waits(self.entry(&to)).await {
                Ok(renamed) => state.note_rename(renamed),
                Err(error) => tracing::debug!(key = %to, %error, "cannot look up the change time of a renamed file"),
            }
        }
        Ok(())
    }

    /// Invalidates the target of a rename if the masters moved another file than the kernel did. That happens if another
    /// client had just replaced the source, and the watch does not report this mount's own rename.
    fn forget_if_other_file(&self, key: &Key) {
        let moved = self.store.known_entry(key).and_then(|entry| Inode::of_file(entry.file).ok());
        let shown = self.inodes.of_key(key).and_then(|inode| self.inodes.get(inode));
        if moved.zip(shown).is_some_and(|(moved, shown)| !shown.is_of(moved)) {
            self.forget_name(key);
        }
    }

    /// The key that the directory shows under `name`: that of the same text, or one that is shown escaped.
    async fn shown_key(&self, name: Key) -> Result<Key, FsError> {
        let Some(key) = escaped_key(&name) else { return Ok(name) };
        if self.sessions.bound(&name).is_some() || self.store.entry(&name).await?.is_some() {
            return Ok(name);
        }
        let is_shown = self.sessions.bound(&key).is_some() || self.store.entry(&key).await?.is_some();
        Ok(if is_shown { key } else { name })
    }

    /// What `name` stands for in the store: the key of that text, else the key that is shown under it. With its blob, if it
    /// is likely to be opened next and the store was asked for it.
    async fn find(&self, name: &Key) -> Result<(Option<(InodeFile<S>, ChangeTime)>, Option<S::Blob>), FsError> {
        let committed =
            |key: &Key, StampedEntry { entry, changed }| (InodeFile::Committed { key: key.clone(), entry }, changed);
        let is_asked = self.kernel.is_followed() && self.store.known_entry(name).is_none();
        if is_asked && self.recent.expects_opening() && self.store.check_rights(name, &[Right::Read]).await.is_ok() {
            if let Some(blob) = self.store.open(name).await? {
                return Ok((Some(committed(name, blob.stamped_entry())), Some(blob)));
            }
        } else if let Some(entry) = self.entry(name).await? {
            return Ok((Some(committed(name, entry)), None));
        }
        let Some(key) = escaped_key(name) else { return Ok((None, None)) };
        if let Some(session) = self.sessions.bound(&key) {
            return Ok((Some((InodeFile::Session(session), ChangeTime::default())), None));
        }
        Ok((self.entry(&key).await?.map(|entry| committed(&key, entry)), None))
    }
}

/// Both states, locked in the order of their numbers, so that two renames cannot wait for each other.
async fn lock_both<'a, S: BlobStore>(
    first: Option<&'a WriteSession<S>>,
    second: Option<&'a WriteSession<S>>,
) -> (Option<Locked<'a, S>>, Option<Locked<'a, S>>) {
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

/// A key that is missing in the store is a missing name here.
fn of_name(error: FsError) -> FsError {
    match error {
        FsError::Store(ClientError::KeyNotFound { .. }) => FsError::NotFound,
        FsError::Store(ClientError::KeyExists { .. }) => FsError::Exists,
        other => other,
    }
}
