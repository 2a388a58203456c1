use std::collections::{HashMap, VecDeque};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use cairn_client::{ClientError, NAME_CHANGES_LIMIT};
use cairn_proto::records::{Key, KeyChange, KeyEvent, StampedEntry};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::change::DeferredChange;
use super::failures::Failures;

/// The maximum number of changes that are queued or in flight. Further callers wait.
const QUEUE_LIMIT: usize = 4 * NAME_CHANGES_LIMIT;
/// Delay before a change is sent, so that more changes can join its batch.
const BATCH_DELAY: Duration = Duration::from_millis(5);
/// The delay after a changed file was opened. It leaves time for the open, after which `rsync` makes another change.
const OPENED_BATCH_DELAY: Duration = Duration::from_millis(50);
/// The age of the oldest queued change beyond which callers wait for the masters. This bounds the acknowledged changes
/// that an outage can lose.
pub(super) const MAX_QUEUE_AGE: Duration = Duration::from_secs(1);

/// Acknowledged changes that are not settled yet, in order. Changes are numbered from 1. Does no I/O.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// The changes and the times at which they were queued. The batch in flight stays at the front until it is settled.
    changes: VecDeque<(Instant, DeferredChange)>,
    /// The number of the last change that was applied or failed.
    settled: u64,
    /// The changes up to this number are sent without delay.
    urgent: u64,
    /// The changes up to this number wait for [`OPENED_BATCH_DELAY`], unless they are urgent.
    postponed: u64,
    /// The last change beside which a rename of its key was sent.
    before_rename: u64,
    /// The resulting entry of each changed key, with the number of its last change.
    shown: HashMap<Key, (StampedEntry, u64)>,
    pub(super) failures: Failures,
    /// The number of times that the kernel's caches had to be invalidated.
    invalidations: u64,
    /// The kernel's caches must be invalidated when the change with this number is settled.
    invalidate_after: Option<u64>,
}

impl Queue {
    fn has_capacity(&self, now: Instant) -> bool {
        let is_late = self.changes.front().is_some_and(|(since, _)| now.duration_since(*since) > MAX_QUEUE_AGE);
        !is_late && self.changes.len() < QUEUE_LIMIT
    }

    /// Adds a change.
    fn push(&mut self, change: DeferredChange, now: Instant) {
        self.shown.insert(change.key.clone(), (change.result, self.last() + 1));
        self.changes.push_back((now, change));
    }

    /// Gives further changes more time to join the queued ones.
    pub(super) fn expect_more(&mut self) {
        self.postponed = self.last();
    }

    /// Returns the number of the last change.
    fn last(&self) -> u64 {
        self.settled + self.changes.len() as u64
    }

    /// Returns the number of the last unsettled change of `key`.
    fn last_change(&self, key: &Key) -> Option<u64> {
        self.shown.get(key).map(|(_, number)| *number)
    }

    fn is_settled(&self, number: u64) -> bool {
        number <= self.settled
    }

    pub(super) fn shown_entry(&self, key: &Key) -> Option<StampedEntry> {
        self.shown.get(key).map(|(shown, _)| *shown)
    }

    /// Returns when the next batch must be sent, or `None` if the queue is empty.
    pub(super) fn due(&self) -> Option<Instant> {
        let delay = if !self.is_settled(self.urgent) || self.changes.len() >= NAME_CHANGES_LIMIT {
            Duration::ZERO
        } else if self.is_settled(self.postponed) {
            BATCH_DELAY
        } else {
            OPENED_BATCH_DELAY
        };
        self.changes.front().map(|(since, _)| *since + delay)
    }

    /// Iterates over the unsettled changes, oldest first.
    pub(super) fn changes(&self) -> impl Iterator<Item = &DeferredChange> {
        self.changes.iter().map(|(_, change)| change)
    }

