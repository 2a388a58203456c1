//! Acquires, tests and releases file locks. A lock belongs to the file and not to one of its inodes.

mod catch_up;
mod sqlite_wal;

use std::sync::Arc;
use std::time::Duration;

use cairn_client::Acquired;
use cairn_proto::wire::RangeLock;
use futures_util::FutureExt;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::FileSystem;
use crate::filesystem::inodes::InodeFile;
use crate::filesystem::locks::{
    FileTurn, Grant, Held, Lock, LockError, LockFamily, LockKind, LockOwner, LockRange, LockedFile, Locks,
    PendingRelease,
};
use crate::filesystem::open_files::Handle;
use crate::filesystem::posix::{FsError, Inode, check_caller, while_caller_waits};
use crate::filesystem::store::LockTarget;
use crate::filesystem::writing::WriteSession;
use catch_up::RELEASE_WAIT;

/// Maximum time that a non-blocking `flock` waits for another mount. That mount learns of a holder's last close only
/// after `close` has returned.
const REMOTE_RELEASE_WAIT: Duration = Duration::from_millis(100);
/// Pause before a blocking request is repeated while no master responds.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The error of a lock request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LockFailure {
    #[error(transparent)]
    Refused(#[from] LockError),
    #[error(transparent)]
    Failed(#[from] FsError),
}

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

/// A lock request that is being served.
struct Attempt<'a> {
    locks: &'a Arc<Locks>,
    handle: &'a Handle,
    inode: Inode,
    file: LockedFile,
    request: Lock,
    /// The range that becomes the file's [`Held::reserved`].
    reserved: Option<RangeLock>,
    waits: bool,
}

impl Attempt<'_> {
    /// Returns the lock that the masters must hold before the grant.
    fn wanted(&self) -> RangeLock {
        self.reserved.unwrap_or_else(|| self.request.to_wire())
    }
}

impl FileSystem {
    /// Makes the file system hold its locks through `service`.
    #[cfg(test)]
    pub(in crate::filesystem) fn with_lock_service(
        self,
        service: Arc<dyn crate::filesystem::store::LockService>,
    ) -> Self {
        let locks = Locks::new(Some(service), Arc::clone(&self.store), Arc::clone(&self.sessions));
        Self { locks: Arc::new(locks), ..self }
    }

    /// Returns true if programs coordinate with other mounts through locks on the file of `inode`. Its session may then
    /// be outdated between two locks.
    pub(super) fn is_shared_by_locks(&self, inode: Inode) -> bool {
        self.shares_locks() && self.inodes.was_locked(inode)
    }

    /// Returns true unless locks apply only within the mount.
    pub(crate) fn shares_locks(&self) -> bool {
        self.locks.are_shared()
    }

    /// Acquires a lock. If `waits` is set, waits for conflicting locks and for the masters until the caller gives up.
    /// The call must not be cancelled. It leaves no lock behind if it fails.
    ///
    /// Returns the release of the exclusive lock that a downgrade has replaced.
    pub(crate) async fn acquire_lock(&self, request: Lock, waits: bool) -> Result<PendingRelease, LockFailure> {
        let (locks, handle) = (&self.locks, self.handles.get(request.handle)?);
        let inode = file_inode(&handle)?;
        self.prepare_for_lock(inode, &handle);
        let file = self.identify((request.handle, &handle)).await?;
        let is_shared = |held: &Lock| held.owner == request.owner && held.kind == LockKind::Shared;
        let is_flock_upgrade = request.owner.family == LockFamily::Flock && request.kind == LockKind::Exclusive;
        let may_conflict = || locks.are_shared() || locks.conflict(file.id, &request).is_some();
        if is_flock_upgrade && !locks.select(file.id, is_shared).is_empty() && may_conflict() {
            // As on Linux. Otherwise two holders that both convert their locks would wait for each other.
            self.release_lock(request.handle, Unlock::Range(request.owner, LockRange::WHOLE_FILE)).await?;
        }
        let reserved = Box::pin(self.reserve_for_wal(&handle, request)).await?;
        let attempt = Attempt { locks, handle: &handle, inode, file, request, reserved, waits };
        // A session that an outage has failed repeats that error permanently.
        let retries = || waits && self.session_of_handle(&handle).is_none_or(|session| !session.has_failed());
        persist(retries, || self.wait_and_grant(&attempt)).await
    }

