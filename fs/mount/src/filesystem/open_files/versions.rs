//! Moves inodes to new versions of their files, and drops the pages that this makes stale.

use std::sync::Arc;

use cairn_proto::records::{Key, StampedEntry};

use super::OpenFiles;
use super::handles::Writer;
use crate::filesystem::inodes::{InodeFile, Reader, SwitchCause, VersionSwitch};
use crate::filesystem::posix::{FsError, Inode};
use crate::filesystem::writing::{SessionGuard, WriteSession};

/// The version that an inode shows after [`OpenFiles::refresh`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RefreshOutcome {
    /// The current version.
    Current,
    /// The last commit, while a session writes a newer version under another inode.
    LastCommit,
    /// An overwritten version that a handle still needs.
    Overwritten,
    /// The last known version of a file that is no longer under its key.
    Nameless,
}

impl OpenFiles {
    /// Returns the version that `inode` shows. If its session is ending, waits for that first.
    pub(crate) async fn current_inode_file(&self, inode: Inode) -> Option<InodeFile> {
        match self.inodes.get(inode)? {
            InodeFile::Session(session) if session.has_ended() => {
                drop(session.lock().await);
                self.inodes.get(inode)
            }
            node => Some(node),
        }
    }

    /// Returns the session that writes the file of `inode`.
    pub(crate) fn session_of_inode(&self, inode: Inode) -> Option<Arc<WriteSession>> {
        match self.inodes.get(inode)? {
            InodeFile::Session(session) => Some(session),
            InodeFile::Committed { key, .. } => self.session_of_file(inode, &key),
        }
    }

    /// Returns the session under `key` if it writes the file of `inode`.
    pub(crate) fn session_of_file(&self, inode: Inode, key: &Key) -> Option<Arc<WriteSession>> {
        self.sessions.bound(key).filter(|session| self.inodes.home(session.inode()) == self.inodes.home(inode))
    }

    /// Returns the session that writes the file of `inode`. Ignores a session that no writer has opened yet, because it
    /// has nothing to commit.
    pub(crate) fn session_to_sync(&self, inode: Inode) -> Option<Arc<WriteSession>> {
        self.session_of_inode(inode).filter(|session| session.was_opened())
    }

    /// Makes `inode` show the current version of its file, unless a pinned reader prevents it. The caller must drop the
    /// stale pages before the kernel gets the new length.
    pub(crate) async fn refresh(&self, inode: Inode, cause: SwitchCause) -> Result<RefreshOutcome, FsError> {
        let node = self.current_inode_file(inode).await.ok_or(FsError::LookAgain)?;
        let is_final = |session: &WriteSession| !session.file_attributes().has_name;
        let is_live = |session: &WriteSession| !session.has_failed() && !session.has_ended();
        if matches!(&node, InodeFile::Session(session) if is_live(session) || is_final(session)) {
            return Ok(RefreshOutcome::Current);
        }
        let key = node.key();
        let written = self.session_of_file(inode, &key);
        if written.as_ref().is_some_and(|session| self.inodes.attach(inode, session)) {
            return Ok(RefreshOutcome::Current);
        }
        let entry = match cause {
            SwitchCause::Access => self.names.entry(&key).await?,
            SwitchCause::Lock => self.store.stamped_entry(&key).await?,
        };
        let is_of_file = |found: &StampedEntry| Inode::of_file(found.entry.file).is_ok_and(|home| node.is_of(home));
        let Some(entry) = entry.filter(is_of_file) else { return Ok(RefreshOutcome::Nameless) };
        Ok(match self.show_committed(inode, &key, entry, cause).await? {
            RefreshOutcome::Current if written.is_some() => RefreshOutcome::LastCommit,
            // A session started on this inode during the store request.
            RefreshOutcome::Overwritten if matches!(self.inodes.get(inode), Some(InodeFile::Session(new)) if is_live(&new)) => {
                RefreshOutcome::Current
            }
            refreshed => refreshed,
        })
    }