    /// Removes the oldest changes, one for each result.
    pub(super) fn settle(&mut self, results: Vec<Result<(), ClientError>>) {
        let mut must_invalidate = false;
        for ((_, change), result) in self.changes.drain(..results.len()).zip(results) {
            self.settled += 1;
            if self.shown.get(&change.key).is_some_and(|(_, number)| *number == self.settled) {
                self.shown.remove(&change.key);
            }
            if let Err(error) = result {
                self.failures.add(change.key, error);
                must_invalidate = true;
            }
        }
        must_invalidate |= self.invalidate_after.take_if(|last| *last <= self.settled).is_some();
        self.invalidations += u64::from(must_invalidate);
    }

    /// Schedules an invalidation of the kernel's caches for when the currently queued changes are settled.
    pub(super) fn invalidate_when_settled(&mut self) {
        self.invalidate_after = Some(self.last());
    }

    pub(super) fn invalidations(&self) -> u64 {
        self.invalidations
    }

    /// Returns true if lookups would not show `change`. No lookup reaches a name while it is being renamed.
    pub(super) fn hides(&self, change: &KeyChange) -> bool {
        let is_removal = matches!(change.event, KeyEvent::Removed);
        self.last_change(&change.key).is_some_and(|number| !(is_removal && number == self.before_rename))
    }

    /// Returns true if a change from the watch is the result of a queued change.
    pub(super) fn expects(&self, change: &KeyChange) -> bool {
        let matches = |shown: StampedEntry| change.event.entry() == Some(&shown.entry);
        self.shown_entry(&change.key).is_some_and(|shown| {
            matches(shown) || self.changes().any(|queued| queued.key == change.key && matches(queued.result))
        })
    }
}

/// The queue and its signals, shared with the sender and the watch.
#[derive(Default)]
pub(super) struct SharedQueue {
    pub(super) queue: Mutex<Queue>,
    /// Notified when a change is queued or becomes urgent.
    pub(super) queued: Notify,
    /// Notified when every change of a batch has been applied or has failed.
    pub(super) settled: Notify,
    /// Whether the watch is connected, which means that cached entries are current.
    pub(super) is_watching: AtomicBool,
}

impl SharedQueue {
    /// Queues a change, and waits first if the queue is full.
    pub(super) async fn push(&self, change: DeferredChange) {
        loop {
            let settled = self.settled.notified();
            {
                let mut queue = self.queue.lock();
                if queue.has_capacity(Instant::now()) {
                    queue.push(change, Instant::now());
                    self.queued.notify_one();
                    return;
                }
            }
            settled.await;
        }
    }

    fn flush(&self, queue: &mut Queue, number: u64) {
        queue.urgent = queue.urgent.max(number);
        self.queued.notify_one();
    }

    /// If changes are queued and all concern `key`, sends them without delay and returns their result.
    pub(super) fn flush_for_rename(&self, key: &Key) -> Option<StampedEntry> {
        let mut queue = self.queue.lock();
        let (shown, number) = *queue.shown.get(key).filter(|_| queue.shown.len() == 1)?;
        queue.before_rename = number;
        self.flush(&mut queue, number);
        Some(shown)
    }

    /// Waits until the change with this number and all earlier ones are settled.
    async fn wait_for(&self, number: u64) {
        loop {
            let settled = self.settled.notified();
            if self.queue.lock().is_settled(number) {
                return;
            }
            self.flush(&mut self.queue.lock(), number);
            settled.await;
        }
    }

    pub(super) async fn wait_for_key(&self, key: &Key) {
        let last = self.queue.lock().last_change(key);
        self.wait_for(last.unwrap_or(0)).await;
    }

    pub(super) async fn wait_for_all(&self) {
        let last = self.queue.lock().last();
        self.wait_for(last).await;
    }

    /// Waits until [`Queue::invalidations`] differs from `known`, and returns it.
    pub(super) async fn wait_for_invalidation(&self, known: u64) -> u64 {
        loop {
            let settled = self.settled.notified();
            let invalidations = self.queue.lock().invalidations();
            if invalidations != known {
                return invalidations;
            }
            settled.await;
        }
    }

    pub(super) fn shown_entry(&self, key: &Key) -> Option<StampedEntry> {
        self.queue.lock().shown_entry(key)
    }
}
