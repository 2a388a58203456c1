//! Reading and changing attributes.

use std::sync::Arc;
use std::time::Duration;

use cairn_client::{Anchoring, ClientError};
use cairn_proto::records::{AttributeMask, Key, KeyEntry, StampedEntry};
use futures_util::FutureExt;
use tokio::time::timeout;

use super::FileSystem;
use crate::filesystem::inodes::{InodeFile, SwitchCause};
use crate::filesystem::names::{DirectoryPath, Turn};
use crate::filesystem::open_files::{Handle, InitialContents, RefreshOutcome};
use crate::filesystem::posix::{
    AttributeChange, FileAttributes, FsError, Inode, NO_CALLER, calling_command, check_caller, stale_if_key_changed,
    while_caller_waits,
};
use crate::filesystem::writing::{SessionGuard, WriteSession};

/// The longest time for which the change of a directory waits for the deferred changes.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(1);

impl FileSystem {
    /// Returns the attributes of `inode` for `caller`, which is a thread ID or 0. If the key now points to another
    /// file, or a reader is pinned to an overwritten version, the last known attributes are returned.
    /// The kernel passes a handle if it needs the length for a `read` or `lseek`.
    pub(crate) async fn attributes_through(
        &self,
        inode: Inode,
        caller: u32,
        handle: Option<u64>,
    ) -> Result<FileAttributes, FsError> {
        self.failed_lookups.check(caller, inode)?;
        let _held = self.names.hold_inode(inode, Turn::AfterRenames).await?;
        if inode.is_directory() {
            return Ok(self.names.shown(inode, &self.names.current_directory(inode).await?));
        }
        if let Some(session) = self.files.session_of_inode(inode) {
            self.update_for_stat(&session).await;
        }
        let stamp = self.kernel.stamp();
        let refreshed = self.files.refresh(inode, SwitchCause::Access).await?;
        // Read before the pages are dropped, so that the size is never newer than the pages.
        let shown = self.inodes.attributes(inode)?;
        let file = match refreshed {
            RefreshOutcome::Current if !self.inodes.may_cache_attributes(inode) => {
                FileAttributes { is_committed: false, ..shown }
            }
            RefreshOutcome::Current => {
                FileAttributes { is_watched: shown.is_committed && self.kernel.is_unchanged_since(stamp), ..shown }
            }
            RefreshOutcome::Nameless => {
                // The kernel overwrites an expiry if it stores the reply to an earlier lookup afterwards.
                self.expire_name_of(inode);
                FileAttributes { has_name: false, is_committed: false, ..shown }
            }
            RefreshOutcome::LastCommit | RefreshOutcome::Overwritten => self.attributes_of_older_version(shown, caller),
        };
        let handle = handle.and_then(|handle| self.handles.get(handle).ok());
        if matches!(handle.as_deref(), Some(Handle::Reader { reader, .. }) if !reader.is_guest()) {
            self.inodes.mark_short_if_stale(inode);
            self.files.update_pages_and_length(inode).await;
        } else {
            self.files.drop_stale_pages_in_use(inode).await;
        }
        if let Some(own) = self.attributes_beside_pages((&shown, refreshed), caller, handle.as_deref()).await? {
            if own.size_bytes != shown.size_bytes {
                if handle.is_some() {
                    // `lseek` uses only the kernel's length, which belongs to the pages.
                    return Err(FsError::LookAgain);
                }
                self.kernel.discard_replies(inode).await;
            }
            return Ok(FileAttributes { inode, is_committed: false, ..own });
        }
        if self.inodes.is_renumbered_for(inode, caller) {
            return Ok(FileAttributes { shown_inode: inode, is_committed: false, ..file });
        }
        Ok(file)
    }