    /// Makes `inode` show `found` or a later version of the same file, unless a pinned reader prevents it.
    pub(crate) async fn show_committed(
        &self,
        inode: Inode,
        key: &Key,
        mut found: StampedEntry,
        cause: SwitchCause,
    ) -> Result<RefreshOutcome, FsError> {
        let entry = found.entry;
        let mut switch = self.inodes.show(inode, key, entry, None, cause);
        if switch == VersionSwitch::NeedsBlob {
            let blob = self.store.open(key).await?.filter(|blob| blob.entry().file == entry.file);
            let Some(blob) = blob else { return Ok(RefreshOutcome::Nameless) };
            switch = self.inodes.show(inode, key, blob.entry(), Some(&blob), cause);
            found = blob.stamped_entry();
        }
        if switch == VersionSwitch::Occupied {
            return Ok(RefreshOutcome::Overwritten);
        }
        self.inodes.record_stamp(inode, &found);
        Ok(RefreshOutcome::Current)
    }

    /// Moves `session` to a new inode if a pinned reader shares its current inode. Must be called before overwriting
    /// data. Returns true if there was such a reader.
    pub(crate) fn separate(&self, session: &Arc<WriteSession>) -> bool {
        let is_separated = self.inodes.prepare_overwrite(session);
        if is_separated {
            self.names.expire_name(&session.key());
        }
        is_separated
    }

    /// Moves a lock holder's reader to the current version if this mount has overwritten its own. If that is impossible,
    /// its reads fail.
    pub(crate) async fn show_overwrites(&self, inode: Inode, reader: &Reader) {
        if !self.inodes.unpin_if_overwritten_here(inode) {
            return;
        }
        if let Err(error) = Box::pin(self.refresh(inode, SwitchCause::Lock)).await {
            tracing::warn!(%inode, %error, "cannot move a lock holder's handle to the current version; reopen the file");
            self.inodes.mark_reader_stale(inode, reader);
        }
        self.drop_stale_pages_in_use(inode).await;
    }

    /// Passes the changes made under `state` to the inode table. Must be called before the lock is released, so that no
    /// request sees a new length without its stale pages. `cached` is an inode whose pages the kernel has updated
    /// itself. Returns the inodes that have stale pages in use.
    pub(crate) fn publish(
        &self,
        session: &Arc<WriteSession>,
        state: &mut SessionGuard<'_>,
        cached: Option<Inode>,
    ) -> Vec<Inode> {
        let Some(change) = state.take_change() else { return Vec::new() };
        let has_moved_appends = !change.overwrites && change.from < change.size_before;
        if has_moved_appends && self.inodes.fail_readers_of_moved_bytes(session, change.from) {
            tracing::warn!(
                key = %session.key(),
                "another client's appends were stored before uncommitted ones that a program has read here; its \
                 further reads fail, because they would miss and repeat bytes; open the file again"
            );
        }
        let (is_separated, outdated) = self.inodes.apply_change(session, change, cached);
        if is_separated {
            self.names.expire_name(&session.key());
        }
        outdated
    }

    /// Publishes the changes made under `state`, releases the lock, and drops the stale pages.
    ///
    /// A request that changed the file size passes its inode as `cached`. The kernel truncates those pages itself and
    /// blocks mapped writes until it has the reply, so dropping them here could deadlock.
    pub(crate) async fn unlock(&self, session: &Arc<WriteSession>, mut state: SessionGuard<'_>, cached: Option<Inode>) {
        let outdated = self.publish(session, &mut state, cached);
        drop(state);
        self.budget.notify_idle();
        for inode in outdated {
            self.drop_stale_pages_in_use(inode).await;
        }
    }

    pub(crate) async fn unlock_after_commit(&self, session: &Arc<WriteSession>, mut state: SessionGuard<'_>) {
        let outdated = self.publish_commit(session, &mut state).await;
        drop(state);
        self.budget.notify_idle();
        for inode in outdated {
            self.drop_stale_pages_in_use(inode).await;
        }
    }

    /// Works like [`Self::publish`] after a commit.
    pub(super) async fn publish_commit(&self, session: &Arc<WriteSession>, state: &mut SessionGuard<'_>) -> Vec<Inode> {
        let outdated = self.publish(session, state, None);
        // Pinned readers must keep the appended bytes even if the key is later replaced or deleted.
        if let (_, true) = self.inodes.readers_of(session) {
            self.pin_commit_for_readers(session, state).await;
        }
        outdated
    }

