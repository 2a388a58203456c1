//! Lock requests on a mount whose locks hold across the cluster.

use std::pin::pin;
use std::sync::Arc;

use fuser::{Errno, FileHandle, INodeNo, ReplyEmpty, ReplyLock, RequestId};
use tokio_util::sync::CancellationToken;

use super::Adapter;
use super::locks::{LockRequest, reply_conflict, respond};
use super::replies::{errno, reply_empty};
use crate::filesystem::{BlobStore, FsError, Lock, LockError, LockFailure, Unlock, run_for_caller};

impl<S: BlobStore> Adapter<S> {
    pub(super) fn set_cluster_lock(&self, id: RequestId, request: LockRequest, waits: bool, reply: ReplyEmpty) {
        let files = self.files.clone();
        match request.lock() {
            Some(lock) if waits => self.wait_for_cluster_lock(id, lock, reply),
            Some(lock) => {
                let (runner, operation) =
                    (self.runner.clone(), async move { files.lock_in_cluster(lock, false).await });
                // The lock is granted, so the deadline must not turn the wait for a downgrade into an error.
                self.runner.run(Self::on_inode("lock", request.inode), split(operation), move |locked| match locked {
                    Ok(Ok(release)) => runner.run_without_deadline(async { reply_empty(release.wait().await, reply) }),
                    Ok(Err(refusal)) => respond(Err(refusal), reply),
                    Err(error) => reply.error(errno(&error)),
                });
            }
            None => {
                let unlock = Unlock::Range(request.owner, request.range);
                let operation = async move { files.unlock_in_cluster(request.handle, unlock).await };
                self.runner.run(Self::on_inode("unlock", request.inode), split(operation), |result| match result {
                    Ok(unlocked) => respond(unlocked, reply),
                    Err(error) => reply.error(errno(&error)),
                });
            }
        }
    }

    fn wait_for_cluster_lock(&self, id: RequestId, lock: Lock, reply: ReplyEmpty) {
        let (files, lock_waits) = (self.files.clone(), Arc::clone(&self.lock_waits));
        let interrupted = lock_waits.register(id);
        self.runner.run_without_deadline(async move {
            let abandoned = CancellationToken::new();
            let mut locking = pin!(run_for_caller(abandoned.clone(), files.lock_in_cluster(lock, true)));
            let locked = tokio::select! {
                biased;
                locked = &mut locking => locked,
                () = interrupted.cancelled() => Err(LockError::Interrupted.into()),
            };
            lock_waits.unregister(id);
            match locked {
                Ok(release) => reply_empty(release.wait().await, reply),
                Err(LockFailure::Refused(LockError::Interrupted)) => {
                    abandoned.cancel();
                    reply.error(Errno::EINTR);
                    // The request continues until it has withdrawn what the masters may have granted.
                    let withdrawn = locking.await;
                    tracing::debug!(?withdrawn, "an interrupted lock request has ended");
                }
                Err(LockFailure::Refused(refusal)) => respond(Err(refusal), reply),
                Err(LockFailure::Failed(error)) => {
                    tracing::warn!(errno = %error.errno(), reason = %error, "a lock request failed");
                    reply.error(errno(&error));
                }
            }
        });
    }

    pub(super) fn get_cluster_lock(&self, request: LockRequest, lock: Lock, reply: ReplyLock) {
        let files = self.files.clone();
        let operation = async move { files.conflict_in_cluster(lock).await };
        self.runner.run(Self::on_inode("getlk", request.inode), operation, move |found| match found {
            Ok(conflict) => reply_conflict(request, conflict, reply),
            Err(error) => reply.error(errno(&error)),
        });
    }

    /// Serves the flush of thread `pid`, whose process holds POSIX locks on the file.
    pub(super) fn flush_and_unlock(
        &self,
        (inode, handle): (INodeNo, FileHandle),
        (pid, process): (u32, u64),
        reply: ReplyEmpty,
    ) {
        let (files, commits) = (self.files.clone(), self.writers_by_handle.may_have_written(handle.0, pid));
        let operation = async move {
            let flushed = if commits { files.flush(handle.0, pid).await } else { Ok(()) };
            let unlocked = split(files.unlock_in_cluster(handle.0, Unlock::at_close(process))).await;
            flushed.and(unlocked?.map_err(|refusal| FsError::Internal { why: refusal.to_string() }))
        };
        self.run_for_writer((Self::on_inode("flush", inode), handle), operation, |closed| reply_empty(closed, reply));
    }
}

/// Separates refusals, which are ordinary results, from the failures that are logged and counted.
async fn split<T>(operation: impl Future<Output = Result<T, LockFailure>>) -> Result<Result<T, LockError>, FsError> {
    match operation.await {
        Ok(done) => Ok(Ok(done)),
        Err(LockFailure::Refused(refusal)) => Ok(Err(refusal)),
        Err(LockFailure::Failed(error)) => Err(error),
    }
}
