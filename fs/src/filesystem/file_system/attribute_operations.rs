//! Reading and changing attributes.

use std::sync::Arc;

use cairn_proto::records::{Key, KeyEntry, StampedEntry};

use super::versions::Refreshed;
use super::{FileSystem, look_again};
use crate::client::ClientError;
use crate::filesystem::attributes::{AttributeChange, FileAttributes};
use crate::filesystem::blob_store::{BlobStore, OpenBlob};
use crate::filesystem::caller::{check_caller, while_caller_waits};
use crate::filesystem::handle_table::Handle;
use crate::filesystem::inode_table::{Cause, InodeFile};
use crate::filesystem::session::{Locked, WriteSession};
use crate::filesystem::{FsError, Inode, extended_attributes};

/// An operation that opens a file for itself is nobody who was told to look again.
const NO_CALLER: u32 = u32::MAX;

impl<S: BlobStore> FileSystem<S> {
    /// What `stat` shows of an inode to `caller`, a thread id or 0. One whose key leads to another file now keeps what was last
    /// known of it, and so do bytes that somebody reads although the file was written over.
    pub async fn attributes(&self, inode: Inode, caller: u32) -> Result<FileAttributes, FsError> {
        if inode == Inode::ROOT {
            return Ok(self.directory());
        }
        let stamp = self.kernel.stamp();
        let refreshed = self.refresh(inode, Cause::Access).await?;
        // Taken before the pages are dropped, so that the length is never newer than they are.
        let shown = self.inodes.attributes(inode)?;
        let file = match refreshed {
            Refreshed::Current => {
                FileAttributes { is_followed: shown.is_committed && self.kernel.is_told_since(stamp), ..shown }
            }
            Refreshed::Nameless => FileAttributes { has_name: false, is_committed: false, ..shown },
            Refreshed::LastCommit | Refreshed::Overwritten => self.attributes_of_older_version(shown, caller),
        };
        self.drop_stale_pages_in_use(inode).await;
        if self.inodes.is_renumbered_for(inode, caller) {
            return Ok(FileAttributes { shown_inode: inode, is_committed: false, ..file });
        }
        Ok(file)
    }

    /// Returns `shown`, not to be cached. A thread that writes a newer version through the same inode gets that version's.
    fn attributes_of_older_version(&self, shown: FileAttributes, caller: u32) -> FileAttributes {
        let inode = shown.inode;
        let key = self.inodes.get(inode).map(|node| node.key());
        if let Some(key) = key.as_ref().filter(|key| self.inodes.of_key(key) == Some(inode)) {
            // The reader was pinned after the watch had reported the new version.
            self.forget_name(key);
        }
        match key.and_then(|key| self.session_of_file(inode, &key)) {
            Some(session) if self.inodes.mark_for_foreign_writer(inode, caller) => {
                FileAttributes { inode, ..session.file_attributes() }
            }
            _ => FileAttributes { is_committed: false, ..shown },
        }
    }

    /// Changes attributes, the length included.
    pub async fn change(&self, inode: Inode, change: AttributeChange) -> Result<FileAttributes, FsError> {
        if inode == Inode::ROOT {
            return self.change_directory(&change).await;
        }
        let handle = change.handle.and_then(|handle| self.handles.get(handle).ok());
        let node = match handle.as_deref() {
            Some(Handle::Writer(writer)) => InodeFile::Session(Arc::clone(&writer.session)),
            _ => self.settled_node(inode).await.ok_or(FsError::LookAgain)?,
        };
        let changed = match node {
            InodeFile::Session(session) => self.change_session(inode, &session, &change).await?,
            InodeFile::Committed { key, entry } => self.change_committed(inode, &key, entry, &change).await?,
        };
        // The kernel sets its length to the one in this reply, so that must be the length of the version shown here.
        let shown = self.inodes.attributes(inode)?;
        self.drop_stale_pages_in_use(inode).await;
        let is_committed = changed.is_committed && changed.size_bytes == shown.size_bytes;
        Ok(FileAttributes { inode, size_bytes: shown.size_bytes, is_committed, ..changed })
    }

    /// An extended attribute of the last commit of a file.
    pub async fn extended_attribute(&self, inode: Inode, name: &str) -> Result<String, FsError> {
        if inode == Inode::ROOT || !extended_attributes::NAMES.contains(&name) {
            return Err(FsError::NoAttribute);
        }
        let last_commit = match self.inodes.get(inode).ok_or(FsError::LookAgain)? {
            InodeFile::Session(session) => session.lock().await.last_commit(),
            InodeFile::Committed { key, entry } => Some((key, entry.file)),
        };
        let (key, file) = last_commit.ok_or(FsError::NoAttribute)?;
        // Looked up anew each time: nodes come and go.
        let found = self.store.open(&key).await?.filter(|found| found.entry().file == file);
        found.and_then(|found| extended_attributes::value(name, &found)).ok_or(FsError::NoAttribute)
    }

    async fn change_session(
        &self,
        inode: Inode,
        session: &Arc<WriteSession<S>>,
        change: &AttributeChange,
    ) -> Result<FileAttributes, FsError> {
        let is_written = session.has_writers();
        // Counts as a writer, so that the change is committed if nobody else is there to do it.
        let is_writer = session.add_writer(NO_CALLER);
        let changed = self.change_counted(inode, session, change, is_writer, is_written).await;
        if is_writer && session.remove_writer() {
            self.finish(session).await;
        }
        changed.map(|()| session.file_attributes())
    }