    /// Returns the kind, the range and the process of a lock that conflicts with `request`. The process is 0 if the
    /// holder is on another mount.
    pub(crate) async fn conflicting_lock(&self, request: Lock) -> Result<Option<Lock>, FsError> {
        let (locks, handle) = (&self.locks, self.handles.get(request.handle)?);
        let file = self.locked_file((request.handle, &handle))?;
        let local = locks.conflict(file.id, &request);
        let Some(number) = self.stored_number(&handle)?.filter(|_| local.is_none()) else { return Ok(local) };
        if !locks.are_shared() {
            return Ok(None);
        }
        let target = self.lock_target(&handle, file.number.unwrap_or(number))?;
        let remote = while_caller_waits(locks.service()?.test(&target, request.to_wire(), false)).await?;
        Ok(remote.map(|held| request.held_elsewhere(held)))
    }

    async fn wait_and_grant(&self, attempt: &Attempt<'_>) -> Result<PendingRelease, LockFailure> {
        let Attempt { locks, file, request, waits, .. } = *attempt;
        let release_deadline = Instant::now() + RELEASE_WAIT;
        let mut may_wait_briefly = request.owner.family == LockFamily::Flock;
        loop {
            let mut turn = while_caller_waits(locks.turn(file.id).map(Ok)).await?;
            // Created before the check, so that no release is missed.
            let released = locks.released.notified();
            if locks.conflict(file.id, &request).is_some() {
                drop(turn);
                wait_for_local_holder(attempt, released, release_deadline).await?;
                continue;
            }
            if !locks.are_shared() {
                return self.grant_then_move(attempt, turn).await;
            }
            let granted = self.try_grant(attempt, &mut turn).await;
            let surplus = turn.release_surplus();
            let Some(target) = granted? else { return Ok(surplus) };
            let released = while_caller_waits(locks.wait_for_other_mounts(&target, attempt.wanted()));
            if waits {
                released.await?;
            } else if std::mem::take(&mut may_wait_briefly) {
                timeout(REMOTE_RELEASE_WAIT, released).await.map_err(|_| LockError::Conflict)??;
            } else {
                return Err(LockError::Conflict.into());
            }
        }
    }

    /// Grants a lock that applies only within the mount. The handle moves after the turn, so that no other request on
    /// the file waits for the masters.
    async fn grant_then_move(&self, attempt: &Attempt<'_>, turn: FileTurn) -> Result<PendingRelease, LockFailure> {
        let Attempt { locks, file, request, .. } = *attempt;
        let earlier = locks.select(file.id, |_| true);
        check_caller()?;
        locks.grant(file.id, request)?;
        let surplus = turn.release_surplus();
        // Later locks of the same owner must not change the version in the middle of its transaction.
        if earlier.iter().all(|held| held.owner != request.owner) {
            let moved = while_caller_waits(self.move_handle(attempt, earlier.is_empty()).map(Ok)).await;
            if moved != Ok(Ok(())) {
                locks.table.lock().release_owner(file.id, request.owner);
                locks.released.notify_waiters();
            }
            moved??;
        }
        Ok(surplus)
    }

    /// Moves the locking handle to the current version, and first the file's idle session if `reloads` is set.
    async fn move_handle(&self, attempt: &Attempt<'_>, reloads: bool) -> Result<(), LockFailure> {
        let Attempt { handle, inode, waits, .. } = *attempt;
        if reloads {
            self.reload_idle_session(inode).await;
        }
        self.move_other_readers(attempt.request, handle).await?;
        if let Handle::Reader { reader, .. } = handle {
            self.move_reader(inode, reader, waits).await?;
        }
        self.files.drop_stale_pages_in_use(inode).await;
        Ok(check_caller()?)
    }

