//! Acquires and tests locks that hold across mounts.

use std::sync::Arc;
use std::time::Duration;

use cairn_client::Acquired;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::FileSystem;
use super::cluster_unlock::Unlock;
use super::locks::RELEASE_WAIT;
use crate::filesystem::inodes::InodeFile;
use crate::filesystem::locks::{
    ClusterLocks, Held, Lock, LockError, LockFamily, LockKind, LockRange, LockedFile, PendingRelease,
};
use crate::filesystem::open_files::Handle;
use crate::filesystem::posix::{FsError, Inode, check_caller, while_caller_waits};
use crate::filesystem::store::{BlobStore, LockTarget};
use crate::filesystem::writing::WriteSession;

/// Maximum time that a non-blocking `flock` waits for another mount. That mount learns of a holder's last close only
/// after `close` has returned.
const REMOTE_RELEASE_WAIT: Duration = Duration::from_millis(100);
/// Pause before a blocking request is repeated while no master responds.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The error of a request on locks that hold across mounts.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LockFailure {
    #[error(transparent)]
    Refused(#[from] LockError),
    #[error(transparent)]
    Failed(#[from] FsError),
}

/// A lock request that is being served.
struct Attempt<'a, S: BlobStore> {
    locks: &'a Arc<ClusterLocks<S>>,
    handle: &'a Handle<S>,
    inode: Inode,
    file: LockedFile,
    request: Lock,
    waits: bool,
}

impl<S: BlobStore> FileSystem<S> {
    /// Makes the file system hold its locks through `service`.
    #[cfg(test)]
    pub(in crate::filesystem) fn with_lock_service(
        self,
        service: Arc<dyn crate::filesystem::store::LockService>,
    ) -> Self {
        let locks = ClusterLocks::new(service, Arc::clone(&self.store), Arc::clone(&self.sessions));
        Self { cluster_locks: Some(Arc::new(locks)), ..self }
    }

    /// Returns true if programs coordinate with other mounts through locks on the file of `inode`. Its session may then
    /// be outdated between two locks.
    pub(super) fn is_shared_by_locks(&self, inode: Inode) -> bool {
        self.shares_locks() && self.inodes.was_locked(inode)
    }

    /// Returns true if lock requests must use the methods for locks across mounts.
    pub(crate) const fn shares_locks(&self) -> bool {
        self.cluster_locks.is_some()
    }

    pub(super) fn cluster_locks(&self) -> Result<&Arc<ClusterLocks<S>>, FsError> {
        self.cluster_locks.as_ref().ok_or(FsError::Unsupported { what: "locking across mounts" })
    }

    /// Acquires a lock. If `waits` is set, waits for conflicting locks and for the masters until the caller gives up.
    /// The call must not be cancelled. It leaves no lock behind if it fails.
    ///
    /// Returns the release of the exclusive lock that a downgrade has replaced.
    pub(crate) async fn lock_in_cluster(&self, request: Lock, waits: bool) -> Result<PendingRelease, LockFailure> {
        let (locks, handle) = (self.cluster_locks()?, self.handles.get(request.handle)?);
        let inode = file_inode(&handle)?;
        self.prepare_for_lock(inode, &handle);
        let is_supported = persist(|| waits, || async { Ok(while_caller_waits(locks.is_supported()).await?) }).await?;
        let file = self.identify(locks, (request.handle, &handle), is_supported).await?;
        let is_shared = |held: &Lock| held.owner == request.owner && held.kind == LockKind::Shared;
        let is_flock_upgrade = request.owner.family == LockFamily::Flock && request.kind == LockKind::Exclusive;
        if is_flock_upgrade && locks.table.lock().locks(file.id).iter().any(is_shared) {
            // As on Linux. Otherwise two holders that both convert their locks would wait for each other.
            self.unlock_in_cluster(request.handle, Unlock::Range(request.owner, LockRange::WHOLE_FILE)).await?;
        }
        let attempt = Attempt { locks, handle: &handle, inode, file, request, waits };
        // A session that an outage has failed repeats that error permanently.
        let retries = || waits && self.session_of_handle(&handle).is_none_or(|session| !session.has_failed());
        persist(retries, || self.acquire_in_cluster(&attempt)).await
    }

