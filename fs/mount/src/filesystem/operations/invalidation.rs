//! Keeps the kernel's caches consistent: applies watch events, moves inodes to new versions of their files, and drops
//! stale pages.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_client::WatchEvent;
use cairn_proto::records::{Key, KeyChange, KeyEvent, StampedEntry};

use super::FileSystem;
use crate::filesystem::inodes::{InodeFile, SwitchCause, VersionSwitch};
use crate::filesystem::kernel::Invalidation;
use crate::filesystem::posix::{FsError, Inode};
use crate::filesystem::store::{BlobStore, OpenBlob, StoreWatch};
use crate::filesystem::writing::{SessionGuard, WriteSession};

/// The version that an inode shows after [`FileSystem::refresh`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RefreshOutcome {
    /// The current version.
    Current,
    /// The last commit, while a session writes a newer version under another inode.
    LastCommit,
    /// An overwritten version that a handle still needs.
    Overwritten,
    /// The last known version of a file that is no longer under its key.
    Nameless,
}

/// The delay before retrying a failed watch.
const WATCH_RETRY_DELAY: Duration = Duration::from_secs(5);

impl<S: BlobStore> FileSystem<S> {
    /// Makes `inode` show the current version of its file, unless a pinned reader prevents it. The caller must drop the
    /// stale pages before the kernel gets the new length.
    pub(super) async fn refresh(&self, inode: Inode, cause: SwitchCause) -> Result<RefreshOutcome, FsError> {
        let node = self.current_inode_file(inode).await.ok_or(FsError::LookAgain)?;
        let is_final = |session: &WriteSession<S>| !session.file_attributes().has_name;
        let is_live = |session: &WriteSession<S>| !session.has_failed() && !session.has_ended();
        if matches!(&node, InodeFile::Session(session) if is_live(session) || is_final(session)) {
            return Ok(RefreshOutcome::Current);
        }
        let key = node.key();
        let written = self.session_of_file(inode, &key);
        if written.as_ref().is_some_and(|session| self.inodes.attach(inode, session)) {
            return Ok(RefreshOutcome::Current);
        }
        let entry = match cause {
            SwitchCause::Access => self.entry(&key).await?,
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
    pub(super) async fn show_committed(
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
            let Some(blob) = blob.map(Arc::new) else { return Ok(RefreshOutcome::Nameless) };
            switch = self.inodes.show(inode, key, blob.entry(), Some(&blob), cause);
            found = blob.stamped_entry();
        }
        if switch == VersionSwitch::Occupied {
            return Ok(RefreshOutcome::Overwritten);
        }
        self.inodes.record_stamp(inode, &found);
        Ok(RefreshOutcome::Current)
    }

    /// Returns the session under `key` if it writes the file of `inode`.
    pub(super) fn session_of_file(&self, inode: Inode, key: &Key) -> Option<Arc<WriteSession<S>>> {
        self.sessions.bound(key).filter(|session| self.inodes.home(session.inode()) == self.inodes.home(inode))
    }

    /// Moves `session` to a new inode if a pinned reader shares its current inode. Must be called before overwriting
    /// data. Returns true if there was such a reader.
    pub(super) fn separate(&self, session: &Arc<WriteSession<S>>) -> bool {
        let is_separated = self.inodes.separate(session);
        if is_separated {
            self.forget_name(&session.key());
        }
        is_separated
    }

    /// Passes the changes made under `state` to the inode table. Must be called before the lock is released, so that no
    /// request sees a new length without its stale pages. `cached` is an inode whose pages the kernel has updated
    /// itself. Returns the inodes that have stale pages in use.
    pub(super) fn publish(
        &self,
        session: &Arc<WriteSession<S>>,
        state: &mut SessionGuard<'_, S>,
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
    pub(super) async fn unlock(
        &self,
        session: &Arc<WriteSession<S>>,
        mut state: SessionGuard<'_, S>,
        cached: Option<Inode>,
    ) {
        let outdated = self.publish(session, &mut state, cached);
        drop(state);
        self.budget.notify_idle();
        for inode in outdated {
            self.drop_stale_pages_in_use(inode).await;
        }
    }

    /// Works like [`FileSystem::unlock`], after a request through `inode` changed the file size. The kernel truncates
    /// that inode's pages itself and blocks mapped writes until it has the reply, so dropping the pages here could
    /// deadlock.
    pub(super) async fn unlock_after_resize(
        &self,
        session: &Arc<WriteSession<S>>,
        state: SessionGuard<'_, S>,
        inode: Inode,
    ) {
        self.unlock(session, state, Some(inode)).await;
    }

    /// Makes the kernel drop the stale pages of `inode`, and waits until it has done so.
    ///
    /// The kernel waits for pages that are being read, and such a read may need a session's lock. So the caller must
    /// not hold a session lock, and must not be serving a READ request.
    pub(super) async fn drop_stale_pages(&self, inode: Inode) {
        self.drop_pages(inode, false).await;
    }

    /// Drops the stale pages of `inode` if an open handle can read them. Otherwise the next open drops them.
    pub(super) async fn drop_stale_pages_in_use(&self, inode: Inode) {
        self.drop_pages(inode, true).await;
    }

    async fn drop_pages(&self, inode: Inode, if_in_use: bool) {
        let Some(turn) = self.inodes.invalidation_lock(inode, if_in_use) else { return };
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

    /// Watches the store and invalidates the kernel's caches for each change by another client. Runs until dropped.
    pub async fn watch_changes(&self) {
        let mut watch = self.store.watch();
        loop {
            match watch.next().await {
                Ok(event) => {
                    self.apply_watch_event(&event).await;
                    self.record_watch_progress(Some(&event));
                }
                Err(error) => {
                    tracing::warn!(%error, "watch failed; retrying, and caching names for only 1 s until it succeeds");
                    self.handle_watch_gap().await;
                    self.record_watch_progress(None);
                    tokio::time::sleep(WATCH_RETRY_DELAY).await;
                }
            }
        }
    }

    /// Waits until the watch of [`FileSystem::watch_changes`] is connected. From then on the kernel may cache names for
    /// longer.
    pub async fn wait_for_watch(&self) {
        self.kernel.wait_for_watch().await;
    }

    async fn apply_watch_event(&self, event: &WatchEvent) {
        match event {
            WatchEvent::Begun { .. } => {}
            WatchEvent::Changes { changes, .. } => self.apply_remote_changes(changes).await,
            WatchEvent::HistoryLost { applied_index } => {
                tracing::info!(applied_index, "watch missed some changes; invalidating all cached names");
                self.suspect_all_files();
                // Any of these files may have been recoded meanwhile.
                self.sessions.live().into_iter().for_each(WriteSession::keep_last_commit);
                self.handle_watch_gap().await;
            }
            WatchEvent::CutOff => {
                tracing::warn!("watch disconnected; caching names for 1 s until it reconnects");
                self.handle_watch_gap().await;
                return;
            }
        }
        if !self.kernel.is_watched() {
            self.kernel.set_watched(true);
            tracing::info!("watch connected");
        }
        self.follow_suspects().await;
    }

    async fn apply_remote_changes(&self, changes: &[KeyChange]) {
        let (mut listing_changed, mut of_directories) = (false, HashSet::new());
        for change in changes.iter().filter(|change| !self.store.made_change(change.index)) {
            self.suspect_moves(change);
            listing_changed |= change.event.changes_listing();
            // First make the responses in flight uncacheable, then invalidate what is already cached.
            if change.event.changes_listing() {
                self.kernel.names_changed();
            } else {
                self.kernel.entry_changed();
            }
            if let KeyEvent::Replaced(entry) = &change.event
                && let Some(session) = self.sessions.bound(&change.key).filter(|open| open.was_recoded_to(entry))
            {
                session.keep_last_commit();
            }
            if self.features.directories {
                of_directories.extend(self.outdate_directories(change));
            }
            for what in self.invalidations_for(change) {
                self.invalidate(what).await;
            }
        }
        let listings = if listing_changed { self.kernel.open_listings() } else { Vec::new() };
        for what in of_directories.into_iter().chain(listings) {
            self.invalidate(what).await;
        }
    }

    /// Returns the invalidations that `change` requires. An inode moves to a new version when the kernel next requests
    /// its attributes.
    fn invalidations_for(&self, change: &KeyChange) -> Vec<Invalidation> {
        let inode = self.inodes.inode_for_key(&change.key);
        let attributes = || inode.map(Invalidation::Attributes).into_iter();
        let name = || self.name_invalidation(&change.key);
        let written = self.sessions.bound(&change.key);
        match &change.event {
            KeyEvent::Attributes(entry) => {
                let inode = inode.or_else(|| Inode::of_file(entry.file).ok());
                inode.map(Invalidation::Attributes).into_iter().collect()
            }
            // The kernel does not cache missing names, but an escaped key may have been shown under this name.
            KeyEvent::Created(_) => self.escaped_key(&change.key).and_then(|_| name()).into_iter().collect(),
            // A file with a write session on this mount keeps its name as long as the key still points to that file.
            KeyEvent::Replaced(entry) if written.as_ref().is_some_and(|session| session.is_of_file(entry)) => {
                attributes().collect()
            }
            KeyEvent::Replaced(entry) => self.inodes.invalidations_for_commit(&change.key, name(), entry),
            KeyEvent::Removed => name().into_iter().chain(attributes()).collect(),
        }
    }

    /// Handles a gap in the watch: switches to short cache timeouts and invalidates everything that is cached.
    pub(super) async fn handle_watch_gap(&self) {
        self.kernel.set_watched(false);
        for (path, inode) in self.directories.outdate_all().into_iter().filter(|(_, inode)| *inode != Inode::ROOT) {
            for what in self.directory_invalidations(path.as_str(), inode) {
                self.invalidate(what).await;
            }
        }
        let keys: Vec<Key> = self.inodes.keys();
        for name in keys.iter().filter_map(|key| self.name_invalidation(key)) {
            self.invalidate(name).await;
        }
        // A descriptor needs no name, and would keep its cached length.
        for inode in self.inodes.with_readers() {
            self.invalidate(Invalidation::Attributes(inode)).await;
        }
        for listing in self.kernel.open_listings() {
            self.invalidate(listing).await;
        }
    }

    /// Queues invalidations in the background, for a request whose caller may hold the locks that they need.
    pub(super) fn invalidate_later(&self, outdated: Vec<Invalidation>) {
        let Some(kernel) = self.kernel.kernel().cloned() else { return };
        tokio::spawn(async move {
            for what in outdated {
                kernel.forget(what).await;
            }
        });
    }

    pub(super) async fn invalidate(&self, what: Invalidation) {
        if let Some(kernel) = self.kernel.kernel() {
            kernel.forget(what).await;
        }
    }
}