    /// Grants a request that conflicts with no lock on this mount. Returns the target to wait for if it conflicts with
    /// a lock of another mount.
    async fn try_grant(&self, attempt: &Attempt<'_>, held: &mut Held) -> Result<Option<LockTarget>, LockFailure> {
        let Attempt { locks, handle, file, request, .. } = *attempt;
        held.check()?;
        let own = locks.select(file.id, |held| held.owner == request.owner);
        let wanted = attempt.wanted();
        let gained = file.number.filter(|_| !held.ranges.covers(wanted));
        if let Some(number) = gained {
            check_caller()?;
            let (target, watched) = (self.lock_target(handle, number)?, locks.progress.position());
            let acquired = locks.service()?.acquire(&target, &held.ranges, wanted, watched).await;
            match acquired.map_err(FsError::from)? {
                Acquired::Granted { lease, watch_index } => {
                    held.grant = Some(Grant { inode: attempt.inode, key: target.key, pid: request.pid });
                    (held.ranges, held.lease) = (held.ranges.with(wanted), Some((number, lease)));
                    self.catch_up_names(watch_index).await?;
                }
                Acquired::Conflict => return Ok(Some(target)),
                Acquired::Limit(limit) => {
                    tracing::warn!(key = %target.key, limit, "the masters refused a lock because of a limit");
                    return Err(LockError::TooMany.into());
                }
            }
        }
        if own.is_empty() || gained.is_some() {
            if file.number.is_some() {
                self.catch_up_sessions(self.session_of_handle(handle).as_deref()).await?;
            }
            self.move_handle(attempt, file.number.is_none() && !locks.is_locked(file.id)).await?;
        }
        if locks.upgrades_outdated(file.id, request) {
            // The program would write what it derived from the former version, and the commit would not notice.
            return Err(FsError::Replaced { key: self.file_of_handle(handle)?.key().to_string() }.into());
        }
        if file.number.is_some() && own.iter().any(|held| request.downgrades(held)) {
            self.commit_locked_file(handle).await?;
        }
        held.check()?;
        check_caller()?;
        locks.grant(file.id, request)?;
        held.reserved = attempt.reserved.or(held.reserved);
        Ok(None)
    }

    /// Returns the identity under which a handle locks. Commits a new file first, so that all mounts agree on it.
    async fn identify(&self, (number, handle): (u64, &Handle)) -> Result<LockedFile, FsError> {
        let known = self.locks.by_handle.lock().get(&number).copied();
        if let Some(known) = known.filter(|known| known.number.is_some() || self.locks.is_locked(known.id)) {
            return Ok(LockedFile { number: known.number.or(self.shared_number(handle, known)?), ..known });
        }
        if let Some(session) =
            self.session_of_handle(handle).filter(|open| self.locks.are_shared() && open.stored().is_none())
        {
            self.establish(&session).await?;
        }
        let file = self.current_file(handle)?;
        // The kernel releases the handle only after the caller has returned.
        check_caller()?;
        self.locks.by_handle.lock().insert(number, file);
        Ok(file)
    }

    /// Commits a new file, or continues with the one that another mount has created under its name.
    async fn establish(&self, session: &Arc<WriteSession>) -> Result<(), FsError> {
        let mut state = session.lock().await;
        check_caller()?;
        let established = state.establish().await;
        self.files.unlock(session, state, None).await;
        established
    }

    /// Returns the number of a file that was first locked before the store had it, once it does.
    fn shared_number(&self, handle: &Handle, known: LockedFile) -> Result<Option<u64>, FsError> {
        let current = self.current_file(handle)?;
        Ok(current.number.filter(|_| current.id == known.id))
    }

