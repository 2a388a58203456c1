//! Moves kernel inodes to new versions of their files, and drops the pages that this makes stale.

use std::sync::Arc;

use cairn_proto::records::{Key, StampedEntry};

use super::FileSystem;
use crate::filesystem::blob_store::{BlobStore, OpenBlob};
use crate::filesystem::inode_table::{Cause, InodeFile, VersionSwitch};
use crate::filesystem::session::{Locked, WriteSession};
use crate::filesystem::{FsError, Inode};

/// What an inode shows after [`FileSystem::refresh`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refreshed {
    /// The current version.
    Current,
    /// The last commit, while a session writes a newer version under another inode.
    LastCommit,
    /// An overwritten version that a handle still needs.
    Overwritten,
    /// The last known version of a file that is no longer under its key.
    Nameless,
}

impl<S: BlobStore> FileSystem<S> {
    /// Makes `inode` show the current version of its file, unless a pinned reader prevents it. The caller must drop the stale
    /// pages before the kernel gets the new length.
    pub(super) async fn refresh(&self, inode: Inode, cause: Cause) -> Result<Refreshed, FsError> {
        let node = self.settled_node(inode).await.ok_or(FsError::LookAgain)?;
        let is_final = |session: &WriteSession<S>| !session.file_attributes().has_name;
        let is_live = |session: &WriteSession<S>| !session.has_failed() && !session.is_over();
        if matches!(&node, InodeFile::Session(session) if is_live(session) || is_final(session)) {
            return Ok(Refreshed::Current);
        }
        let key = node.key();
        let written = self.session_of_file(inode, &key);
        if written.as_ref().is_some_and(|session| self.inodes.attach(inode, session)) {
            return Ok(Refreshed::Current);
        }
        let entry = match cause {
            Cause::Access => self.entry(&key).await?,
            Cause::Lock => self.store.stamped_entry(&key).await?,
        };
        let is_of_file = |found: &StampedEntry| Inode::of_file(found.entry.file).is_ok_and(|home| node.is_of(home));
        let Some(entry) = entry.filter(is_of_file) else { return Ok(Refreshed::Nameless) };
        Ok(match self.show_committed(inode, &key, entry, cause).await? {
            Refreshed::Current if written.is_some() => Refreshed::LastCommit,
            // A session has begun under this inode while the store was asked.
            Refreshed::Overwritten if matches!(self.inodes.get(inode), Some(InodeFile::Session(new)) if is_live(&new)) => {
                Refreshed::Current
            }
            refreshed => refreshed,
        })
    }

    /// Makes `inode` show `found` or a later version of the same file, unless a pinned reader prevents it.
    pub(super) async fn show_committed(
        &self,
        inode: Inode,
        key: &Key,
        found: StampedEntry,
        cause: Cause,
    ) -> Result<Refreshed, FsError> {
        let StampedEntry { entry, mut changed } = found;
        let mut switch = self.inodes.show(inode, key, entry, None, cause);
        if switch == VersionSwitch::NeedsBlob {
            let blob = self.store.open(key).await?.filter(|blob| blob.entry().file == entry.file);
            let Some(blob) = blob.map(Arc::new) else { return Ok(Refreshed::Nameless) };
            switch = self.inodes.show(inode, key, blob.entry(), Some(&blob), cause);
            changed = blob.stamped_entry().changed;
        }
        if switch == VersionSwitch::Occupied {
            return Ok(Refreshed::Overwritten);
        }
        self.inodes.stamp(inode, changed);
        Ok(Refreshed::Current)
    }

    /// Returns the session under `key` if it writes the file of `inode`.
    pub(super) fn session_of_file(&self, inode: Inode, key: &Key) -> Option<Arc<WriteSession<S>>> {
        self.sessions.bound(key).filter(|session| self.inodes.home(session.inode()) == self.inodes.home(inode))
    }

    /// Moves `session` to a new inode if a pinned reader shares its present one. Call it before bytes are overwritten.
    pub(super) fn separate(&self, session: &Arc<WriteSession<S>>) -> bool {
        let is_separated = self.inodes.separate(session);
        if is_separated {
            self.forget_name(&session.key());
        }
        is_separated
    }

    /// Passes the changes made under `state` to the inode table. Must be called before the lock is released, so that no
    /// request sees a new length without its stale pages. `cached` is an inode whose pages the kernel has updated itself.
    /// Returns the inodes that have stale pages in use.
    pub(super) fn publish(
        &self,
        session: &Arc<WriteSession<S>>,
        state: &mut Locked<'_, S>,
        cached: Option<Inode>,
    ) -> Vec<Inode> {
        let Some(change) = state.take_change() else { return Vec::new() };
        let (is_separated, outdated) = self.inodes.apply_change(session, change, cached);
        if is_separated {
            self.forget_name(&session.key());
        }
        outdated
    }

    /// Publishes the changes made under `state`, releases the lock, and drops the stale pages.
    pub(super) async fn unlock(&self, session: &Arc<WriteSession<S>>, mut state: Locked<'_, S>, cached: Option<Inode>) {
        let outdated = self.publish(session, &mut state, cached);
        drop(state);
        self.budget.at_rest();
        for inode in outdated {
            self.drop_stale_pages_in_use(inode).await;
        }
    }

    /// As [`FileSystem::unlock`], after a request through `inode` changed the length. The kernel truncates the pages of that
    /// inode itself, and holds back its mapped writes until it has the reply, so dropping them here could deadlock.
    pub(super) async fn unlock_after_resize(&self, session: &Arc<WriteSession<S>>, state: Locked<'_, S>, inode: Inode) {
        self.unlock(session, state, Some(inode)).await;
    }

    /// Returns once the kernel has dropped the stale pages of `inode`.
    ///
    /// The kernel waits for pages that are being read, and such a read may need a session's lock. So the caller must not hold
    /// one, and must not be a READ request.
    pub(super) async fn drop_stale_pages(&self, inode: Inode) {
        self.drop_pages(inode, false).await;
    }

    /// As [`FileSystem::drop_stale_pages`], but leaves pages that no open handle can read to the next open.
    pub(super) async fn drop_stale_pages_in_use(&self, inode: Inode) {
        self.drop_pages(inode, true).await;
    }

    async fn drop_pages(&self, inode: Inode, if_in_use: bool) {
        let Some(turn) = self.inodes.drop_turn(inode, if_in_use) else { return };
        let _turn = turn.lock().await;
        let Some((stale, size_bytes)) = self.inodes.stale_pages(inode) else { return };
        if let Some(kernel) = self.kernel.kernel() {
            kernel.drop_pages(inode, stale.from).await;
            // After an invalidation the kernel discards the length in every reply that was requested before it, and
            // would end reads at the old length.
            if let Some(size_bytes) = size_bytes {
                kernel.extend(inode, size_bytes);
            }
        }
        self.inodes.mark_dropped(inode, stale);
    }
}
