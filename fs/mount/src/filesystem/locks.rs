//! The `flock` and `fcntl` locks that the programs of a mount hold.
//!
//! A [`LockTable`] decides among the programs of the mount. If locks are shared with other mounts, the masters hold
//! the union of its locks on each file. Invariant: that union is acquired before a lock enters the table, and reduced
//! after a lock has left it.

mod lock_table;
mod lost_locks;
mod watch_progress;

use std::collections::HashMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use cairn_client::{ClientError, ReleaseError, locks_lost};
use cairn_proto::records::LockSet;
use cairn_proto::wire::RangeLock;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, Notify, OwnedMutexGuard, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::filesystem::posix::{FsError, Inode};
use crate::filesystem::store::{Lease, LockService, LockTarget, Store};
use crate::filesystem::writing::SessionTable;
use lock_table::LockTable;
use watch_progress::WatchProgress;

pub(crate) use lock_table::{Lock, LockError, LockFamily, LockKind, LockOwner, LockRange};
pub(crate) use lost_locks::Grant;

/// Maximum time that a program waits for the masters to confirm a release. The release is retried without a deadline.
const RELEASE_WAIT: Duration = Duration::from_secs(5);
/// Maximum number of requests that wait at the masters, so that they never fill the connection. Others take turns.
const WAITING_REQUESTS_LIMIT: usize = 256;

/// The identity under which a handle's locks are held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LockedFile {
    /// The file's index in the [`LockTable`].
    pub(crate) id: Inode,
    /// The file number at the masters. `None` if the locks apply only on this mount.
    pub(crate) number: Option<u64>,
}

/// The locks that the masters hold for this mount on one file.
#[derive(Default)]
pub(crate) struct Held {
    pub(crate) ranges: LockSet,
    /// The file number and the lease. Present exactly if there are ranges.
    pub(crate) lease: Option<(u64, Arc<dyn Lease>)>,
    pub(crate) grant: Option<Grant>,
    /// One of the ranges that no program holds in this mode. It is kept until the file's last lock is released.
    pub(crate) reserved: Option<RangeLock>,
}

/// The lock state of a mount.
pub(crate) struct Locks {
    /// `None` if locks apply only within the mount.
    service: Option<Arc<dyn LockService>>,
    store: Arc<Store>,
    sessions: Arc<SessionTable>,
    /// Locks that the masters hold change only during their file's [`FileTurn`].
    pub(crate) table: Mutex<LockTable>,
    /// Notified when a lock in the table is released or weakened, or a pinned reader leaves. Requests wait for both.
    pub(crate) released: Notify,
    /// The files of the open handles that have requested a lock.
    pub(crate) by_handle: Mutex<HashMap<u64, LockedFile>>,
    pub(crate) progress: WatchProgress,
    held: Mutex<HashMap<Inode, Arc<AsyncMutex<Held>>>>,
    /// The locks that were already held when their file moved to a newer version, by file.
    outdated: Mutex<HashMap<Inode, LockSet>>,
    waiting_requests: Semaphore,
}

/// Exclusive access to the locks of one file. Nobody waits for another holder during a turn.
pub(crate) struct FileTurn {
    locks: Arc<Locks>,
    id: Inode,
    guard: Option<OwnedMutexGuard<Held>>,
}

/// A release at the masters, which continues if this value is dropped.
#[derive(Debug)]
pub(crate) struct PendingRelease(Option<JoinHandle<Result<(), FsError>>>);

impl Locks {
    pub(crate) fn new(service: Option<Arc<dyn LockService>>, store: Arc<Store>, sessions: Arc<SessionTable>) -> Self {
        Self {
            service,
            store,
            sessions,
            table: Mutex::default(),
            released: Notify::new(),
            by_handle: Mutex::default(),
            progress: WatchProgress::default(),
            held: Mutex::default(),
            outdated: Mutex::default(),
            waiting_requests: Semaphore::new(WAITING_REQUESTS_LIMIT),
        }
    }

