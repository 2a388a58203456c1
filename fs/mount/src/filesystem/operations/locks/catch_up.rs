//! Makes the mount show all that other clients did before a lock was granted.

use std::sync::Arc;
use std::time::Duration;

use cairn_client::{ClientError, WatchEvent};
use tokio::time::{Instant, sleep_until};

use super::FileSystem;
use crate::filesystem::inodes::{Reader, SwitchCause};
use crate::filesystem::locks::{Lock, LockError};
use crate::filesystem::names::Turn;
use crate::filesystem::open_files::{Handle, RefreshOutcome};
use crate::filesystem::posix::{FsError, Inode, check_caller, while_caller_waits};
use crate::filesystem::writing::WriteSession;

/// Maximum time that a non-blocking request waits for a holder that has closed a descriptor. The kernel reports the
/// last close of a handle only after `close` has returned.
pub(super) const RELEASE_WAIT: Duration = Duration::from_millis(250);
/// Maximum time that a blocking request waits for pinned readers to leave its inode. Readers that are about to lock
/// need far less.
const PINNED_READERS_WAIT: Duration = Duration::from_secs(2);

impl FileSystem {
    /// Records a result of the watch whose invalidations have been queued.
    pub(crate) fn record_watch_progress(&self, event: Option<&WatchEvent>) {
        let progress = &self.locks.progress;
        match event {
            Some(WatchEvent::Changes { changes, applied_index }) => {
                let foreign = changes.iter().filter(|change| !self.store.made_change(change.index));
                foreign.for_each(|change| progress.mark_changed(&change.key));
                progress.set_position(Some(*applied_index));
            }
            Some(WatchEvent::Begun { applied_index } | WatchEvent::HistoryLost { applied_index }) => {
                progress.mark_all_changed();
                progress.set_position(Some(*applied_index));
            }
            Some(WatchEvent::CutOff) | None => progress.set_position(None),
        }
    }

    /// Waits until the kernel caches no name or attribute from before log index `index`. The kernel locks a directory
    /// to invalidate a name, which cannot deadlock because it holds no such lock during a lock request.
    pub(super) async fn catch_up_names(&self, index: u64) -> Result<(), FsError> {
        let progress = &self.locks.progress;
        let caught_up = async {
            if !progress.reach(index).await {
                progress.mark_all_changed();
                self.handle_watch_gap().await;
            }
            if let Some(kernel) = self.kernel.kernel() {
                kernel.flush().await;
            }
            Ok(())
        };
        while_caller_waits(caught_up).await
    }

    /// Moves the write sessions without uncommitted changes to their current versions, because their names refer to
    /// them (S7). `locked` is the session of the locked file, which is checked even if it has changes.
    pub(super) async fn catch_up_sessions(&self, locked: Option<&WriteSession>) -> Result<(), FsError> {
        let progress = &self.locks.progress;
        let _comparison = while_caller_waits(async { Ok(progress.comparison.lock().await) }).await?;
        let mut sessions = self.sessions.between(None, None);
        let is_locked = |session: &WriteSession| locked.is_some_and(|locked| locked.number() == session.number());
        sessions.retain(|(_, session)| session.clean_commit().is_some() || is_locked(session));
        let mut new = progress.mark_compared(sessions.iter().map(|(key, it)| (key.clone(), it.number())).collect());
        new.sort_unstable();
        for (key, session) in sessions.iter().filter(|(_, session)| new.binary_search(&session.number()).is_ok()) {
            match self.catch_up_session(session).await {
                Ok(true) => {}
                Ok(false) => progress.mark_changed(key),
                // Without the right to read it, the program cannot see the outdated data either.
                Err(FsError::Store(error @ ClientError::AccessDenied { .. })) => {
                    tracing::debug!(%key, %error, "cannot check an open file for a newer version");
                }
                Err(error) => {
                    progress.mark_all_changed();
                    return Err(error);
                }
            }
        }
        for (_, session) in sessions {
            session.renew_handles();
        }
        Ok(())
    }

    /// Returns true if the session is based on the current version afterwards.
    async fn catch_up_session(&self, session: &Arc<WriteSession>) -> Result<bool, FsError> {
        let current = while_caller_waits(self.names.entry(&session.key())).await?.map(|current| current.entry);
        // The holder commits a pending truncation now, however long it has waited for the lock.
        session.record_write(&self.store);
        if current.map(|entry| entry.blob) == session.stored().map(|stored| stored.blob) {
            return Ok(true);
        }
        if current.map(|entry| entry.file) != session.stored().map(|stored| stored.file) {
            self.names.follow_session(session).await?;
        }
        let mut state = session.lock().await;
        let before = state.final_entry().map(|(entry, _)| entry);
        let followed = if session.has_ended() { Ok(true) } else { state.follow_key().await };
        if let Some(old) = before.filter(|old| state.final_entry().is_some_and(|(new, _)| new.blob != old.blob))
            && state.final_entry().is_some_and(|(new, _)| !new.is_recoding_of(&old))
            && let Ok(id) = Inode::of_file(old.file)
        {
            self.locks.mark_outdated(id);
        }
        if followed == Ok(false) {
            self.sessions.unbind(session);
        }
        let is_clean = state.is_clean();
        self.files.unlock(session, state, None).await;
        followed.map(|_| is_clean)
    }

