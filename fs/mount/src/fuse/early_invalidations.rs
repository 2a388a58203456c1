//! Repeats the invalidations that reach the kernel before the reply which they outdate has taken effect.
//!
//! The kernel stores a reply only when its caller runs again, and refuses to invalidate an inode or a name that it does
//! not have yet. It later either stores or forgets each lookup that the mount has counted. So a refused invalidation is
//! repeated until the kernel accepts it, or until no lookup is left.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::filesystem::Invalidation;

/// The pause before a repetition is the time since the first refusal, divided by this.
const AGE_PER_PAUSE: u32 = 8;
const SHORTEST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// The time after which the repetitions end. The kernel never accepts a name that it has dropped from an open file.
const REPETITION_LIMIT: Duration = Duration::from_mins(10);

/// The refused invalidations. Only those of counted inodes outlast their first pause, so the inode limit bounds them.
#[derive(Default)]
pub(super) struct EarlyInvalidations {
    waiting: Mutex<HashMap<Invalidation, Refusal>>,
    added: Notify,
}

#[derive(Clone, Copy)]
struct Refusal {
    first_at: Instant,
    due: Instant,
}

impl EarlyInvalidations {
    /// Schedules the repetition of `what`, which the kernel has refused since `first_at`.
    pub(super) fn add(&self, what: Invalidation, first_at: Instant, now: Instant) {
        let age = now.duration_since(first_at);
        if age >= REPETITION_LIMIT {
            tracing::debug!(invalidation = %what, "the kernel has never accepted an invalidation");
            return;
        }
        let due = now + (age / AGE_PER_PAUSE).clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
        let mut waiting = self.waiting.lock();
        let refusal = waiting.entry(what).or_insert(Refusal { first_at, due });
        *refusal = Refusal { first_at: refusal.first_at.max(first_at), due: refusal.due.min(due) };
        self.added.notify_one();
    }

    /// Waits until repetitions are due, and removes them. Returns each with the time of its first refusal.
    pub(super) async fn next_due(&self) -> Vec<(Invalidation, Instant)> {
        loop {
            let now = Instant::now();
            let earliest = {
                let mut waiting = self.waiting.lock();
                let due = waiting.extract_if(|_, refusal| refusal.due <= now);
                let due: Vec<_> = due.map(|(what, refusal)| (what, refusal.first_at)).collect();
                if !due.is_empty() {
                    return due;
                }
                waiting.values().map(|refusal| refusal.due).min()
            };
            // One search serves all refusals of this pause.
            sleep_until(now + SHORTEST_PAUSE).await;
            tokio::select! {
                () = self.added.notified() => {}
                () = sleep_until(earliest.unwrap_or(now)), if earliest.is_some() => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, timeout};

    use super::{EarlyInvalidations, Invalidation, LONGEST_PAUSE, REPETITION_LIMIT, SHORTEST_PAUSE};
    use crate::filesystem::Inode;

    const WHAT: Invalidation = Invalidation::Attributes(Inode::ROOT);

    #[tokio::test(start_paused = true)]
    async fn s50_refused_invalidation_is_repeated_ever_less_often_up_to_a_limit() {
        let (early, start, mut pauses) = (EarlyInvalidations::default(), Instant::now(), Vec::new());
        early.add(WHAT, start, start);
        early.add(WHAT, start, start);
        let mut last = start;
        while let Ok(due) = timeout(2 * LONGEST_PAUSE, early.next_due()).await {
            assert_eq!(due, [(WHAT, start)]);
            pauses.push(last.elapsed());
            last = Instant::now();
            early.add(WHAT, start, last);
        }
        assert!(pauses[0] <= 2 * SHORTEST_PAUSE && pauses.len() < 700, "{pauses:?}");
        assert!((REPETITION_LIMIT..REPETITION_LIMIT + 2 * LONGEST_PAUSE).contains(&(last - start)));
    }
}
