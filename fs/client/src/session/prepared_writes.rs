use std::collections::VecDeque;
use std::time::Duration;

use cairn_codec::Layout;
use cairn_proto::ids::{NodeId, SegmentId, TransactionId};
use tokio::time::Instant;

use crate::node_connections::PlannedTarget;

/// Lifetime of an unused prepared write. It is short so that the chosen nodes are probably still healthy, and so that
/// it ends before the masters expire a transaction that no heartbeat reports. A new placement rule waits this long.
const LIFETIME: Duration = Duration::from_secs(1);
/// Number of transactions in the first batch. Later batches double up to [`LARGEST_BATCH`].
const FIRST_BATCH: usize = 2;
const LARGEST_BATCH: usize = 16;

/// A validated transaction that the masters have opened.
#[derive(Debug, Clone)]
pub(crate) struct PreparedWrite {
    pub(crate) id: TransactionId,
    pub(crate) segment: SegmentId,
    pub(crate) layout: Layout,
    /// File number to use if the key is new; 0 if the masters assigned none.
    pub(crate) file: u64,
    /// True if even the smallest segment must be stored on the nodes.
    pub(crate) forbids_inline_data: bool,
    /// The prefix of the keys that have the same placement rule. It is set only for writes opened in advance.
    pub(crate) valid_prefix: String,
    /// Target nodes in chunk order; `None` if a chunk has no node.
    pub(crate) targets: Vec<Option<PlannedTarget>>,
}

/// Pool of transactions opened in advance, which saves a round trip per file when many files are written. The pool is
/// filled only while files are created in quick succession, and the batch size doubles with each refill.
#[derive(Debug, Default)]
pub(crate) struct PreparedWrites {
    /// The pooled transactions, oldest first, with the times at which they were requested.
    waiting: VecDeque<(PreparedWrite, Instant)>,
    /// The layout that the pooled transactions were requested with.
    layout: Option<Layout>,
    opened_at: Option<Instant>,
    last_take: Option<Instant>,
    batch: usize,
    /// Deadline of the refill request in flight, if any.
    refill_deadline: Option<Instant>,
}

impl PreparedWrites {
    /// Removes and returns a transaction for `key` and `layout` (`None` is that of the key's pool) that uses no node in
    /// `avoided`.
    pub(crate) fn take(
        &mut self,
        key: &str,
        layout: Option<Layout>,
        avoided: &[NodeId],
        now: Instant,
    ) -> Option<PreparedWrite> {
        if self.opened_at.is_some_and(|at| now.duration_since(at) >= LIFETIME) {
            self.forget();
        }
        if self.layout != layout || self.waiting.back().is_some_and(|(last, _)| !key.starts_with(&last.valid_prefix)) {
            self.forget();
            self.layout = layout;
        }
        let suits = |(opened, at): &(PreparedWrite, Instant)| {
            now.duration_since(*at) < LIFETIME
                && key.starts_with(&opened.valid_prefix)
                && opened.targets.iter().flatten().all(|planned| !avoided.contains(&planned.target.node))
        };
        std::iter::from_fn(|| self.waiting.pop_front()).find(suits).map(|(opened, _)| opened)
    }

    /// Returns the number of transactions to request after a file was opened. Returns 0 if the pool is full and fresh
    /// enough, a refill is in flight, or files are opened rarely.
    pub(crate) fn count_to_request(&mut self, now: Instant) -> usize {
        let is_soon = |earlier: Option<Instant>| earlier.is_some_and(|at| now.duration_since(at) < LIFETIME);
        let follows = is_soon(self.last_take.replace(now));
        let is_refilling = self.refill_deadline.is_some_and(|until| now < until);
        let is_low = self.waiting.len() <= self.batch / 2;
        let expires_soon = self.opened_at.is_some_and(|at| now.duration_since(at) >= LIFETIME / 2);
        if !follows || is_refilling || !(is_low || expires_soon) {
            return 0;
        }
        self.batch = if is_low { 2 * self.batch } else { self.batch }.clamp(FIRST_BATCH, LARGEST_BATCH);
        self.refill_deadline = Some(now + LIFETIME);
        self.batch
    }

