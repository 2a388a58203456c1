//! Lock requests, and the interrupts that end their waits.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use fuser::{Errno, INodeNo, LockType, ReplyEmpty, ReplyLock, Request, RequestId};
use futures_util::future::OptionFuture;
use futures_util::poll;
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::Adapter;
use super::replies::{errno, reply_empty};
use crate::filesystem::{
    FsError, Lock, LockError, LockFailure, LockKind, LockOwner, LockRange, Unlock, run_for_caller,
};

/// A lock request as the kernel sends it.
#[derive(Debug, Clone, Copy)]
pub(super) struct LockRequest {
    pub(super) inode: INodeNo,
    pub(super) handle: u64,
    pub(super) owner: LockOwner,
    pub(super) range: LockRange,
    pub(super) operation: LockType,
    pub(super) pid: u32,
}

/// The lock requests in flight. There is at most one for each thread of a program.
#[derive(Debug, Default)]
pub(in crate::fuse) struct LockWaits(Mutex<HashMap<RequestId, CancellationToken>>);

impl LockRequest {
    /// Returns the requested lock, or `None` for an unlock request.
    fn lock(self) -> Option<Lock> {
        let kind = match self.operation {
            LockType::Read => LockKind::Shared,
            LockType::Write => LockKind::Exclusive,
            LockType::Unlock => return None,
        };
        Some(Lock { owner: self.owner, kind, range: self.range, pid: self.pid, handle: self.handle })
    }
}

impl LockWaits {
    /// Returns the token that an interrupt of `request` cancels. Call this before the request's handler returns: fuser
    /// repeats an interrupt that arrived earlier at that point.
    fn register(&self, request: RequestId) -> CancellationToken {
        self.0.lock().entry(request).or_default().clone()
    }

    fn unregister(&self, request: RequestId) {
        self.0.lock().remove(&request);
    }

    /// Interrupts a waiting lock request. Has no effect on other kinds of request.
    pub(super) fn interrupt(&self, request: RequestId) {
        if let Some(interrupted) = self.0.lock().get(&request) {
            interrupted.cancel();
        }
    }
}

impl Adapter {
    pub(super) fn set_lock(&self, caller: &Request, request: LockRequest, waits: bool, reply: ReplyEmpty) {
        let files = self.files.clone();
        match request.lock() {
            Some(lock) if waits || !files.shares_locks() => {
                self.lock_until_interrupted(caller.request_id(), lock, waits, reply);
            }
            Some(lock) => {
                let (runner, operation) = (self.runner.clone(), async move { files.acquire_lock(lock, false).await });
                // The lock is granted, so the deadline must not turn the wait for a downgrade into an error.
                self.runner.run(Self::on_inode("lock", request.inode), split(operation), move |locked| match locked {
                    Ok(Ok(release)) => runner.run_without_deadline(async { reply_empty(release.wait().await, reply) }),
                    Ok(Err(refusal)) => respond(Err(refusal), reply),
                    Err(error) => reply.error(errno(&error)),
                });
            }
            None => {
                let unlock = Unlock::Range(request.owner, request.range);
                let operation = async move { files.release_lock(request.handle, unlock).await };
                let subject = Self::on_inode("unlock", request.inode).by_writer(caller.pid());
                self.runner.run(subject, split(operation), |result| match result {
                    Ok(unlocked) => respond(unlocked, reply),
                    Err(error) => reply.error(errno(&error)),
                });
            }
        }
    }