    /// Returns the identity under which a handle has locked, or else that of its file.
    fn locked_file(&self, (number, handle): (u64, &Handle)) -> Result<LockedFile, FsError> {
        let known = self.locks.by_handle.lock().get(&number).copied();
        known.map_or_else(|| self.current_file(handle), Ok)
    }

    fn current_file(&self, handle: &Handle) -> Result<LockedFile, FsError> {
        let number = if self.locks.are_shared() { self.stored_number(handle)? } else { None };
        let id = number.map_or_else(|| Ok(self.inodes.home(file_inode(handle)?)), Inode::of_file)?;
        Ok(LockedFile { id, number })
    }

    /// Returns the number that the store has for the file. It differs from the inode's if two mounts created the file.
    fn stored_number(&self, handle: &Handle) -> Result<Option<u64>, FsError> {
        Ok(match self.file_of_handle(handle)? {
            InodeFile::Committed { entry, .. } => Some(entry.file),
            InodeFile::Session(session) => session.stored().map(|stored| stored.file),
        })
    }

    fn lock_target(&self, handle: &Handle, file: u64) -> Result<LockTarget, FsError> {
        Ok(LockTarget { file, key: self.file_of_handle(handle)?.key(), as_writer: matches!(handle, Handle::Writer(_)) })
    }

    fn file_of_handle(&self, handle: &Handle) -> Result<InodeFile, FsError> {
        match handle {
            Handle::Writer(writer) => Ok(InodeFile::Session(Arc::clone(&writer.session))),
            _ => self.inodes.get(file_inode(handle)?).ok_or(FsError::BadHandle),
        }
    }

    /// Returns the session that writes the file of `handle`. A reader's failed session does not count.
    pub(super) fn session_of_handle(&self, handle: &Handle) -> Option<Arc<WriteSession>> {
        match handle {
            Handle::Writer(writer) => Some(Arc::clone(&writer.session)),
            _ => self.files.session_to_sync(file_inode(handle).ok()?).filter(|session| !session.has_failed()),
        }
    }
}

/// Releasing locks. If other mounts see them, the file is committed first, so that the next holder sees its data.
impl FileSystem {
    /// Commits the file and releases locks on it. The locks are also released if the commit fails or if they had been
    /// lost, which the result reports.
    pub(crate) async fn release_lock(&self, handle: u64, unlock: Unlock) -> Result<(), LockFailure> {
        self.unlock_handle((handle, self.handles.get(handle)?.as_ref()), unlock).await
    }

    /// Records that a descriptor of `handle` is being closed. Returns true if `process` has locks to release.
    pub(crate) fn note_close(&self, handle: u64, process: u64) -> bool {
        if self.locks.table.lock().is_empty() {
            return false;
        }
        let Ok(file) = self.handles.get(handle).and_then(|open| self.locked_file((handle, &open))) else {
            return false;
        };
        let mut table = self.locks.table.lock();
        table.note_close(file.id, handle);
        table.locks(file.id).iter().any(|held| Unlock::at_close(process).affects(handle, held))
    }

    /// Records a close and releases the POSIX locks of `process`, if locks apply only within the mount. Call this with
    /// the reply: a commit that has timed out may end after the process has locked the file again.
    pub(crate) fn close_local_locks(&self, inode: Inode, handle: u64, process: u64) {
        if self.shares_locks() {
            return;
        }
        let file = self.inodes.home(inode);
        let mut table = self.locks.table.lock();
        if table.release_owner(file, LockOwner { family: LockFamily::Fcntl, id: process }) {
            self.locks.released.notify_waiters();
        }
        table.note_close(file, handle);
    }

    /// Releases the locks of a handle that the kernel has released. No program can receive an error any more.
    pub(super) async fn release_locks_of_handle(&self, number: u64, handle: &Handle) {
        let locks = &self.locks;
        let Some(file) = locks.by_handle.lock().get(&number).copied() else { return };
        if let Err(error) = self.unlock_handle((number, handle), Unlock::Handle).await {
            tracing::warn!(file = file.number, %error, "a closed file had lost its lock or its changes");
        }
        locks.table.lock().release_handle(file.id, number);
        locks.by_handle.lock().remove(&number);
    }