    /// Returns true unless locks apply only within the mount.
    pub(crate) const fn are_shared(&self) -> bool {
        self.service.is_some()
    }

    pub(crate) fn service(&self) -> Result<&dyn LockService, FsError> {
        self.service.as_deref().ok_or(FsError::Unsupported { what: "locking across mounts" })
    }

    pub(crate) fn is_locked(&self, id: Inode) -> bool {
        self.table.lock().is_locked(id)
    }

    /// Returns the locks on a file that `selects` accepts.
    pub(crate) fn select(&self, id: Inode, selects: impl Fn(&Lock) -> bool) -> Vec<Lock> {
        self.table.lock().locks(id).iter().copied().filter(selects).collect()
    }

    /// Returns the first lock on this mount that conflicts with `request`.
    pub(crate) fn conflict(&self, id: Inode, request: &Lock) -> Option<Lock> {
        self.table.lock().conflicts(id, request).min_by_key(|held| held.range.first).copied()
    }

    /// Enters a lock in the table.
    pub(crate) fn grant(&self, id: Inode, request: Lock) -> Result<(), LockError> {
        let mut table = self.table.lock();
        let may_weaken = table.is_locked_by(id, request.owner);
        table.lock(id, request)?;
        if may_weaken {
            self.released.notify_waiters();
        }
        Ok(())
    }

    /// Waits for earlier requests on a file, in order of arrival.
    pub(crate) async fn turn(self: &Arc<Self>, id: Inode) -> FileTurn {
        // Created first, so that a cancelled wait also removes an unused entry.
        let mut turn = FileTurn { locks: Arc::clone(self), id, guard: None };
        let held = Arc::clone(self.held.lock().entry(id).or_default());
        turn.guard = Some(held.lock_owned().await);
        turn
    }

    /// Records that a file moves to a newer version under the locks that programs hold on it now.
    pub(crate) fn mark_outdated(&self, id: Inode) {
        let mut outdated = self.outdated.lock();
        let used = self.used_ranges(id);
        if !used.is_empty() {
            outdated.insert(id, used);
        }
    }

    /// Returns true if `request` only upgrades bytes that were already locked when the file moved.
    pub(crate) fn upgrades_outdated(&self, id: Inode, request: Lock) -> bool {
        let lock = request.to_wire();
        let contains = |held: &LockSet| held.covers(RangeLock { exclusive: false, ..lock });
        lock.exclusive && !self.used_ranges(id).covers(lock) && self.outdated.lock().get(&id).is_some_and(contains)
    }

    fn used_ranges(&self, id: Inode) -> LockSet {
        self.table.lock().locks(id).iter().copied().map(Lock::to_wire).collect()
    }

    /// Waits until no other mount holds a lock that conflicts with `lock`.
    pub(crate) async fn wait_for_other_mounts(&self, target: &LockTarget, lock: RangeLock) -> Result<(), ClientError> {
        let Some(service) = &self.service else { return Ok(()) };
        loop {
            let _permit = self.waiting_requests.acquire().await;
            if service.test(target, lock, true).await?.is_none() {
                return Ok(());
            }
        }
    }

    /// Releases every lock at the masters, because the mount ends. Waits a limited time.
    pub(crate) async fn release_all(self: &Arc<Self>) {
        let files: Vec<Inode> = self.held.lock().keys().copied().collect();
        let release = |id| async move {
            let turn = self.turn(id).await;
            self.table.lock().release_file(id);
            turn.release_surplus().wait().await
        };
        if timeout(RELEASE_WAIT, futures_util::future::join_all(files.into_iter().map(release))).await.is_err() {
            tracing::warn!("cannot release all locks; they end with the client session");
        }
    }

    /// Waits until other mounts can see the changes that programs have finished: files whose last handle is being
    /// released, and attribute changes.
    async fn settle_changes(&self) {
        for session in self.sessions.live().iter().filter(|session| !session.has_writers()) {
            drop(session.lock().await);
        }
        self.store.settle_names().await;
    }