    /// Returns the kind, the range and the process of a lock that conflicts with `request`. The process is 0 if the
    /// holder is on another mount.
    pub(crate) async fn conflict_in_cluster(&self, request: Lock) -> Result<Option<Lock>, FsError> {
        let (locks, handle) = (self.cluster_locks()?, self.handles.get(request.handle)?);
        let file = self.locked_file(locks, (request.handle, &handle))?;
        let local = locks.table.lock().conflicts(file.id, &request).min_by_key(|held| held.range.first).copied();
        let Some(number) = self.stored_number(&handle)?.filter(|_| local.is_none()) else { return Ok(local) };
        if !while_caller_waits(locks.is_supported()).await? {
            return Ok(None);
        }
        let target = self.lock_target(&handle, file.number.unwrap_or(number))?;
        let remote = while_caller_waits(locks.service.test(&target, request.to_wire(), false)).await?;
        Ok(remote.map(|held| request.held_elsewhere(held)))
    }

    async fn acquire_in_cluster(&self, attempt: &Attempt<'_, S>) -> Result<PendingRelease, LockFailure> {
        let Attempt { locks, file, request, waits, .. } = *attempt;
        let release_deadline = Instant::now() + RELEASE_WAIT;
        let mut may_wait_briefly = request.owner.family == LockFamily::Flock;
        loop {
            let mut turn = while_caller_waits(async { Ok(locks.turn(file.id).await) }).await?;
            if locks.table.lock().conflicts(file.id, &request).next().is_some() {
                // Created during the turn, so that no release is missed.
                let released = locks.released.notified();
                drop(turn);
                wait_for_local_holder(attempt, released, release_deadline).await?;
                continue;
            }
            let granted = self.try_grant(attempt, &mut turn).await;
            let surplus = turn.release_surplus();
            let Some(target) = granted? else { return Ok(surplus) };
            let released = while_caller_waits(locks.wait_for_other_mounts(&target, request.to_wire()));
            if waits {
                released.await?;
            } else if std::mem::take(&mut may_wait_briefly) {
                timeout(REMOTE_RELEASE_WAIT, released).await.map_err(|_| LockError::Conflict)??;
            } else {
                return Err(LockError::Conflict.into());
            }
        }
    }