    /// Unpins a reader before it waits, so that waiters do not keep the lock holder on an old version.
    pub(super) fn prepare_for_lock(&self, inode: Inode, handle: &Handle) {
        self.inodes.mark_locked(inode);
        if let Handle::Reader { reader, .. } = handle {
            let was_pinned = reader.is_pinned();
            reader.unpin();
            if was_pinned {
                self.locks.released.notify_waiters();
            }
        }
    }

    /// Moves the file's write session to a version that another mount has committed, unless it has uncommitted changes.
    pub(super) async fn reload_idle_session(&self, inode: Inode) {
        if let Some(session) = self.files.session_of_inode(inode).filter(|session| session.clean_commit().is_some())
            && let Err(error) = self.reload(&session).await
        {
            // The next commit still fails if the key has changed.
            tracing::warn!(key = %session.key(), %error, "cannot check a locked file for a newer version");
        }
    }

    async fn reload(&self, session: &Arc<WriteSession>) -> Result<(), FsError> {
        let (key, settled) = (session.key(), session.clean_commit());
        let current = self.store.stamped_entry(&key).await?.filter(|current| session.is_of_file(&current.entry));
        if current.is_none_or(|current| Some(current.entry.blob) == settled) {
            session.renew_handles();
            return Ok(());
        }
        let mut state = session.lock().await;
        if !session.has_ended() {
            state.reload().await?;
            session.renew_handles();
        }
        self.files.unlock(session, state, None).await;
        Ok(())
    }

    /// Makes `inode` show the current version to `reader`, which has just been granted its first lock.
    ///
    /// That is impossible while other readers are pinned to the pages of an older version. A non-blocking request then
    /// fails. A blocking one keeps the lock, so that it still excludes, and its reads fail with ESTALE.
    pub(super) async fn move_reader(&self, inode: Inode, reader: &Reader, waits: bool) -> Result<(), LockError> {
        let deadline = Instant::now() + if waits { PINNED_READERS_WAIT } else { RELEASE_WAIT };
        let reason = loop {
            let (released, is_last_attempt) = (self.locks.released.notified(), Instant::now() >= deadline);
            match self.refresh_for_lock(inode).await {
                Ok(RefreshOutcome::Current | RefreshOutcome::Nameless) => break None,
                Ok(RefreshOutcome::LastCommit) if self.has_nothing_uncommitted(inode) => break None,
                Ok(RefreshOutcome::LastCommit | RefreshOutcome::Overwritten) => {}
                Err(_) if check_caller().is_err() => return Err(LockError::Interrupted),
                Err(error) => break Some(error.to_string()),
            }
            if is_last_attempt {
                break Some("another handle still reads the overwritten version; reopen the file".to_owned());
            }
            tokio::select! {
                () = released => {}
                () = sleep_until(deadline) => {}
            }
        };
        let Some(reason) = reason else {
            reader.set_stale(false);
            return Ok(());
        };
        let key = self.inodes.get(inode).map(|node| node.key().to_string());
        tracing::warn!(key, reason, "cannot move a locking handle to the current version");
        if !waits {
            return Err(LockError::Conflict);
        }
        self.inodes.mark_reader_stale(inode, reader);
        Ok(())
    }

    /// Makes the other read-only handles of a locking process show what this mount has written, and will write.
    pub(super) async fn move_other_readers(&self, request: Lock, locking: &Handle) -> Result<(), FsError> {
        let (opener, locked) = match locking {
            Handle::Reader { inode, reader, .. } => (reader.caller(), Some(*inode)),
            _ => (locking.writer()?.usage.caller, None),
        };
        // The kernel releases the handle only after the caller has returned.
        check_caller()?;
        let readers = self.lock_holders.lock().add_lock(&self.callers, request.handle, request.pid, opener);
        for number in readers {
            let Ok(handle) = self.handles.get(number) else { continue };
            let Handle::Reader { inode, reader, .. } = handle.as_ref() else { continue };
            reader.mark_lock_holder();
            // `move_reader` decides for the inode of the locking handle.
            if locked != Some(*inode) {
                let _held = self.names.hold_inode(*inode, Turn::AfterRenames).await?;
                self.files.show_overwrites(*inode, reader).await;
            }
            // Last, so that the next lock continues after an interrupted request.
            self.lock_holders.lock().remove_reader(number);
        }
        Ok(())
    }

    async fn refresh_for_lock(&self, inode: Inode) -> Result<RefreshOutcome, FsError> {
        // During the rename of its directory, the file would seem to be deleted and keep its old version.
        let _held = self.names.hold_inode(inode, Turn::AfterRenames).await?;
        self.files.refresh(inode, SwitchCause::Lock).await
    }

    fn has_nothing_uncommitted(&self, inode: Inode) -> bool {
        let session = self.inodes.get(inode).and_then(|node| self.files.session_of_file(inode, &node.key()));
        session.is_none_or(|session| session.clean_commit().is_some())
    }
}