    fn lock_until_interrupted(&self, id: RequestId, lock: Lock, waits: bool, reply: ReplyEmpty) {
        let (files, lock_waits) = (self.files.clone(), Arc::clone(&self.lock_waits));
        let (interrupted, limit) = (lock_waits.register(id), self.kernel_timeout.reply_limit());
        self.runner.run_without_deadline(async move {
            let abandoned = CancellationToken::new();
            let mut locking = pin!(run_for_caller(abandoned.clone(), files.acquire_lock(lock, waits)));
            let locked = tokio::select! {
                biased;
                locked = &mut locking => locked,
                reason = end_of_wait(&interrupted, limit) => Err(reason.into()),
            };
            lock_waits.unregister(id);
            match locked {
                Ok(release) => reply_empty(release.wait().await, reply),
                Err(LockFailure::Refused(reason @ (LockError::Interrupted | LockError::TimedOut))) => {
                    abandoned.cancel();
                    // A lock in the table must be withdrawn before its owner can send another request.
                    let is_withdrawn = poll!(&mut locking).is_ready();
                    respond(Err(reason), reply);
                    if !is_withdrawn {
                        // The request continues until it has withdrawn what the masters may have granted.
                        let withdrawn = locking.await;
                        tracing::debug!(?withdrawn, "an interrupted lock request has ended");
                    }
                }
                Err(LockFailure::Refused(refusal)) => respond(Err(refusal), reply),
                Err(LockFailure::Failed(error)) => {
                    tracing::warn!(errno = %error.errno(), reason = %error, "a lock request failed");
                    reply.error(errno(&error));
                }
            }
        });
    }

    pub(super) fn get_lock(&self, request: LockRequest, reply: ReplyLock) {
        let Some(lock) = request.lock() else { return reply_conflict(request, None, reply) };
        let files = self.files.clone();
        let operation = async move { files.conflicting_lock(lock).await };
        self.runner.run(Self::on_inode("getlk", request.inode), operation, move |found| match found {
            Ok(conflict) => reply_conflict(request, conflict, reply),
            Err(error) => reply.error(errno(&error)),
        });
    }
}

/// Waits for a signal, or for the `limit` after which the kernel would abort the mount.
async fn end_of_wait(interrupted: &CancellationToken, limit: Option<Duration>) -> LockError {
    tokio::select! {
        biased;
        () = interrupted.cancelled() => LockError::Interrupted,
        Some(()) = OptionFuture::from(limit.map(sleep)) => LockError::TimedOut,
    }
}

/// Separates refusals, which are ordinary results, from the failures that are logged and counted.
pub(super) async fn split<T>(
    operation: impl Future<Output = Result<T, LockFailure>>,
) -> Result<Result<T, LockError>, FsError> {
    match operation.await {
        Ok(done) => Ok(Ok(done)),
        Err(LockFailure::Refused(refusal)) => Ok(Err(refusal)),
        Err(LockFailure::Failed(error)) => Err(error),
    }
}

fn reply_conflict(request: LockRequest, conflict: Option<Lock>, reply: ReplyLock) {
    match conflict {
        Some(held) => {
            let operation = if held.kind == LockKind::Shared { LockType::Read } else { LockType::Write };
            reply.locked(held.range.first, held.range.last, operation, held.pid);
        }
        None => reply.locked(request.range.first, request.range.last, LockType::Unlock, 0),
    }
}

fn respond(result: Result<(), LockError>, reply: ReplyEmpty) {
    match result {
        Ok(()) => reply.ok(),
        Err(error) => {
            if matches!(error, LockError::TooMany | LockError::TimedOut) {
                tracing::warn!(%error, "a lock request failed");
            }
            reply.error(Errno::from_i32(error.errno() as i32));
        }
    }
}

#[cfg(test)]
mod tests {
    use nix::errno::Errno;

    use super::{CancellationToken, Duration, end_of_wait};

    #[tokio::test(start_paused = true)]
    async fn s98_only_a_signal_ends_a_wait_for_a_lock_with_eintr() {
        let (interrupted, limit) = (CancellationToken::new(), Some(Duration::from_secs(55)));
        assert_eq!(end_of_wait(&interrupted, limit).await.errno(), Errno::ENOLCK);
        interrupted.cancel();
        assert_eq!(end_of_wait(&interrupted, limit).await.errno(), Errno::EINTR);
    }
}
