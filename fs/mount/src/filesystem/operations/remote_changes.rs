//! Shows other clients' changes: invalidates the kernel's caches for watch events, and moves write sessions to newer
//! versions.
//!
//! The store is queried without a session's lock, so that a `stat` during an outage cannot make a write time out.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_client::{ClientError, WatchEvent};
use cairn_proto::records::{KeyChange, KeyEntry, KeyEvent, StampedEntry};
use tokio::time::timeout;

use super::FileSystem;
use crate::filesystem::inodes::{SwitchCause, extends};
use crate::filesystem::kernel::Invalidation;
use crate::filesystem::names::Turn;
use crate::filesystem::posix::{FsError, Inode, OpenMode, while_caller_waits};
use crate::filesystem::store::Blob;
use crate::filesystem::writing::WriteSession;

/// The delay before retrying a failed watch.
const WATCH_RETRY_DELAY: Duration = Duration::from_secs(5);
/// The time after which a `stat` reports the session's own state. The watch detects an outage within the same time.
const STAT_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of comparisons for one open. One fails only if the session commits or moves during it.
const COMPARE_ATTEMPTS: usize = 16;

/// The differences between a session and the stored file.
struct StoredChange {
    /// The session's last commit before the store was queried.
    base: Option<KeyEntry>,
    current: StampedEntry,
    /// The current version, if the session is to move there.
    blob: Option<Arc<dyn Blob>>,
    /// The blob of `base`, if it was overwritten and readers may need it.
    overwritten: Option<Arc<dyn Blob>>,
}

impl FileSystem {
    /// Watches the store and invalidates the kernel's caches for each change by another client. Runs until dropped.
    pub(crate) async fn watch_changes(&self) {
        tokio::join!(self.apply_watch(), self.update_changed_inodes(), self.keep_nameless_files());
    }

