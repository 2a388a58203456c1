//! Tracks recent lookups, so that an open in the same system call can reuse the blob that the lookup fetched.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::filesystem::posix::Inode;

/// The longest time between a lookup and an open that are treated as one system call. It allows for scheduling delays
/// of the caller.
const SAME_SYSCALL_WINDOW: Duration = Duration::from_millis(20);
/// The maximum number of threads whose last lookup is tracked.
const CALLERS_LIMIT: usize = 64;
/// The thread ID of an unknown caller: a kernel thread, or a thread that this process cannot see.
const NO_CALLER: u32 = 0;

/// The last lookup of each thread, with the blob if the lookup fetched it. Also predicts whether an open will follow a
/// lookup, in which case one request can serve both.
pub(crate) struct RecentLookups<B: ?Sized> {
    state: Mutex<LookupHistory<B>>,
    added: Notify,
}

struct LookupHistory<B: ?Sized> {
    lookups: VecDeque<Lookup<B>>,
    predictor: OpenPredictor,
}

struct Lookup<B: ?Sized> {
    caller: u32,
    inode: Inode,
    at: Instant,
    blob: Option<Arc<B>>,
}

impl<B: ?Sized> RecentLookups<B> {
    pub(crate) fn new() -> Self {
        Self {
            state: Mutex::new(LookupHistory { lookups: VecDeque::new(), predictor: OpenPredictor::default() }),
            added: Notify::new(),
        }
    }

    /// Works like [`RecentLookups::new`], but predicts opens from the start.
    pub(crate) fn expecting_opens() -> Self {
        let recent = Self::new();
        recent.state.lock().predictor.score = OpenPredictor::MAX_SCORE;
        recent
    }

    /// Returns true if the next open of `inode` by `caller` may get the blob of its lookup.
    pub(crate) fn holds_blob(&self, caller: u32, inode: Inode) -> bool {
        let state = self.state.lock();
        state.lookups.iter().any(|lookup| lookup.caller == caller && lookup.inode == inode && lookup.blob.is_some())
    }

    /// Drops the blobs of `inode`, because the kernel may now cache its name and open it without a lookup.
    pub(crate) fn drop_blobs(&self, inode: Inode) {
        for lookup in self.state.lock().lookups.iter_mut().filter(|lookup| lookup.inode == inode) {
            lookup.blob = None;
        }
    }

    /// Returns true if an open is likely to follow the next lookup.
    pub(crate) fn predicts_open(&self) -> bool {
        self.state.lock().predictor.predicts_open()
    }

    /// Records that `caller` looked up `inode`. `blob` is the blob to use if the caller opens the file next.
    pub(crate) fn add(&self, caller: u32, inode: Inode, blob: Option<Arc<B>>, now: Instant) {
        if caller == NO_CALLER {
            return;
        }
        let has_blob = blob.is_some();
        {
            let mut state = self.state.lock();
            // The caller's previous lookup was not followed by an open.
            state.take(caller).inspect(|_| state.predictor.record_miss());
            state.lookups.push_back(Lookup { caller, inode, at: now, blob });
            state.evict_expired(now);
        }
        if has_blob {
            self.added.notify_one();
        }
    }

    /// Records that `caller` opens `inode` for reading. Returns the blob that the lookup fetched, if that lookup was
    /// part of the same system call.
    pub(crate) fn open(&self, caller: u32, inode: Inode, now: Instant) -> Option<Arc<B>> {
        let mut state = self.state.lock();
        state.evict_expired(now);
        let look_up = state.take(caller)?;
        if look_up.inode != inode {
            state.predictor.record_miss();
            return None;
        }
        state.predictor.record_hit();
        look_up.blob
    }

    /// Releases the blobs of lookups that were not followed by an open. Runs until dropped.
    pub(crate) async fn expire(self: Arc<Self>) {
        loop {
            self.added.notified().await;
            while self.has_any() {
                tokio::time::sleep(SAME_SYSCALL_WINDOW).await;
                self.state.lock().evict_expired(Instant::now());
            }
        }
    }

    fn has_any(&self) -> bool {
        !self.state.lock().lookups.is_empty()
    }
}

impl<B: ?Sized> LookupHistory<B> {
    fn take(&mut self, caller: u32) -> Option<Lookup<B>> {
        let at = self.lookups.iter().position(|look_up| look_up.caller == caller)?;
        self.lookups.remove(at)
    }

