//! The interface through which a file system holds locks that other mounts see.

use std::sync::Arc;

use cairn_client::{Acquired, ClientError, ReleaseError};
use cairn_proto::records::{Key, LockSet};
use cairn_proto::wire::RangeLock;
use futures_util::future::BoxFuture;

/// The file that a request concerns.
#[derive(Debug, Clone)]
pub(crate) struct LockTarget {
    pub(crate) file: u64,
    /// The key under which this mount last saw the file.
    pub(crate) key: Key,
    /// Whether the request comes through a writable handle.
    pub(crate) as_writer: bool,
}

/// The locks of all mounts. Those of one mount never conflict with each other.
pub(crate) trait LockService: Send + Sync {
    /// Adds `lock` to the locks `held` on a file. `watched` is the position of the mount's watch. After an error, the
    /// mount holds no more than `held`. The call must not be cancelled.
    fn acquire<'a>(
        &'a self,
        target: &'a LockTarget,
        held: &'a LockSet,
        lock: RangeLock,
        watched: Option<u64>,
    ) -> BoxFuture<'a, Result<Acquired<Arc<dyn Lease>>, ClientError>>;

    /// Returns a conflicting lock of another mount. If `waits` is set, first waits a limited time for it to end.
    fn test<'a>(
        &'a self,
        target: &'a LockTarget,
        lock: RangeLock,
        waits: bool,
    ) -> BoxFuture<'a, Result<Option<RangeLock>, ClientError>>;
}

/// Evidence that programs rely on granted locks. While a lost lease exists, the store refuses every change.
pub(crate) trait Lease: Send + Sync {
    /// Returns true if the locks are known to have ended.
    fn is_lost(&self) -> bool;

    /// Reduces the locks on `file` to `keep`. Retries without a deadline.
    fn release<'a>(&'a self, file: u64, keep: &'a LockSet) -> BoxFuture<'a, Result<(), ReleaseError>>;
}
