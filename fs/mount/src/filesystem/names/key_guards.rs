//! Per-key locks that serialize the operations that change which file a key refers to on this mount.
//!
//! The kernel orders renames and deletions, but not opens. Without this lock, an open could fetch a key's file, lose
//! the key to a rename, and then bind its session to the old name.

use std::collections::HashMap;
use std::sync::Arc;

use cairn_proto::records::Key;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

/// One lock for each key that a request holds or waits for.
#[derive(Default)]
pub(crate) struct NameLocks(Mutex<HashMap<Key, NameLock>>);

#[derive(Default)]
struct NameLock {
    lock: Arc<AsyncMutex<()>>,
    users: usize,
}

/// A guard that holds the lock of one key. Acquire it before any session lock.
pub(crate) struct NameGuard<'a> {
    locks: &'a NameLocks,
    key: Key,
    held: Option<OwnedMutexGuard<()>>,
}

impl NameLocks {
    pub(crate) async fn lock(&self, key: &Key) -> NameGuard<'_> {
        let lock = {
            let mut locks = self.0.lock();
            let entry = locks.entry(key.clone()).or_default();
            entry.users += 1;
            Arc::clone(&entry.lock)
        };
        // Created before the wait, so that the user count is also decremented on cancellation.
        let mut guard = NameGuard { locks: self, key: key.clone(), held: None };
        guard.held = Some(lock.lock_owned().await);
        guard
    }

    /// Locks two different keys, in key order to avoid deadlocks.
    pub(crate) async fn lock_both(&self, one: &Key, other: &Key) -> [NameGuard<'_>; 2] {
        [self.lock(one.min(other)).await, self.lock(one.max(other)).await]
    }
}

impl Drop for NameGuard<'_> {
    fn drop(&mut self) {
        self.held = None;
        let mut locks = self.locks.0.lock();
        if let Some(entry) = locks.get_mut(&self.key) {
            entry.users -= 1;
            if entry.users == 0 {
                locks.remove(&self.key);
            }
        }
    }
}
