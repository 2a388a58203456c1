//! Prevents changes by a client that has lost locks which its programs still rely on.
//!
//! The masters apply a change only while the session that sent it has a record, and locks end with that record. A
//! client opens another session only after it has marked the old one as expired. So if every change checks the fence
//! after choosing its session, none applies after the loss of a lock, regardless of clocks.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::client_session::ClientSession;
use crate::error::ClientError;
use crate::request_context::RequestContext;

/// The sessions in which programs hold locks.
#[derive(Debug, Default)]
pub(crate) struct LockFence {
    leases: Mutex<Vec<Weak<LockLease>>>,
}

/// Evidence that programs rely on locks of one session. If the session ends, the client can change nothing until the
/// lease is dropped.
#[derive(Debug)]
#[doc(hidden)]
pub struct LockLease {
    pub(crate) session: Arc<ClientSession>,
    /// The cluster epoch in which the first lock was granted.
    cluster_epoch: AtomicU64,
}

impl LockLease {
    /// Returns whether the session, and so its locks, are known to have ended.
    pub fn is_lost(&self) -> bool {
        self.session.is_expired()
    }
}

impl LockFence {
    /// Returns the lease for a lock that `session` was granted in `cluster_epoch`.
    pub(crate) fn lease(&self, session: &Arc<ClientSession>, cluster_epoch: u64) -> Arc<LockLease> {
        let mut leases = self.leases.lock();
        leases.retain(|lease| lease.strong_count() > 0);
        if let Some(lease) = leases.iter().filter_map(Weak::upgrade).find(|lease| lease.session.id == session.id) {
            lease.cluster_epoch.fetch_min(cluster_epoch, Ordering::Relaxed);
            return lease;
        }
        let lease = Arc::new(LockLease { session: Arc::clone(session), cluster_epoch: cluster_epoch.into() });
        leases.push(Arc::downgrade(&lease));
        lease
    }

    /// Returns true if `session` holds locks from before `cluster_epoch`, which the masters no longer honour.
    pub(crate) fn is_outdated(&self, session: &ClientSession, cluster_epoch: u64) -> bool {
        self.any(|lease| lease.session.id == session.id && lease.cluster_epoch.load(Ordering::Relaxed) < cluster_epoch)
    }

    /// Fails while programs rely on locks of a session that has ended, or if the request's session fence has ended.
    pub(crate) fn check(&self, what: &'static str) -> Result<(), ClientError> {
        if self.any(LockLease::is_lost) && RequestContext::read(|context| context.only_saves) != Some(true) {
            return Err(locks_lost(what));
        }
        RequestContext::read(|context| context.fence.check(what)).unwrap_or(Ok(()))
    }

    fn any(&self, matches: impl Fn(&LockLease) -> bool) -> bool {
        self.leases.lock().iter().filter_map(Weak::upgrade).any(|lease| matches(&lease))
    }
}

/// Returns the error of an operation that is refused because locks were lost.
pub fn locks_lost(what: &'static str) -> ClientError {
    let why = "this mount lost its file locks with its session; unlock or close the locked files".to_owned();
    ClientError::Refused { what, why }
}
