//! Lock striping: a fixed set of mutexes that any number of keys share by hash.

use std::hash::{BuildHasher, Hash, RandomState};

use tokio::sync::{Mutex, MutexGuard};

/// Number of mutexes. A hash collision only causes unnecessary waiting.
const STRIPES: u64 = 4096;

/// A set of mutexes selected by hash. Holding two at once can deadlock.
pub(crate) struct StripedLocks {
    locks: Vec<Mutex<()>>,
    hasher: RandomState,
}

impl Default for StripedLocks {
    fn default() -> Self {
        Self { locks: (0..STRIPES).map(|_| Mutex::new(())).collect(), hasher: RandomState::new() }
    }
}

impl StripedLocks {
    /// Locks the mutex that `key` hashes to.
    pub(crate) async fn lock(&self, key: impl Hash) -> MutexGuard<'_, ()> {
        let stripe =
            usize::try_from(self.hasher.hash_one(key) % STRIPES).expect("the index is below the number of mutexes");
        self.locks[stripe].lock().await
    }
}
