//! File locks within one mount. A lock belongs to the file and not to one of its inodes. Acquiring a lock moves the
//! handle to the current version of the file.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::FileSystem;
use super::invalidation::RefreshOutcome;
use crate::filesystem::inodes::{Reader, SwitchCause};
use crate::filesystem::locks::{Lock, LockError, LockFamily, LockOwner, LockRange};
use crate::filesystem::names::Turn;
use crate::filesystem::open_files::Handle;
use crate::filesystem::posix::{FsError, Inode};
use crate::filesystem::store::BlobStore;
use crate::filesystem::writing::WriteSession;

/// Maximum time that a non-blocking request waits for a holder that has closed a descriptor. The kernel reports the
/// last close of a handle only after `close` has returned.
pub(super) const RELEASE_WAIT: Duration = Duration::from_millis(250);
/// Maximum time that a blocking request waits for pinned readers to leave its inode. Readers that are about to lock
/// need far less.
const PINNED_READERS_WAIT: Duration = Duration::from_secs(2);

/// The locks that existed on a file before a new lock was granted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EarlierLocks {
    None,
    OfOthers,
    OfOwner,
}

impl<S: BlobStore> FileSystem<S> {
    /// Acquires a lock. If `waits` is set, waits for conflicting locks without a timeout, until `interrupted` is
    /// cancelled.
    pub(crate) async fn lock(
        &self,
        request: Lock,
        waits: bool,
        interrupted: CancellationToken,
    ) -> Result<(), LockError> {
        let handle = self.handles.get(request.handle).map_err(|_| LockError::BadHandle)?;
        let (inode, reader) = match handle.as_ref() {
            Handle::Reader { inode, reader, .. } => (*inode, Some(reader)),
            Handle::Writer(writer) => (writer.inode, None),
            Handle::Directory(_) => return Err(LockError::BadHandle),
        };
        let file = self.inodes.home(inode);
        self.prepare_for_lock(inode, &handle);
        let earlier = self.acquire(file, request, waits, &interrupted).await?;
        // Later locks of the same owner must not change the version in the middle of its transaction.
        if earlier == EarlierLocks::OfOwner {
            return Ok(());
        }
        let moving = async {
            if earlier == EarlierLocks::None {
                self.reload_idle_session(inode).await;
            }
            let moved = match reader {
                Some(reader) => self.move_reader(inode, reader, waits).await,
                None => Ok(()),
            };
            self.drop_stale_pages_in_use(inode).await;
            moved
        };
        let moved = interrupted.run_until_cancelled(moving).await.unwrap_or(Err(LockError::Interrupted));
        moved.inspect_err(|_| self.release_owner(file, request.owner))
    }

    /// Unpins a reader before it waits, so that waiters do not keep the lock holder on an old version.
    pub(super) fn prepare_for_lock(&self, inode: Inode, handle: &Handle<S>) {
        self.inodes.mark_locked(inode);
        if let Handle::Reader { reader, .. } = handle {
            let was_pinned = reader.is_pinned();
            reader.unpin();
            if was_pinned {
                self.released.notify_waiters();
            }
        }
    }

    /// Releases the locks of `owner` in `range`.
    pub(crate) fn unlock_range(&self, inode: Inode, owner: LockOwner, range: LockRange) -> Result<(), LockError> {
        let file = self.inodes.home(inode);
        self.locks.lock().unlock(file, owner, range)?;
        self.released.notify_waiters();
        Ok(())
    }

    /// Returns a lock that conflicts with `request`, if there is one.
    pub(crate) fn conflicting_lock(&self, inode: Inode, request: &Lock) -> Option<Lock> {
        let file = self.inodes.home(inode);
        self.locks.lock().conflicts(file, request).min_by_key(|held| held.range.first).copied()
    }

    /// Releases the POSIX locks of `process`, which has closed a descriptor of `handle`.
    pub(crate) fn close_descriptor(&self, inode: Inode, handle: u64, process: u64) {
        let file = self.inodes.home(inode);
        self.release_owner(file, LockOwner { family: LockFamily::Fcntl, id: process });
        self.locks.lock().note_close(file, handle);
    }

    pub(super) fn release_locks_of_handle(&self, inode: Inode, handle: u64) {
        let file = self.inodes.home(inode);
        if self.locks.lock().release_handle(file, handle) {
            self.released.notify_waiters();
        }
    }