    /// Grants a request that conflicts with no lock on this mount. Returns the target to wait for if it conflicts with
    /// a lock of another mount.
    async fn try_grant(&self, attempt: &Attempt<'_, S>, held: &mut Held) -> Result<Option<LockTarget>, LockFailure> {
        let Attempt { locks, handle, inode, file, request, waits } = *attempt;
        held.check()?;
        let own: Vec<Lock> =
            locks.table.lock().locks(file.id).iter().filter(|held| held.owner == request.owner).copied().collect();
        let gained = file.number.filter(|_| !held.ranges.covers(request.to_wire()));
        if let Some(number) = gained {
            check_caller()?;
            let (target, watched) = (self.lock_target(handle, number)?, locks.progress.position());
            let acquired = locks.service.acquire(&target, &held.ranges, request.to_wire(), watched).await;
            match acquired.map_err(FsError::from)? {
                Acquired::Granted { lease, watch_index } => {
                    *held = Held { ranges: held.ranges.with(request.to_wire()), lease: Some((number, lease)) };
                    self.catch_up_names(&locks.progress, watch_index).await?;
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
                self.catch_up_sessions(&locks.progress, self.session_of_handle(handle).as_deref()).await?;
            } else if !locks.table.lock().is_locked(file.id) {
                self.reload_idle_session(inode).await;
            }
            if let Handle::Reader { reader, .. } = handle {
                self.move_reader(inode, reader, waits).await?;
            }
            self.drop_stale_pages_in_use(inode).await;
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
        locks.table.lock().lock(file.id, request)?;
        if !own.is_empty() {
            locks.released.notify_waiters();
        }
        Ok(None)
    }

    /// Returns the identity under which a handle locks. Commits a new file first, so that all mounts agree on it.
    async fn identify(
        &self,
        locks: &ClusterLocks<S>,
        (number, handle): (u64, &Handle<S>),
        is_supported: bool,
    ) -> Result<LockedFile, FsError> {
        let known = locks.by_handle.lock().get(&number).copied();
        if let Some(known) = known.filter(|known| known.number.is_some() || locks.table.lock().is_locked(known.id)) {
            return Ok(LockedFile {
                number: known.number.or(self.shared_number(handle, known, is_supported)?),
                ..known
            });
        }
        if let Some(session) = self.session_of_handle(handle).filter(|open| is_supported && open.stored().is_none()) {
            let mut state = session.lock().await;
            check_caller()?;
            let established = state.establish().await;
            self.unlock(&session, state, None).await;
            established?;
        }
        let current = self.current_file(handle)?;
        let file = LockedFile { number: current.number.filter(|_| is_supported), ..current };
        // The kernel releases the handle only after the caller has returned.
        check_caller()?;
        locks.by_handle.lock().insert(number, file);
        Ok(file)
    }

    /// Returns the number of a file that was first locked before the masters supported locks, once they do.
    fn shared_number(&self, handle: &Handle<S>, known: LockedFile, is_supported: bool) -> Result<Option<u64>, FsError> {
        let current = self.current_file(handle)?;
        Ok(current.number.filter(|_| is_supported && current.id == known.id))
    }

    /// Returns the identity under which a handle has locked, or else that of its file.
    pub(super) fn locked_file(
        &self,
        locks: &ClusterLocks<S>,
        (number, handle): (u64, &Handle<S>),
    ) -> Result<LockedFile, FsError> {
        let known = locks.by_handle.lock().get(&number).copied();
        known.map_or_else(|| self.current_file(handle), Ok)
    }

    fn current_file(&self, handle: &Handle<S>) -> Result<LockedFile, FsError> {
        let number = self.stored_number(handle)?;
        let id = number.map_or_else(|| Ok(self.inodes.home(file_inode(handle)?)), Inode::of_file)?;
        Ok(LockedFile { id, number })
    }

    /// Returns the number that the store has for the file. It differs from the inode's if two mounts created the file.
    fn stored_number(&self, handle: &Handle<S>) -> Result<Option<u64>, FsError> {
        Ok(match self.file_of_handle(handle)? {
            InodeFile::Committed { entry, .. } => Some(entry.file),
            InodeFile::Session(session) => session.stored().map(|stored| stored.file),
        })
    }

    fn lock_target(&self, handle: &Handle<S>, file: u64) -> Result<LockTarget, FsError> {
        Ok(LockTarget { file, key: self.file_of_handle(handle)?.key(), as_writer: matches!(handle, Handle::Writer(_)) })
    }

    fn file_of_handle(&self, handle: &Handle<S>) -> Result<InodeFile<S>, FsError> {
        match handle {
            Handle::Writer(writer) => Ok(InodeFile::Session(Arc::clone(&writer.session))),
            _ => self.inodes.get(file_inode(handle)?).ok_or(FsError::BadHandle),
        }
    }

    /// Returns the session that writes the file of `handle`. A reader's failed session does not count.
    pub(super) fn session_of_handle(&self, handle: &Handle<S>) -> Option<Arc<WriteSession<S>>> {
        match handle {
            Handle::Writer(writer) => Some(Arc::clone(&writer.session)),
            _ => self.session_to_sync(file_inode(handle).ok()?).filter(|session| !session.has_failed()),
        }
    }
}

fn file_inode<S: BlobStore>(handle: &Handle<S>) -> Result<Inode, FsError> {
    match handle {
        Handle::Reader { inode, .. } => Ok(*inode),
        Handle::Writer(writer) => Ok(writer.inode),
        Handle::Directory(_) => Err(FsError::BadHandle),
    }
}

/// Waits for `released`. A non-blocking request waits only until `deadline`, and only for handles that may be closed.
async fn wait_for_local_holder<S: BlobStore>(
    attempt: &Attempt<'_, S>,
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
    let woken = while_caller_waits(async {
        released.await;
        Ok(())
    });
    let woken = woken.await;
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