    /// Returns `shown`, marked as uncacheable. A thread that is writing a newer version through the same inode gets the
    /// attributes of that version instead.
    fn attributes_of_older_version(&self, shown: FileAttributes, caller: u32) -> FileAttributes {
        let inode = shown.inode;
        // The reader may have been pinned after the watch had reported the new version.
        self.expire_name_of(inode);
        match self.inodes.key(inode).and_then(|key| self.files.session_of_file(inode, &key)) {
            Some(session) if self.inodes.mark_for_foreign_writer(inode, caller) => {
                FileAttributes { inode, ..session.file_attributes() }
            }
            _ => FileAttributes { is_committed: false, ..shown },
        }
    }

    /// Makes the kernel look the name of `inode` up again, unless it has since got another inode for it.
    fn expire_name_of(&self, inode: Inode) {
        if let Some(key) = self.inodes.key(inode).filter(|key| self.inodes.inode_for_key(key) == Some(inode)) {
            self.names.expire_name(&key);
        }
    }

    /// Changes the attributes or the size of a file, or the attributes of a directory.
    pub(crate) async fn change(&self, inode: Inode, change: AttributeChange) -> Result<FileAttributes, FsError> {
        if change.size_bytes.is_some() {
            // Without a writer's handle, a truncation concerns the file that has the name now.
            if change.handle.is_none() && self.names.follow_file(inode).await? {
                return Err(FsError::LookAgain);
            }
            return Box::pin(self.change_at_known_key(inode, change)).await;
        }
        self.names.at_current_key(inode, || Box::pin(self.change_at_known_key(inode, change))).await
    }

    async fn change_at_known_key(&self, inode: Inode, change: AttributeChange) -> Result<FileAttributes, FsError> {
        // A truncation blocks writeback, for which an earlier request may be waiting.
        let _held = self.names.hold_inode(inode, Turn::BeforeRenames).await?;
        if inode.is_directory() {
            return self.change_directory(inode, &change).await;
        }
        let handle = change.handle.and_then(|handle| self.handles.get(handle).ok());
        let node = match handle.as_deref() {
            Some(Handle::Writer(writer)) => InodeFile::Session(Arc::clone(&writer.session)),
            _ => self.files.current_inode_file(inode).await.ok_or(FsError::LookAgain)?,
        };
        let changed = match node {
            InodeFile::Session(session) => self.change_session(inode, &session, &change).await?,
            InodeFile::Committed { key, entry } => self.change_committed(inode, &key, entry, &change).await?,
        };
        // The kernel sets its length to the one in this reply, so that must be the length of the version shown here.
        let shown = self.inodes.attributes(inode)?;
        self.files.drop_stale_pages_in_use(inode).await;
        let is_committed = changed.is_committed && changed.size_bytes == shown.size_bytes;
        let hole_bytes = if changed.size_bytes == shown.size_bytes { changed.hole_bytes } else { shown.hole_bytes };
        Ok(FileAttributes { inode, size_bytes: shown.size_bytes, hole_bytes, is_committed, ..changed })
    }

    async fn change_session(
        &self,
        inode: Inode,
        session: &Arc<WriteSession>,
        change: &AttributeChange,
    ) -> Result<FileAttributes, FsError> {
        let is_written = session.has_writers();
        // Register as a writer, so that the change is committed even if no handle is open.
        let is_writer = session.add_writer(NO_CALLER);
        let changed = self.change_as_writer(inode, session, change, is_writer, is_written).await;
        if is_writer && session.remove_writer() {
            self.files.finish(session).await;
        }
        if session.name().is_displaced && self.inodes.has_moved_while_open(inode) {
            // While the change is queued, lookups show the file under a key that it has left.
            while_caller_waits(self.store.settle_names().map(Ok)).await?;
            self.kernel.names_changed();
            self.names.forget_name(&session.key());
        }
        changed.map(|()| session.file_attributes())
    }