    /// Opens the last commit for the readers of `session`. If that fails, the readers keep their current blob.
    pub(super) async fn pin_commit_for_readers(&self, session: &WriteSession, state: &mut SessionGuard<'_>) {
        if !state.is_clean() {
            return;
        }
        match state.pin_last_commit().await {
            Ok(Some(blob)) => self.inodes.set_reader_blob(session, &blob),
            Ok(None) => {}
            Err(error) => tracing::debug!(key = %session.key(), %error, "cannot open the last commit for its readers"),
        }
    }

    /// Makes the kernel drop the stale pages of `inode`, and waits until it has done so.
    ///
    /// The kernel waits for pages that are being read, and such a read may need a session's lock. So the caller must
    /// not hold a session lock, and must not be serving a READ request.
    pub(crate) async fn drop_stale_pages(&self, inode: Inode) {
        self.drop_pages(inode, false, false).await;
    }

    /// Drops the stale pages of `inode` if an open handle can read them. Otherwise the next open drops them.
    pub(crate) async fn drop_stale_pages_in_use(&self, inode: Inode) {
        self.drop_pages(inode, true, false).await;
    }

    /// Works like [`Self::drop_stale_pages`], and raises the kernel's length if it may be too small. `sendfile` and
    /// `splice` never request the length.
    pub(crate) async fn update_pages_and_length(&self, inode: Inode) {
        self.drop_pages(inode, false, true).await;
    }

    /// Restores the length of an older version that the `O_TRUNC` of `writer` has emptied. The kernel does that after
    /// the reply to the open, so this must wait for the writer's next request.
    pub(crate) async fn restore_length(&self, Writer { inode, usage, .. }: &Writer) {
        if self.inodes.mark_short_if_emptied_by(*inode, *usage) {
            Box::pin(self.update_pages_and_length(*inode)).await;
            self.inodes.end_emptiness(*inode, *usage);
        }
    }

    async fn drop_pages(&self, inode: Inode, if_in_use: bool, raises: bool) {
        let Some(turn) = self.inodes.invalidation_lock(inode, if_in_use, raises) else { return };
        let _turn = turn.lock().await;
        // Read before the pages are dropped, so that the length is never newer than the pages.
        let length = self.inodes.length_to_raise(inode).filter(|_| raises);
        if let Some(stale) = self.inodes.stale_pages(inode) {
            if let Some(kernel) = self.kernel.kernel() {
                kernel.drop_pages(inode, stale.from).await;
            }
            self.inodes.mark_dropped(inode, stale);
        }
        if let Some((size_bytes, generation)) = length {
            Box::pin(self.raise_length(inode, size_bytes)).await;
            self.inodes.mark_raised(inode, generation);
        }
    }

    /// Raises the kernel's length to `size_bytes`, by sending the last byte if that cannot replace a newer one. A new
    /// writer of the pages waits for the invalidation lock.
    async fn raise_length(&self, inode: Inode, size_bytes: u64) {
        let Some((kernel, offset)) = self.kernel.kernel().zip(size_bytes.checked_sub(1)) else { return };
        let may_store = || self.inodes.may_store(inode, offset);
        let shorter_size = || self.inodes.size_bytes(inode).filter(|current| *current < size_bytes);
        let peeked = if may_store() { self.peek_inode(inode, offset).await } else { Ok(None) };
        let byte = peeked.unwrap_or_else(|error| {
            // The program gets the error when it reads that byte.
            tracing::debug!(%inode, offset, %error, "cannot read the last byte of a changed file");
            None
        });
        if shorter_size().is_some() {
            return;
        }
        self.inodes.mark_current_up_to(inode, size_bytes);
        match byte.filter(|_| may_store()) {
            Some(byte) => kernel.store_last_byte(inode, offset, byte).await,
            None => kernel.raise_length(inode, size_bytes).await,
        }
        if let Some(truncated) = shorter_size() {
            // The truncation may have reached the kernel first. A short READ of the last page then corrects the length.
            kernel.drop_pages(inode, truncated).await;
        }
    }
}