    async fn unlock_handle(&self, (number, handle): (u64, &Handle), unlock: Unlock) -> Result<(), LockFailure> {
        let locks = &self.locks;
        let id = self.locked_file((number, handle))?.id;
        let affected = || locks.select(id, |held| unlock.affects(number, held));
        if affected().is_empty() {
            return Ok(());
        }
        let turn = locks.turn(id).await;
        let affected = affected();
        let is_exclusive = affected.iter().any(|held| held.kind == LockKind::Exclusive);
        // A reader's shared lock protects no change, and must not publish another program's unfinished file.
        let may_have_written = is_exclusive || matches!(handle, Handle::Writer(_));
        let committed =
            if turn.lease.is_some() && may_have_written { self.commit_locked_file(handle).await } else { Ok(()) };
        let committed = committed.and(Box::pin(self.commit_wal(handle, &affected)).await);
        match unlock {
            Unlock::Range(owner, range) => locks.table.lock().unlock(id, owner, range)?,
            Unlock::Handle => drop(locks.table.lock().release_handle(id, number)),
        }
        locks.released.notify_waiters();
        let released = turn.release_surplus().wait().await;
        Ok(released.and(committed)?)
    }

    /// Commits what this mount has written to the file of `handle`.
    async fn commit_locked_file(&self, handle: &Handle) -> Result<(), FsError> {
        self.commit_for_next_holder(self.session_of_handle(handle)).await
    }

    /// Commits `session`, unless it has no writers and so commits itself.
    async fn commit_for_next_holder(&self, session: Option<Arc<WriteSession>>) -> Result<(), FsError> {
        let session = session.filter(|session| session.has_writers() && session.was_opened());
        let Some(session) = session else { return Ok(()) };
        let mut state = session.lock().await;
        let committed = state.commit(0).await;
        if state.is_clean() {
            // SQLite reads a database's header without a lock, when the next holder may have replaced this version.
            state.keep_replaceable_commit().await;
        }
        self.files.unlock_after_commit(&session, state).await;
        committed
    }
}

fn file_inode(handle: &Handle) -> Result<Inode, FsError> {
    match handle {
        Handle::Reader { inode, .. } => Ok(*inode),
        Handle::Writer(writer) => Ok(writer.inode),
        Handle::Directory(_) => Err(FsError::BadHandle),
    }
}

/// Waits for `released`. A non-blocking request waits only until `deadline`, and only for handles that may be closed.
async fn wait_for_local_holder(
    attempt: &Attempt<'_>,
    released: impl Future<Output = ()>,
    deadline: Instant,
) -> Result<(), LockFailure> {
    let Attempt { locks, file, request, waits, .. } = *attempt;
    if !waits {
        let is_closing = locks.table.lock().may_be_released(file.id, &request);
        let is_released = is_closing && timeout_at(deadline, released).await.is_ok();
        return if is_released { Ok(()) } else { Err(LockError::Conflict.into()) };
    }
    let ticket = locks.table.lock().wait(file.id, request)?;
    let woken = while_caller_waits(released.map(Ok)).await;
    locks.table.lock().stop_waiting(ticket);
    Ok(woken?)
}

/// Runs `step`. Repeats it for as long as no master responds, `retries` returns true and the caller waits.
async fn persist<T, F>(retries: impl Fn() -> bool, step: impl Fn() -> F) -> Result<T, LockFailure>
where
    F: Future<Output = Result<T, LockFailure>>,
{
    loop {
        match step().await {
            Err(LockFailure::Failed(FsError::Store(error))) if error.is_outage() && retries() => {
                tracing::debug!(%error, "a blocking lock request waits for the masters");
            }
            result => return result,
        }
        sleep(RETRY_PAUSE).await;
        check_caller()?;
    }
}