    fn evict_expired(&mut self, now: Instant) {
        while let Some(oldest) = self.lookups.front()
            && (self.lookups.len() > CALLERS_LIMIT || now.duration_since(oldest.at) >= SAME_SYSCALL_WINDOW)
        {
            self.lookups.pop_front();
            self.predictor.record_miss();
        }
    }
}

/// A saturating counter of how often recent lookups were followed by an open.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct OpenPredictor {
    score: u8,
}

impl OpenPredictor {
    /// The score at which an open is predicted.
    const PREDICTION_THRESHOLD: u8 = 4;
    const MAX_SCORE: u8 = 16;
    /// The penalty for a lookup without an open. A lookup with an open adds 1.
    const MISS_PENALTY: u8 = 2;

    const fn predicts_open(self) -> bool {
        self.score >= Self::PREDICTION_THRESHOLD
    }

    fn record_hit(&mut self) {
        self.score = (self.score + 1).min(Self::MAX_SCORE);
    }

    const fn record_miss(&mut self) {
        self.score = self.score.saturating_sub(Self::MISS_PENALTY);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::time::Instant;

    use super::{CALLERS_LIMIT, Inode, OpenPredictor, RecentLookups, SAME_SYSCALL_WINDOW};

    const FILE: Inode = Inode::from_raw(100);
    const OTHER: Inode = Inode::from_raw(101);

    fn blob() -> Arc<()> {
        Arc::new(())
    }

    #[test]
    fn blob_from_lookup_serves_one_open_in_same_syscall() {
        let (recent, now) = (RecentLookups::new(), Instant::now());
        recent.add(1, FILE, Some(blob()), now);
        assert_eq!(recent.open(2, FILE, now), None, "another thread");
        assert!(recent.open(1, FILE, now).is_some());
        assert_eq!(recent.open(1, FILE, now), None, "another call");
        recent.add(1, FILE, Some(blob()), now);
        assert_eq!(recent.open(1, OTHER, now), None);
        assert_eq!(recent.open(1, FILE, now), None, "the thread opened another file in between");
        recent.add(1, FILE, Some(blob()), now);
        recent.add(1, OTHER, Some(blob()), now);
        assert_eq!(recent.open(1, FILE, now), None, "the thread looked up another file in between");
        recent.add(1, FILE, Some(blob()), now);
        assert_eq!(recent.open(1, FILE, now + SAME_SYSCALL_WINDOW), None, "too late");
        recent.add(0, FILE, Some(blob()), now);
        assert_eq!(recent.open(0, FILE, now), None, "the caller is unknown");
    }

    #[test]
    fn open_is_predicted_when_most_lookups_had_one() {
        let (recent, now) = (RecentLookups::<()>::new(), Instant::now());
        let read = || {
            recent.add(1, FILE, None, now);
            recent.open(1, FILE, now);
        };
        assert!(!recent.predicts_open());
        (0..OpenPredictor::PREDICTION_THRESHOLD).for_each(|_| read());
        assert!(recent.predicts_open());
        recent.add(1, FILE, None, now);
        recent.add(1, OTHER, None, now);
        assert!(!recent.predicts_open());
        (0..100).for_each(|_| read());
        (0..10).for_each(|_| recent.add(1, FILE, None, now));
        assert!(!recent.predicts_open(), "a few misses must reset the prediction");
    }

    #[test]
    fn remembered_callers_are_bounded() {
        let (recent, now) = (RecentLookups::new(), Instant::now());
        let last = u32::try_from(CALLERS_LIMIT).unwrap() + 1;
        (1..=last).for_each(|caller| recent.add(caller, FILE, Some(blob()), now));
        assert_eq!(recent.open(1, FILE, now), None);
        assert!(recent.open(2, FILE, now).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn unopened_blob_is_released() {
        let recent = Arc::new(RecentLookups::new());
        let blob = Arc::new(());
        let expiry = tokio::spawn(recent.clone().expire());
        recent.add(1, FILE, Some(blob.clone()), Instant::now());
        tokio::time::sleep(3 * SAME_SYSCALL_WINDOW).await;
        assert_eq!(Arc::strong_count(&blob), 1);
        expiry.abort();
    }
}