    fn release_owner(&self, file: Inode, owner: LockOwner) {
        if self.locks.lock().release_owner(file, owner) {
            self.released.notify_waiters();
        }
    }

    async fn acquire(
        &self,
        file: Inode,
        request: Lock,
        waits: bool,
        interrupted: &CancellationToken,
    ) -> Result<EarlierLocks, LockError> {
        let release_deadline = Instant::now() + RELEASE_WAIT;
        loop {
            let (released, ticket) = {
                let mut locks = self.locks.lock();
                let earlier = match (locks.is_locked_by(file, request.owner), locks.is_locked(file)) {
                    (true, _) => EarlierLocks::OfOwner,
                    (false, true) => EarlierLocks::OfOthers,
                    (false, false) => EarlierLocks::None,
                };
                let granted = locks.lock(file, request);
                // A conversion releases the owner's old lock, or weakens it.
                if earlier == EarlierLocks::OfOwner && (granted.is_ok() || !locks.is_locked_by(file, request.owner)) {
                    self.released.notify_waiters();
                }
                let ticket = match granted {
                    Err(LockError::Conflict) if waits => Some(locks.wait(file, request)?),
                    Err(LockError::Conflict) if locks.may_be_released(file, &request) => None,
                    granted => return granted.map(|()| earlier),
                };
                // Created under the table's lock, so that no release is missed.
                (self.released.notified(), ticket)
            };
            let Some(ticket) = ticket else {
                timeout_at(release_deadline, released).await.map_err(|_| LockError::Conflict)?;
                continue;
            };
            let woken = interrupted.run_until_cancelled(released).await;
            self.locks.lock().stop_waiting(ticket);
            woken.ok_or(LockError::Interrupted)?;
        }
    }

    /// Moves the file's write session to a version that another mount has committed, unless it has uncommitted changes.
    pub(super) async fn reload_idle_session(&self, inode: Inode) {
        if let Some(session) = self.session_of_inode(inode).filter(|session| session.clean_commit().is_some())
            && let Err(error) = self.reload(&session).await
        {
            // The next commit still fails if the key has changed.
            tracing::warn!(key = %session.key(), %error, "cannot check a locked file for a newer version");
        }
    }

    async fn reload(&self, session: &Arc<WriteSession<S>>) -> Result<(), FsError> {
        let (key, settled) = (session.key(), session.clean_commit());
        let current = self.store.entry(&key).await?.filter(|entry| session.is_of_file(entry));
        if current.is_none_or(|entry| Some(entry.blob) == settled) {
            session.renew_handles();
            return Ok(());
        }
        let mut state = session.lock().await;
        if !session.has_ended() {
            state.reload().await?;
            session.renew_handles();
        }
        self.unlock(session, state, None).await;
        Ok(())
    }

    /// Makes `inode` show the current version to `reader`, which has just been granted its first lock.
    ///
    /// That is impossible while other readers are pinned to the pages of an older version. A non-blocking request then
    /// fails. A blocking one keeps the lock, so that it still excludes, and its reads fail with ESTALE.
    pub(super) async fn move_reader(
        &self,
        inode: Inode,
        reader: &Reader<S::Blob>,
        waits: bool,
    ) -> Result<(), LockError> {
        let deadline = Instant::now() + if waits { PINNED_READERS_WAIT } else { RELEASE_WAIT };
        let reason = loop {
            let (released, is_last_attempt) = (self.released.notified(), Instant::now() >= deadline);
            match self.refresh_for_lock(inode).await {
                Ok(RefreshOutcome::Current | RefreshOutcome::Nameless) => break None,
                Ok(RefreshOutcome::LastCommit) if self.has_nothing_uncommitted(inode) => break None,
                Ok(RefreshOutcome::LastCommit | RefreshOutcome::Overwritten) => {}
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

    async fn refresh_for_lock(&self, inode: Inode) -> Result<RefreshOutcome, FsError> {
        // During the rename of its directory, the file would seem to be deleted and keep its old version.
        let _held = self.hold_inode(inode, Turn::AfterRenames).await?;
        self.refresh(inode, SwitchCause::Lock).await
    }

    fn has_nothing_uncommitted(&self, inode: Inode) -> bool {
        let session = self.inodes.get(inode).and_then(|node| self.session_of_file(inode, &node.key()));
        session.is_none_or(|session| session.clean_commit().is_some())
    }
}
