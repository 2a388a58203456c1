//! Releases locks that hold across mounts. The file is committed first, so that the next holder sees its data.

use super::FileSystem;
use super::cluster_lock::LockFailure;
use crate::filesystem::locks::{Lock, LockFamily, LockKind, LockOwner, LockRange};
use crate::filesystem::open_files::Handle;
use crate::filesystem::posix::FsError;
use crate::filesystem::store::BlobStore;

/// The locks that a request releases.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Unlock {
    /// The locks of an owner in a range.
    Range(LockOwner, LockRange),
    /// The locks that were taken through the handle.
    Handle,
}

impl Unlock {
    /// Returns the locks that `process` loses by closing any descriptor of a file.
    pub(crate) const fn at_close(process: u64) -> Self {
        Self::Range(LockOwner { family: LockFamily::Fcntl, id: process }, LockRange::WHOLE_FILE)
    }

    fn affects(self, handle: u64, held: &Lock) -> bool {
        match self {
            Self::Range(owner, range) => held.owner == owner && held.range.overlaps(range),
            Self::Handle => held.handle == handle,
        }
    }
}

impl<S: BlobStore> FileSystem<S> {
    /// Commits the file and releases locks on it. The locks are also released if the commit fails or if they had been
    /// lost, which the result reports.
    pub(crate) async fn unlock_in_cluster(&self, handle: u64, unlock: Unlock) -> Result<(), LockFailure> {
        self.unlock_handle((handle, self.handles.get(handle)?.as_ref()), unlock).await
    }

    /// Records that a descriptor of `handle` is being closed. Returns true if `process` has locks to release.
    pub(crate) fn note_close_in_cluster(&self, handle: u64, process: u64) -> bool {
        let Some(locks) = self.cluster_locks.as_ref().filter(|locks| !locks.table.lock().is_empty()) else {
            return false;
        };
        let Ok(file) = self.handles.get(handle).and_then(|open| self.locked_file(locks, (handle, &open))) else {
            return false;
        };
        let mut table = locks.table.lock();
        table.note_close(file.id, handle);
        table.locks(file.id).iter().any(|held| Unlock::at_close(process).affects(handle, held))
    }

    /// Releases the locks of a handle that the kernel has released. No program can receive an error any more.
    pub(super) async fn release_cluster_locks(&self, number: u64, handle: &Handle<S>) {
        let Some(locks) = &self.cluster_locks else { return };
        let Some(file) = locks.by_handle.lock().get(&number).copied() else { return };
        if let Err(error) = self.unlock_handle((number, handle), Unlock::Handle).await {
            tracing::warn!(file = file.number, %error, "a closed file had lost its lock or its changes");
        }
        locks.table.lock().release_handle(file.id, number);
        locks.by_handle.lock().remove(&number);
    }

    async fn unlock_handle(&self, (number, handle): (u64, &Handle<S>), unlock: Unlock) -> Result<(), LockFailure> {
        let locks = self.cluster_locks()?;
        let id = self.locked_file(locks, (number, handle))?.id;
        let is_affected = |held: &&Lock| unlock.affects(number, held);
        if !locks.table.lock().locks(id).iter().any(|held| is_affected(&held)) {
            return Ok(());
        }
        let turn = locks.turn(id).await;
        let is_exclusive =
            locks.table.lock().locks(id).iter().filter(is_affected).any(|held| held.kind == LockKind::Exclusive);
        // A reader's shared lock protects no change, and must not publish another program's unfinished file.
        let may_have_written = is_exclusive || matches!(handle, Handle::Writer(_));
        let committed =
            if turn.lease.is_some() && may_have_written { self.commit_locked_file(handle).await } else { Ok(()) };
        match unlock {
            Unlock::Range(owner, range) => locks.table.lock().unlock(id, owner, range)?,
            Unlock::Handle => drop(locks.table.lock().release_handle(id, number)),
        }
        locks.released.notify_waiters();
        let released = turn.release_surplus().wait().await;
        Ok(released.and(committed)?)
    }

    /// Commits what this mount has written to the file of `handle`. A session without writers commits itself.
    pub(super) async fn commit_locked_file(&self, handle: &Handle<S>) -> Result<(), FsError> {
        let session = self.session_of_handle(handle).filter(|session| session.has_writers() && session.was_opened());
        let Some(session) = session else { return Ok(()) };
        let mut state = session.lock().await;
        let committed = state.commit(0).await;
        if state.is_clean() {
            // SQLite reads a database's header without a lock, when the next holder may have replaced this version.
            state.keep_last_commit().await;
        }
        self.unlock_after_commit(&session, state).await;
        committed
    }
}
