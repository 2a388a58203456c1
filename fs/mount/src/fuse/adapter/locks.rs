//! Lock requests, and the interrupts that end their waits.

use std::collections::HashMap;
use std::sync::Arc;

use fuser::{Errno, INodeNo, ReplyEmpty, ReplyLock, RequestId};
use nix::libc::{F_RDLCK, F_UNLCK, F_WRLCK};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::Adapter;
use crate::filesystem::{BlobStore, Inode, Lock, LockError, LockKind, LockOwner, LockRange};

/// A lock request as the kernel sends it.
#[derive(Debug, Clone, Copy)]
pub(super) struct LockRequest {
    pub(super) inode: INodeNo,
    pub(super) handle: u64,
    pub(super) owner: LockOwner,
    pub(super) range: LockRange,
    /// `F_RDLCK`, `F_WRLCK` or `F_UNLCK`.
    pub(super) operation: i32,
    pub(super) pid: u32,
}

/// The lock requests in flight. There is at most one for each thread of a program.
#[derive(Debug, Default)]
pub(in crate::fuse) struct LockWaits(Mutex<HashMap<RequestId, CancellationToken>>);

impl LockRequest {
    /// Returns the requested lock, or `None` for an unlock request.
    pub(super) fn lock(self) -> Option<Lock> {
        let kind = match self.operation {
            F_RDLCK => LockKind::Shared,
            F_WRLCK => LockKind::Exclusive,
            _ => return None,
        };
        Some(Lock { owner: self.owner, kind, range: self.range, pid: self.pid, handle: self.handle })
    }
}

impl LockWaits {
    /// Returns the token that an interrupt of `request` cancels. Call this before the request's handler returns: fuser
    /// repeats an interrupt that arrived earlier at that point.
    pub(super) fn register(&self, request: RequestId) -> CancellationToken {
        self.0.lock().entry(request).or_default().clone()
    }

    pub(super) fn unregister(&self, request: RequestId) {
        self.0.lock().remove(&request);
    }

    /// Interrupts a waiting lock request. Has no effect on other kinds of request.
    pub(super) fn interrupt(&self, request: RequestId) {
        if let Some(interrupted) = self.0.lock().get(&request) {
            interrupted.cancel();
        }
    }
}

impl<S: BlobStore> Adapter<S> {
    pub(super) fn set_lock(&self, id: RequestId, request: LockRequest, waits: bool, reply: ReplyEmpty) {
        if self.files.shares_locks() {
            return self.set_cluster_lock(id, request, waits, reply);
        }
        let Some(lock) = request.lock() else {
            let inode = Inode::from_raw(request.inode.0);
            return respond(self.files.unlock_range(inode, request.owner, request.range), reply);
        };
        let (files, lock_waits) = (self.files.clone(), Arc::clone(&self.lock_waits));
        let interrupted = lock_waits.register(id);
        self.runner.run_without_deadline(async move {
            let locked = files.lock(lock, waits, interrupted).await;
            lock_waits.unregister(id);
            respond(locked, reply);
        });
    }

    pub(super) fn get_lock(&self, request: LockRequest, reply: ReplyLock) {
        let inode = Inode::from_raw(request.inode.0);
        match request.lock() {
            Some(lock) if self.files.shares_locks() => self.get_cluster_lock(request, lock, reply),
            lock => reply_conflict(request, lock.and_then(|lock| self.files.conflicting_lock(inode, &lock)), reply),
        }
    }
}

pub(super) fn reply_conflict(request: LockRequest, conflict: Option<Lock>, reply: ReplyLock) {
    match conflict {
        Some(held) => {
            let operation = if held.kind == LockKind::Shared { F_RDLCK } else { F_WRLCK };
            reply.locked(held.range.first, held.range.last, operation, held.pid);
        }
        None => reply.locked(request.range.first, request.range.last, F_UNLCK, 0),
    }
}

pub(super) fn respond(result: Result<(), LockError>, reply: ReplyEmpty) {
    match result {
        Ok(()) => reply.ok(),
        Err(error) => {
            if error == LockError::TooMany {
                tracing::warn!(%error, "a lock request failed");
            }
            reply.error(Errno::from_i32(error.errno() as i32));
        }
    }
}
