//! The `flock` and `fcntl` locks of programs.

mod cluster_locks;
mod lock_table;
mod watch_progress;

pub(crate) use cluster_locks::{ClusterLocks, Held, LockedFile, PendingRelease};
pub(crate) use lock_table::{Lock, LockError, LockFamily, LockKind, LockOwner, LockRange, LockTable};
pub(crate) use watch_progress::WatchProgress;