    /// Saves and fails every file with uncommitted changes, because a program may have made them under a lost lock.
    async fn give_up_changes(&self, error: &FsError) {
        for session in self.sessions.live() {
            let mut state = session.lock().await;
            if state.check().is_ok() && !state.is_clean() && !state.is_unlinked() && !session.has_ended() {
                Box::pin(state.save_and_fail(error.clone())).await;
            }
        }
        self.store.settle_names().await;
    }
}

impl Held {
    /// Fails if the locks have ended with their session.
    pub(crate) fn check(&self) -> Result<(), FsError> {
        let is_lost = self.lease.as_ref().is_some_and(|(_, lease)| lease.is_lost());
        if is_lost { Err(locks_lost("lock the file").into()) } else { Ok(()) }
    }
}

impl FileTurn {
    /// Starts to release the ranges that no program holds any more. The turn ends when the masters have responded.
    pub(crate) fn release_surplus(mut self) -> PendingRelease {
        if !self.locks.are_shared() {
            return PendingRelease(None);
        }
        let mut outdated = self.locks.outdated.lock();
        let used = self.locks.used_ranges(self.id);
        let still_outdated = outdated.remove(&self.id).map(|ranges| ranges.intersection(&used));
        outdated.extend(still_outdated.filter(|ranges| !ranges.is_empty()).map(|ranges| (self.id, ranges)));
        drop(outdated);
        self.reserved = self.reserved.filter(|_| !used.is_empty());
        let needed = self.reserved.into_iter().fold(used, |needed, reserved| needed.with(reserved));
        let keep = self.ranges.intersection(&needed);
        PendingRelease((keep != self.ranges || self.check().is_err()).then(|| cairn_proto::spawn(self.reduce_to(keep))))
    }

    async fn reduce_to(mut self, keep: LockSet) -> Result<(), FsError> {
        let Some((file, lease)) = self.lease.clone() else { return Ok(()) };
        self.locks.settle_changes().await;
        let released = match lease.release(file, &keep).await {
            Ok(()) => Ok(()),
            Err(ReleaseError::Lost) => Err(locks_lost("unlock the file").into()),
            Err(ReleaseError::Limit(limit)) => {
                tracing::warn!(file, limit, "cannot split a locked range; other mounts still see all of it");
                return Ok(());
            }
        };
        if keep.is_empty() {
            // Dropping the last lost lease allows changes again.
            if let Err(error) = &released {
                if let Some(grant) = &self.grant {
                    grant.log_lost_at_unlock();
                }
                self.locks.give_up_changes(error).await;
            }
            self.lease = None;
        }
        self.ranges = keep;
        released
    }
}

impl Deref for FileTurn {
    type Target = Held;

    fn deref(&self) -> &Held {
        self.guard.as_ref().expect("a turn is returned only with its guard")
    }
}

impl DerefMut for FileTurn {
    fn deref_mut(&mut self) -> &mut Held {
        self.guard.as_mut().expect("a turn is returned only with its guard")
    }
}

impl Drop for FileTurn {
    fn drop(&mut self) {
        self.guard = None;
        let mut files = self.locks.held.lock();
        let is_unused = |held: &Arc<AsyncMutex<Held>>| {
            Arc::strong_count(held) == 1 && held.try_lock().is_ok_and(|held| held.lease.is_none())
        };
        if files.get(&self.id).is_some_and(is_unused) {
            files.remove(&self.id);
        }
    }
}

impl PendingRelease {
    /// Waits a limited time for the masters. Fails if the locks had been lost.
    pub(crate) async fn wait(self) -> Result<(), FsError> {
        let Some(task) = self.0 else { return Ok(()) };
        let Ok(ended) = timeout(RELEASE_WAIT, task).await else {
            tracing::warn!("no master has confirmed the release of a lock yet; retrying in the background");
            return Ok(());
        };
        ended.map_err(|panic| FsError::Internal { why: panic.to_string() })?
    }
}