    async fn change_as_writer(
        &self,
        inode: Inode,
        session: &Arc<WriteSession>,
        change: &AttributeChange,
        is_writer: bool,
        is_written: bool,
    ) -> Result<(), FsError> {
        let mut state = session.lock().await;
        if !is_writer && (change.size_bytes.is_some() || !state.is_clean()) {
            return Err(FsError::LookAgain);
        }
        // Any length but 0 may have been computed from the version that the handle opened.
        let keeps_data = change.size_bytes.is_some_and(|size_bytes| size_bytes > 0);
        let handle = change.handle.filter(|_| keeps_data).and_then(|handle| self.handles.get(handle).ok());
        if let Some(Handle::Writer(writer)) = handle.as_deref() {
            session.check_handle(writer.role)?;
        }
        let shrinks = change.size_bytes.is_some_and(|size_bytes| size_bytes < session.file_attributes().size_bytes);
        if shrinks && self.files.separate(session) && change.handle.is_none() && session.inode() != inode {
            return Err(FsError::LookAgain);
        }
        let changed = change_locked(&mut state, change, is_written).await;
        if changed.is_ok() {
            session.mark_opened();
        }
        self.files.unlock(session, state, Some(inode)).await;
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
            if !session.is_of_file(&entry) {
                return Err(FsError::LookAgain);
            }
            if change.size_bytes.is_some() {
                self.inodes.attach(inode, &session);
            }
            // A descriptor or bind mount of an older version has no name to look up again.
            return self.change_session(inode, &session, change).await;
        }
        // The reply shows all attributes, so start from the current ones.
        let mut current =
            self.names.entry(key).await?.filter(|now| now.entry.file == entry.file).ok_or(FsError::LookAgain)?;
        if let Some(size_bytes) = change.size_bytes.filter(|size_bytes| *size_bytes != current.entry.size_bytes) {
            let (resized, hole_bytes) = self.resize_committed(inode, key, size_bytes, current.entry.size_bytes).await?;
            current = StampedEntry { hole_bytes, ..StampedEntry::committed(resized, Some(current.changed)) };
            if !change.changes_attributes() {
                return FileAttributes::from_stamped(&current);
            }
        }
        let new = self.set_attributes(key, current, change, change.mask()).await?;
        let is_current =
            self.files.show_committed(inode, key, new, SwitchCause::Access).await? == RefreshOutcome::Current;
        self.kernel.entry_changed();
        Ok(FileAttributes { is_committed: is_current, ..FileAttributes::from_stamped(&new)? })
    }

    /// Changes the attributes of a committed file, and retries if a new version is committed concurrently.
    async fn set_attributes(
        &self,
        key: &Key,
        mut current: StampedEntry,
        change: &AttributeChange,
        mask: AttributeMask,
    ) -> Result<StampedEntry, FsError> {
        loop {
            let attributes = change.apply_to(current.entry.attributes);
            let changed = while_caller_waits(self.store.set_masked_attributes(key, &current, attributes, mask)).await;
            if !matches!(changed, Err(FsError::Store(ClientError::KeyChanged { .. }))) {
                return changed.map_err(stale_if_key_changed);
            }
            let now = self.store.stamped_entry(key).await?.filter(|now| now.entry.file == current.entry.file);
            current = now.ok_or(FsError::LookAgain)?;
        }
    }

    /// Commits the file with a new length, and returns its entry and the size of its holes. Fails with
    /// [`FsError::LookAgain`] afterwards if `inode` does not show the result.
    async fn resize_committed(
        &self,
        inode: Inode,
        key: &Key,
        size_bytes: u64,
        old_size_bytes: u64,
    ) -> Result<(KeyEntry, u64), FsError> {
        let contents = match size_bytes {
            0 => InitialContents::Empty { required_inode: None },
            _ => InitialContents::Kept { overwrites: size_bytes < old_size_bytes },
        };
        let session = self.files.begin_on_existing(key, contents).await?.session;
        if !session.add_writer(NO_CALLER) {
            return Err(FsError::LookAgain);
        }
        let mut state = session.lock().await;
        let resized = resize_and_commit(&session, &mut state, size_bytes).await;
        let committed = state.final_entry().map(|(entry, _)| (entry, state.hole_bytes()));
        self.files.unlock(&session, state, Some(inode)).await;
        if session.remove_writer() {
            self.files.finish(&session).await;
        }
        resized?;
        committed.filter(|_| session.inode() == inode).ok_or(FsError::LookAgain)
    }

    /// Returns the attributes of the root directory.
    pub(crate) fn directory(&self) -> FileAttributes {
        self.names.known_directory(Inode::ROOT).expect("the root is never forgotten")
    }

    /// Loads the directory attributes that earlier mounts have stored.
    pub(crate) async fn load_directory_attributes(&self) -> Result<(), FsError> {
        self.names.update_root(None).await
    }

    /// Changes the attributes of a directory. Those of the root apply to this mount and all later mounts.
    async fn change_directory(&self, inode: Inode, change: &AttributeChange) -> Result<FileAttributes, FsError> {
        if change.size_bytes.is_some() {
            return Err(FsError::IsDirectory);
        }
        if inode != Inode::ROOT {
            return self.change_subdirectory(inode, change).await;
        }
        self.names.update_root(Some(change)).await?;
        Ok(self.directory())
    }

    /// Changes the attributes of a subdirectory.
    async fn change_subdirectory(&self, inode: Inode, change: &AttributeChange) -> Result<FileAttributes, FsError> {
        if change.changes_attributes() {
            let _paused = self.names.touches.pause().await;
            let (key, mut marker) = self.names.ensure_marker(inode, Anchoring::default()).await?;
            let record = self.names.directories.get(inode)?;
            let touched = record.stored_attributes(marker.entry.attributes);
            let mut mask =
                if change.mode.is_some() { change.mask() } else { change.mask().without(AttributeMask::MODE) };
            if touched != marker.entry.attributes {
                mask = mask.with(AttributeMask::MTIME);
            }
            marker.entry.attributes = touched;
            marker.changed = record.changed();
            // With an explicit mode, a change of the owner keeps the set-group-ID bit.
            let change = AttributeChange { mode: change.mode.or(Some(marker.entry.attributes.mode)), ..*change };
            let changed = self.set_attributes(&key, marker, &change, mask).await?;
            self.names.directories.untouch(inode);
            self.names.directories.set_marker(inode, changed);
            self.kernel.entry_changed();
            if !self.is_in_new_tree(&record.path) && timeout(SETTLE_TIMEOUT, self.store.settle_names()).await.is_err() {
                tracing::debug!(%key, "the attributes of a directory stay deferred");
            }
        }
        self.names.known_directory(inode)
    }

    /// Returns true if the caller has created the parent of `directory`. `cp -a`, `tar` and `rsync` set the attributes of
    /// a tree's top last. If that change waits for all deferred ones, the tree is final when they exit.
    fn is_in_new_tree(&self, directory: &DirectoryPath) -> bool {
        let parent = directory.split().and_then(|(parent, _)| self.names.directories.at(parent));
        parent.is_some_and(|(_, record)| record.created_by == Some(calling_command()))
    }
}

/// Applies `change` to a locked session. If `is_written` is set, a writable handle is open, so the size may be set
/// before the data is written.
async fn change_locked(
    state: &mut SessionGuard<'_>,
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
        state.change_attributes(change).await.map_err(stale_if_key_changed)?;
    }
    Ok(())
}

async fn resize_and_commit(
    session: &WriteSession,
    state: &mut SessionGuard<'_>,
    size_bytes: u64,
) -> Result<(), FsError> {
    state.check_hole(size_bytes)?;
    state.resize(size_bytes).await?;
    state.fill().await?;
    if let Err(error) = check_caller() {
        // A writer that has joined in the meantime must not commit the new length.
        return Err(state.fail(error).await);
    }
    let has_other_changes = session.was_opened();
    session.mark_opened();
    match state.commit_for_caller(0).await {
        // A call that has failed must not take effect later.
        Err(error) if !has_other_changes => Err(state.revoke(error).await),
        committed => committed,
    }
}