    /// Adds transactions that were requested with `layout` and opened no earlier than `now`.
    pub(crate) fn add(&mut self, opened: Vec<PreparedWrite>, layout: Option<Layout>, now: Instant) {
        self.refill_deadline = None;
        if self.layout == layout {
            self.waiting.extend(opened.into_iter().map(|opened| (opened, now)));
            let excess = self.waiting.len().saturating_sub(2 * LARGEST_BATCH);
            self.waiting.drain(..excess);
            self.opened_at = Some(now);
        }
    }

    fn forget(&mut self) {
        self.waiting.clear();
        self.opened_at = None;
        self.batch = 0;
    }
}

#[cfg(test)]
mod tests {
    use cairn_codec::Layout;
    use cairn_proto::ids::{SegmentId, SessionId, TransactionId};
    use tokio::time::Instant;

    use super::{FIRST_BATCH, LIFETIME, PreparedWrite, PreparedWrites};

    fn opened(count: usize) -> Vec<PreparedWrite> {
        let one = |sequence| PreparedWrite {
            forbids_inline_data: false,
            valid_prefix: "a/".to_owned(),
            id: TransactionId { session: SessionId(1), sequence },
            segment: SegmentId::generate(),
            layout: Layout::default(),
            file: 0,
            targets: Vec::new(),
        };
        (1..=count as u64).map(one).collect()
    }

    #[test]
    fn rare_writes_are_not_prepared() {
        let (mut ahead, start) = (PreparedWrites::default(), Instant::now());
        for file in 0..10 {
            let now = start + file * LIFETIME;
            assert!(ahead.take("a/b", None, &[], now).is_none());
            assert_eq!(ahead.count_to_request(now), 0);
        }
    }

    #[test]
    fn batch_of_prepared_writes_grows_with_use() {
        let (mut ahead, now) = (PreparedWrites::default(), Instant::now());
        assert_eq!(ahead.count_to_request(now), 0);
        let mut requested = Vec::new();
        for _ in 0..100 {
            let count = ahead.count_to_request(now);
            if count > 0 {
                assert_eq!(ahead.count_to_request(now), 0, "one request at a time");
                requested.push(count);
                ahead.add(opened(count), None, now);
            }
            assert!(ahead.take("a/b", None, &[], now).is_some());
        }
        assert_eq!(requested[..5], [2, 4, 8, 16, 16]);
    }

    #[test]
    fn pool_is_refilled_before_it_expires() {
        let (mut ahead, start) = (PreparedWrites::default(), Instant::now());
        for file in 0..100 {
            let now = start + file * LIFETIME / 7;
            assert_eq!(ahead.take("a/b", None, &[], now).is_some(), file >= 2, "file {file}");
            let count = ahead.count_to_request(now);
            if count > 0 {
                ahead.add(opened(count), None, now);
            }
        }
    }

    #[test]
    fn expired_or_mismatched_prepared_write_is_dropped() {
        let (mut ahead, now) = (PreparedWrites::default(), Instant::now());
        ahead.add(opened(2), None, now);
        assert!(ahead.take("a/b", None, &[], now + LIFETIME).is_none());
        ahead.add(opened(2), None, now);
        assert!(ahead.take("a/b", Some(Layout::default()), &[], now).is_none());
        ahead.add(opened(2), None, now);
        assert!(
            ahead.take("a/b", Some(Layout::default()), &[], now).is_none(),
            "the transactions were opened for the previous layout"
        );
    }

    #[test]
    fn prepared_write_serves_only_the_keys_of_its_rule() {
        let (mut ahead, now) = (PreparedWrites::default(), Instant::now());
        ahead.add(opened(2), None, now);
        assert_eq!(["a/b", "b/a"].map(|key| ahead.take(key, None, &[], now).is_some()), [true, false]);
    }

    #[test]
    fn refill_does_not_prolong_older_prepared_writes() {
        let (mut ahead, now) = (PreparedWrites::default(), Instant::now());
        ahead.add(opened(2), None, now);
        ahead.add(Vec::new(), None, now + LIFETIME / 2);
        assert!(ahead.take("a/b", None, &[], now + LIFETIME).is_none());
    }

    #[test]
    fn lost_answer_does_not_stop_the_preparation() {
        let (mut ahead, now) = (PreparedWrites::default(), Instant::now());
        ahead.count_to_request(now);
        assert_eq!(ahead.count_to_request(now), FIRST_BATCH);
        let later = now + LIFETIME;
        ahead.count_to_request(later);
        assert!(ahead.count_to_request(later) > 0);
    }
}