    async fn change_counted(
        &self,
        inode: Inode,
        session: &Arc<WriteSession<S>>,
        change: &AttributeChange,
        is_writer: bool,
        is_written: bool,
    ) -> Result<(), FsError> {
        let mut state = session.lock().await;
        if !is_writer && (change.size_bytes.is_some() || !state.is_settled()) {
            return Err(FsError::LookAgain);
        }
        let shrinks = change.size_bytes.is_some_and(|size_bytes| size_bytes < session.file_attributes().size_bytes);
        if shrinks && self.separate(session) && change.handle.is_none() && session.inode() != inode {
            return Err(FsError::LookAgain);
        }
        let changed = change_locked(&mut state, change, is_written).await;
        if changed.is_ok() {
            session.mark_opened();
        }
        self.unlock_after_resize(session, state, inode).await;
        changed
    }

    async fn change_committed(
        &self,
        inode: Inode,
        key: &Key,
        entry: KeyEntry,
        change: &AttributeChange,
    ) -> Result<FileAttributes, FsError> {
        if let Some(session) = self.sessions.bound(key) {
            if !session.is_of_file(&entry) || (change.size_bytes.is_some() && !self.inodes.attach(inode, &session)) {
                return Err(FsError::LookAgain);
            }
            // A descriptor of an older version has no name to look up again.
            return self.change_session(inode, &session, change).await;
        }
        // All attributes are set together, and those that other clients changed in the meantime must stay.
        let mut current =
            self.entry(key).await?.filter(|now| now.entry.file == entry.file).ok_or(FsError::LookAgain)?;
        if let Some(size_bytes) = change.size_bytes.filter(|size_bytes| *size_bytes != current.entry.size_bytes) {
            let resized = self.resize_committed(inode, key, size_bytes, current.entry.size_bytes).await?;
            current = StampedEntry::committed(resized, Some(current.changed));
            if !change.changes_attributes() {
                return FileAttributes::of_stamped(&current);
            }
        }
        let new = self.set_attributes(key, current, change).await?;
        let is_current = self.show_committed(inode, key, new, Cause::Access).await? == Refreshed::Current;
        self.kernel.entry_changed();
        Ok(FileAttributes { is_committed: is_current, ..FileAttributes::of_stamped(&new)? })
    }

    /// Changes the attributes of a file, whatever is written to it meanwhile.
    async fn set_attributes(
        &self,
        key: &Key,
        mut current: StampedEntry,
        change: &AttributeChange,
    ) -> Result<StampedEntry, FsError> {
        loop {
            let attributes = change.applied_to(current.entry.attributes);
            let changed = while_caller_waits(self.store.set_attributes_stamped(key, &current, attributes)).await;
            if !matches!(changed, Err(FsError::Store(ClientError::KeyChanged { .. }))) {
                return changed.map_err(look_again);
            }
            let now = self.store.stamped_entry(key).await?.filter(|now| now.entry.file == current.entry.file);
            current = now.ok_or(FsError::LookAgain)?;
        }
    }

    /// Commits the file with a new length. Fails with [`FsError::LookAgain`] afterwards if `inode` does not show the result.
    async fn resize_committed(
        &self,
        inode: Inode,
        key: &Key,
        size_bytes: u64,
        old_size_bytes: u64,
    ) -> Result<KeyEntry, FsError> {
        let session = self.begin_over(key, size_bytes == 0, size_bytes < old_size_bytes).await?.session;
        if !session.add_writer(NO_CALLER) {
            return Err(FsError::LookAgain);
        }
        let mut state = session.lock().await;
        let resized = resize_and_commit(&session, &mut state, size_bytes).await;
        let committed = state.left().map(|(entry, _)| entry);
        self.unlock_after_resize(&session, state, inode).await;
        if session.remove_writer() {
            self.finish(&session).await;
        }
        resized?;
        committed.filter(|_| session.inode() == inode).ok_or(FsError::LookAgain)
    }
}

/// `is_written`: a writable handle is open, so a new length may be set before its bytes are written.
async fn change_locked<S: BlobStore>(
    state: &mut Locked<'_, S>,
    change: &AttributeChange,
    is_written: bool,
) -> Result<(), FsError> {
    if let Some(size_bytes) = change.size_bytes {
        if !is_written {
            state.check_hole(size_bytes)?;
        }
        state.resize(size_bytes).await?;
    }
    if change.changes_attributes() {
        state.change_attributes(change).await.map_err(look_again)?;
    }
    Ok(())
}

async fn resize_and_commit<S: BlobStore>(
    session: &WriteSession<S>,
    state: &mut Locked<'_, S>,
    size_bytes: u64,
) -> Result<(), FsError> {
    state.check_hole(size_bytes)?;
    state.resize(size_bytes).await?;
    state.fill().await?;
    if let Err(error) = check_caller() {
        // A writer that has joined in the meantime must not commit the new length.
        return Err(state.fail(error).await);
    }
    session.mark_opened();
    state.commit(0).await
}
