//! The nodes and chunks to avoid after a failure.

use std::hash::Hash;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::NodeId;
use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

/// Maximum number of remembered nodes. The oldest is evicted first.
const LIMIT: NonZeroUsize = NonZeroUsize::new(255).expect("not 0");
/// Maximum time for which a node is avoided and pinged without a response. It may have been removed.
const SILENCE_LIMIT: Duration = Duration::from_hours(1);
/// A node that takes this long to respond to a ping was unreachable, so its response shows that it has recovered.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(1);
/// Maximum factor by which repeated failures prolong the avoidance of a node that responds to pings.
const BACKOFF_LIMIT: u32 = 16;
/// A failure within this time after the end of the avoidance counts as repeated.
const REPEAT_PERIOD: Duration = Duration::from_secs(30);

/// Set of nodes to avoid after a failure.
///
/// An unreachable node is avoided until it responds to a background ping, so no request has to wait for it again. A
/// node that fails although it responds to pings is avoided for a period, which doubles if the failure repeats.
#[derive(Debug)]
pub(crate) struct FailedNodes {
    failed: Mutex<LruCache<NodeId, FailedNode>>,
    first_period: Duration,
}

#[derive(Debug)]
struct FailedNode {
    /// The boot id that failed.
    boot: Bytes,
    period: Duration,
    until: Arc<Mutex<Instant>>,
    _pings: AbortOnDropHandle<()>,
}

impl FailedNode {
    fn is_avoided(&self, now: Instant) -> bool {
        now < *self.until.lock()
    }
}

impl FailedNodes {
    pub(crate) fn new(first_period: Duration) -> Self {
        Self { failed: Mutex::new(LruCache::new(LIMIT)), first_period }
    }

    /// Records a failure of `node` in `boot`. `responds` completes when the node answers a ping.
    pub(crate) fn add(&self, node: NodeId, boot: Bytes, responds: impl Future<Output = ()> + Send + 'static) {
        let (mut failed, now) = (self.failed.lock(), Instant::now());
        let period = match failed.get(&node).filter(|known| known.boot == boot) {
            Some(known) if known.is_avoided(now) => return,
            Some(known) if now < *known.until.lock() + REPEAT_PERIOD => {
                (known.period * 2).min(self.first_period * BACKOFF_LIMIT)
            }
            Some(_) | None => self.first_period,
        };
        let until = Arc::new(Mutex::new(now + SILENCE_LIMIT));
        let end = Arc::clone(&until);
        let pings = cairn_proto::spawn(async move {
            if timeout(SILENCE_LIMIT, responds).await.is_ok() {
                *end.lock() = if now.elapsed() >= UNREACHABLE_AFTER { Instant::now() } else { now + period };
            }
        });
        failed.put(node, FailedNode { boot, period, until, _pings: AbortOnDropHandle::new(pings) });
    }

    pub(crate) fn contains(&self, node: &NodeId, now: Instant) -> bool {
        self.failed.lock().peek(node).is_some_and(|known| known.is_avoided(now))
    }

    /// Removes a node after a successful request.
    pub(crate) fn remove(&self, node: &NodeId) {
        self.failed.lock().pop(node);
    }

    /// Returns the avoided nodes with the boot ids that failed.
    pub(crate) fn all(&self, now: Instant) -> Vec<(NodeId, Bytes)> {
        let failed = self.failed.lock();
        failed
            .iter()
            .filter(|(_, known)| known.is_avoided(now))
            .map(|(node, known)| (*node, known.boot.clone()))
            .collect()
    }
}

/// Maximum number of remembered failures. The oldest is evicted first.
const FAILURES_LIMIT: NonZeroUsize = NonZeroUsize::new(4096).expect("not 0");

/// Set of nodes or chunks that failed recently. Entries expire after a fixed time.
#[derive(Debug)]
pub(crate) struct RecentFailures<K: Hash + Eq> {
    failed: Mutex<LruCache<K, Instant>>,
    lasts: Duration,
}

impl<K: Hash + Eq + Copy> RecentFailures<K> {
    pub(crate) fn new(lasts: Duration) -> Self {
        Self { failed: Mutex::new(LruCache::new(FAILURES_LIMIT)), lasts }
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

    use bytes::Bytes;
    use cairn_proto::ids::NodeId;
    use tokio::time::{Instant, sleep};

    use super::{FailedNodes, REPEAT_PERIOD, RecentFailures, SILENCE_LIMIT};

    const PERIOD: Duration = Duration::from_secs(10);

    /// Records a failure of a node that responds after `silence`, and returns for how many seconds it is avoided.
    async fn avoided_seconds(failed: &FailedNodes, silence: Duration) -> u64 {
        let (node, start) = (NodeId::from_bytes([1; 16]), Instant::now());
        failed.add(node, Bytes::new(), sleep(silence));
        while failed.contains(&node, Instant::now()) {
            sleep(Duration::from_millis(300)).await;
        }
        start.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn unreachable_node_is_avoided_until_it_responds() {
        let failed = FailedNodes::new(PERIOD);
        assert_eq!(avoided_seconds(&failed, Duration::from_secs(2)).await, 2);
        assert_eq!(avoided_seconds(&failed, Duration::from_secs(500)).await, 500);
        assert_eq!(avoided_seconds(&failed, 2 * SILENCE_LIMIT).await, SILENCE_LIMIT.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn repeated_failures_of_a_responding_node_prolong_its_avoidance() {
        let failed = FailedNodes::new(PERIOD);
        for seconds in [10, 20, 40, 80, 160, 160] {
            assert_eq!(avoided_seconds(&failed, Duration::ZERO).await, seconds);
        }
        sleep(REPEAT_PERIOD).await;
        assert_eq!(avoided_seconds(&failed, Duration::ZERO).await, 10);
    }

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