    async fn apply_watch(&self) {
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
    pub(crate) async fn wait_for_watch(&self) {
        self.kernel.wait_for_watch().await;
    }

    async fn apply_watch_event(&self, event: &WatchEvent) {
        match event {
            WatchEvent::Begun { .. } => {}
            WatchEvent::Changes { changes, .. } => self.apply_remote_changes(changes).await,
            WatchEvent::HistoryLost { applied_index } => {
                tracing::info!(applied_index, "watch missed some changes; invalidating all cached names");
                self.names.suspect_all_files();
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
        self.names.follow_suspects().await;
    }

    async fn apply_remote_changes(&self, changes: &[KeyChange]) {
        let (mut listing_changed, mut of_directories) = (false, HashSet::new());
        for change in changes {
            self.names.expire_marker(&change.key);
            if self.names.touches.take_report(change) || self.store.made_change(change.index) {
                continue;
            }
            self.names.suspect_moves(change);
            listing_changed |= change.event.changes_listing();
            // First make the responses in flight uncacheable, then invalidate what is already cached.
            if change.event.changes_listing() {
                self.kernel.names_changed();
            } else {
                self.kernel.entry_changed();
            }
            if self.options.directories {
                of_directories.extend(self.names.outdate_directories(change));
            }
            let keeps_file = self.keeps_file(change);
            for what in self.invalidations_for(change) {
                if keeps_file { self.kernel.expire(what).await } else { self.kernel.invalidate(what).await }
            }
            match &change.event {
                KeyEvent::Created(entry) | KeyEvent::Replaced(entry) => {
                    self.inodes.record_commit(&change.key, entry);
                    let used = Inode::of_file(entry.file).map(|home| self.inodes.with_pages_in_use(home));
                    self.changed_inodes.add(used.unwrap_or_default());
                }
                KeyEvent::Removed => self.inodes.mark_nameless(&change.key),
                KeyEvent::Attributes(_) => {}
            }
        }
        let listings = if listing_changed { self.kernel.open_listings() } else { Vec::new() };
        for what in of_directories.into_iter().chain(listings) {
            self.kernel.invalidate(what).await;
        }
    }

    /// Returns true if `change` is a new version of the file that its name is known to have.
    fn keeps_file(&self, change: &KeyChange) -> bool {
        let KeyEvent::Replaced(entry) = &change.event else { return false };
        let known = self.inodes.inode_for_key(&change.key).and_then(|inode| self.inodes.get(inode));
        known.is_some_and(|known| Inode::of_file(entry.file).is_ok_and(|home| known.is_of(home)))
    }

    /// Returns the invalidations that `change` requires. An inode that is not open moves to a new version when the
    /// kernel next requests its attributes.
    fn invalidations_for(&self, change: &KeyChange) -> Vec<Invalidation> {
        let inode = self.inodes.inode_for_key(&change.key);
        let attributes = || inode.map(Invalidation::Attributes).into_iter();
        let name = || self.names.name_invalidation(&change.key);
        let written = self.sessions.bound(&change.key);
        match &change.event {
            KeyEvent::Attributes(entry) => {
                let inode = inode.or_else(|| Inode::of_file(entry.file).ok());
                inode.map(Invalidation::Attributes).into_iter().collect()
            }
            // The kernel does not cache missing names, but an escaped key may have been shown under this name.
            KeyEvent::Created(_) => self.names.escaped_key(&change.key).and_then(|_| name()).into_iter().collect(),
            // A file with a write session on this mount keeps its name as long as the key still points to that file.
            KeyEvent::Replaced(entry) if written.as_ref().is_some_and(|session| session.is_of_file(entry)) => {
                attributes().collect()
            }
            KeyEvent::Replaced(entry) => self.inodes.invalidations_for_commit(&change.key, name(), entry),
            KeyEvent::Removed => name().into_iter().chain(attributes()).collect(),
        }
    }

    /// Handles a gap in the watch: switches to short cache timeouts and expires everything that is cached.
    pub(super) async fn handle_watch_gap(&self) {
        self.kernel.set_watched(false);
        for (path, inode) in self.names.directories.outdate_all().into_iter().filter(|(_, inode)| *inode != Inode::ROOT)
        {
            self.kernel.invalidate_all(self.names.directory_invalidations(path.as_str(), inode)).await;
        }
        let mut inodes: BTreeSet<Inode> = self.inodes.with_readers().into_iter().collect();
        for (key, inode) in self.inodes.keys() {
            if let Some(name) = self.names.name_invalidation(&key) {
                self.kernel.expire(name).await;
            }
            inodes.insert(inode);
        }
        // A descriptor or a bind mount needs no name, and would keep its cached length.
        self.kernel.invalidate_all(inodes.into_iter().map(Invalidation::Attributes).collect()).await;
        self.kernel.invalidate_all(self.kernel.open_listings()).await;
    }

    /// Applies the changes that the watch has reported. Never fails, because programs call `stat` between their writes,
    /// which need no master. The caller must drop the stale pages.
    pub(super) async fn update_for_stat(&self, session: &Arc<WriteSession>) {
        let is_current = session.compared_at().is_some_and(|stamp| self.kernel.is_unchanged_since(stamp));
        if !is_current {
            self.update_briefly(session, false).await;
        }
    }

    /// Moves `inode` to the version that a read at its end must get. The pages are dropped later, because a READ must
    /// not wait for them.
    pub(super) async fn update_for_read(&self, inode: Inode) -> Result<(), FsError> {
        let _held = self.names.hold_inode(inode, Turn::AfterRenames).await?;
        if let Some(session) = self.files.session_of_inode(inode).filter(|session| session.is_idle()) {
            self.update_briefly(&session, true).await;
        }
        self.files.refresh(inode, SwitchCause::Access).await?;
        if self.inodes.stale_pages(inode).is_some() {
            self.changed_inodes.add(self.inodes.with_pages_in_use(self.inodes.home(inode)));
        }
        Ok(())
    }

    /// Compares a session with the entry that the watch has reported, or with the masters' if `is_exact`. Gives up
    /// during an outage.
    async fn update_briefly(&self, session: &Arc<WriteSession>, is_exact: bool) {
        if !(is_exact || self.kernel.is_watched()) || !may_hide_changes(session) {
            return;
        }
        let (stamp, key, base) = (self.kernel.stamp(), session.key(), session.stored());
        let updating = async {
            let current = if is_exact { self.store.stamped_entry(&key).await? } else { self.names.entry(&key).await? };
            let Some(current) = current else { return Ok(true) };
            self.update(session, base, current, false).await
        };
        // Cancelling is safe because no appends are copied.
        match timeout(STAT_TIMEOUT, Box::pin(updating)).await.unwrap_or(Ok(false)) {
            Ok(true) => session.set_compared_at(stamp),
            Ok(false) => {}
            Err(error) => tracing::debug!(%key, %error, "cannot check an open file for a newer version"),
        }
    }

    /// Makes the session of `inode` show all that is committed. Returns false if the kernel must look the name up again,
    /// because the file has lost the name, or has become shorter, which no notification can report.
    pub(super) async fn update_for_open(&self, inode: Inode, mode: OpenMode) -> Result<bool, FsError> {
        let Some(session) = self.files.session_of_inode(inode) else { return Ok(true) };
        let is_current = !may_hide_changes(&session) || Box::pin(self.compare_for_open(inode, &session, mode)).await?;
        // The watch may have taken the name since the lookup. The repeated request of caller 0 cannot be recognised.
        let is_displaced = session.name().is_displaced && session.anchor().is_some() && !session.has_ended();
        Ok(is_current && !(is_displaced && !mode.changes() && mode.caller != 0))
    }

    async fn compare_for_open(
        &self,
        inode: Inode,
        session: &Arc<WriteSession>,
        mode: OpenMode,
    ) -> Result<bool, FsError> {
        let is_write_only_append = mode.writes && mode.appends && mode.prefers_bypass;
        if mode.truncates || is_write_only_append {
            return Ok(true);
        }
        let size_before = session.file_attributes().size_bytes;
        for _ in 0..COMPARE_ATTEMPTS {
            let base = session.stored();
            let current = while_caller_waits(self.store.stamped_entry(&session.key())).await?;
            let Some(current) = current.filter(|current| is_version_of(base, &current.entry)) else {
                return Ok(base.is_none() || !self.names.follow_session(session).await?);
            };
            match self.update(session, base, current, true).await {
                Ok(false) => {}
                // A program that may only write needs no data.
                Err(FsError::Store(ClientError::AccessDenied { .. })) if mode.writes => break,
                Ok(true) => break,
                Err(error) => return Err(error),
            }
        }
        // The repeated open of caller 0 cannot be recognized, and would fail again.
        if mode.caller != 0 && self.inodes.may_be_too_long(inode) {
            self.files.drop_stale_pages(inode).await;
            return Ok(false);
        }
        Ok(session.file_attributes().size_bytes >= size_before)
    }

    /// Moves a session whose last commit was `base` to `current` or a later version, or else adopts only the attributes.
    /// Returns false if the session has changed in the meantime.
    async fn update(
        &self,
        session: &Arc<WriteSession>,
        base: Option<KeyEntry>,
        current: StampedEntry,
        copies_appends: bool,
    ) -> Result<bool, FsError> {
        if !is_version_of(base, &current.entry) {
            return Ok(true);
        }
        let is_newer = base.is_none_or(|base| !extends(&base, &current.entry) && !current.entry.is_recoding_of(&base));
        let mut change = StoredChange { base, current, blob: None, overwritten: None };
        if is_newer && self.may_move(session, copies_appends) {
            let blob = while_caller_waits(self.store.open(&session.key())).await?;
            let Some(blob) = blob.filter(|blob| is_version_of(base, &blob.entry())) else { return Ok(false) };
            if let Some(base) = base.filter(|base| !extends(&blob.entry(), base) && self.inodes.readers_of(session).0) {
                change.overwritten = while_caller_waits(self.store.open_former(base)).await?;
            }
            change.blob = Some(blob);
        } else if session.knows_attributes_of(&current) {
            return Ok(true);
        }
        self.apply_stored_change(session, change, copies_appends).await
    }

    async fn apply_stored_change(
        &self,
        session: &Arc<WriteSession>,
        change: StoredChange,
        copies_appends: bool,
    ) -> Result<bool, FsError> {
        let mut state = session.lock().await;
        if !may_hide_changes(session) {
            return Ok(true);
        }
        if session.stored() != change.base {
            return Ok(false);
        }
        let Some(blob) = change.blob.filter(|_| self.may_move(session, copies_appends)) else {
            state.adopt_attributes(&change.current);
            return Ok(true);
        };
        let is_overwritten = change.base.is_some_and(|base| !extends(&blob.entry(), &base));
        let moved = state.move_to(blob).await;
        if moved.is_ok() {
            session.outdate_handles();
            if is_overwritten {
                self.inodes.pin_readers_of(session, change.overwritten.as_ref());
            }
            self.files.publish(session, &mut state, None);
        }
        drop(state);
        self.files.budget.notify_idle();
        moved.map(|()| true)
    }

    /// Returns true if the session can continue on another version. A program that updates the file under a lock keeps
    /// its version, so that its commit detects a writer that ignored the lock.
    pub(super) fn may_move(&self, session: &WriteSession, copies_appends: bool) -> bool {
        session.only_appends()
            && (copies_appends || session.is_idle())
            && !(session.has_positional_handles() && self.is_locked_here(session))
    }

    pub(super) fn is_locked_here(&self, session: &WriteSession) -> bool {
        let home = self.inodes.home(session.inode());
        let stored = session.stored().and_then(|stored| Inode::of_file(stored.file).ok());
        self.locks.is_locked(home) || stored.is_some_and(|id| self.locks.is_locked(id))
    }
}

/// Returns true if the session's name refers to it, and its next commit would continue the file that the key has.
fn may_hide_changes(session: &WriteSession) -> bool {
    let continues = session.stored().is_some() || (session.has_appending_handles() && session.only_appends());
    continues && session.was_opened() && !session.has_ended() && !session.has_failed() && !session.name().is_displaced
}

/// Returns true if a session with the last commit `base` can continue with `entry`.
fn is_version_of(base: Option<KeyEntry>, entry: &KeyEntry) -> bool {
    base.map_or(entry.attributes.is_regular(), |base| base.file == entry.file)
}
