use std::hash::Hash;
use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Maximum number of remembered failures. The oldest is evicted first.
const LIMIT: NonZeroUsize = NonZeroUsize::new(4096).expect("not 0");

/// Set of nodes or chunks that failed recently. Entries expire after a fixed time.
#[derive(Debug)]
pub(crate) struct RecentFailures<K: Hash + Eq> {
    failed: Mutex<LruCache<K, Instant>>,
    lasts: Duration,
}

impl<K: Hash + Eq + Copy> RecentFailures<K> {
    pub(crate) fn new(lasts: Duration) -> Self {
        Self { failed: Mutex::new(LruCache::new(LIMIT)), lasts }
    }

    pub(crate) fn add(&self, thing: K, now: Instant) {
        self.failed.lock().put(thing, now);
    }

    pub(crate) fn contains(&self, thing: &K, now: Instant) -> bool {
        self.failed.lock().peek(thing).is_some_and(|at| now.duration_since(*at) < self.lasts)
    }

    /// Removes an entry after a successful request.
    pub(crate) fn remove(&self, thing: &K) {
        self.failed.lock().pop(thing);
    }

    /// Returns all entries that have not expired.
    pub(crate) fn all(&self, now: Instant) -> Vec<K> {
        let failed = self.failed.lock();
        failed.iter().filter(|(_, at)| now.duration_since(**at) < self.lasts).map(|(thing, _)| *thing).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::RecentFailures;

    #[test]
    fn failures_are_remembered_until_they_expire() {
        let lasts = Duration::from_secs(10);
        let (recent_failures, now) = (RecentFailures::new(lasts), Instant::now());
        recent_failures.add(1, now);
        recent_failures.add(2, now + lasts / 2);
        assert!(recent_failures.contains(&1, now + lasts / 2));
        assert_eq!(recent_failures.all(now + lasts), vec![2]);
        recent_failures.remove(&2);
        assert!(!recent_failures.contains(&2, now + lasts));
    }
}
