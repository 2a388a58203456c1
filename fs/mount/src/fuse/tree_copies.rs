//! Recognizes the threads that are copying a tree into the mount.
//!
//! `cp -r` and `tar` skip each entry that they cannot create, so a deadline would leave gaps all over the copy. Their
//! calls therefore wait for an outage like writes. Other lookups and creations must not wait, because the kernel locks
//! their directory meanwhile. A wrong guess only changes the time at which a call returns.

use std::num::NonZeroUsize;
use std::time::Duration;

use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The number of entries, starting with a directory, after which a thread counts as copying a tree.
const LEAST_ENTRIES: u32 = 8;
/// A copy ends when its thread neither creates nor writes anything for this long.
const IDLE_LIMIT: Duration = Duration::from_secs(5);
/// The maximum number of tracked threads. The least recently active one is dropped first.
const THREAD_LIMIT: NonZeroUsize = NonZeroUsize::new(1024).expect("not 0");

/// The threads that have recently created a directory.
#[derive(Debug)]
pub(super) struct TreeCopies(Mutex<LruCache<u32, TreeCopy>>);

#[derive(Debug)]
struct TreeCopy {
    entries: u32,
    ends: Instant,
}

impl TreeCopies {
    pub(super) fn new() -> Self {
        Self(Mutex::new(LruCache::new(THREAD_LIMIT)))
    }

    pub(super) fn includes(&self, thread: u32, now: Instant) -> bool {
        self.0.lock().peek(&thread).is_some_and(|copy| copy.entries >= LEAST_ENTRIES && now < copy.ends)
    }

    /// Records a request of `thread` that ran from `begun` until `now`. Thread 0 stands for all unknown threads.
    pub(super) fn record(&self, thread: u32, operation: &str, begun: Instant, now: Instant) {
        let mut copies = self.0.lock();
        match (copies.get_mut(&thread).filter(|copy| begun < copy.ends), operation) {
            (Some(copy), "mkdir" | "create" | "symlink" | "link" | "mknod") => {
                *copy = TreeCopy { entries: copy.entries.saturating_add(1), ends: now + IDLE_LIMIT };
            }
            (Some(copy), "write" | "copy_file_range") => copy.ends = now + IDLE_LIMIT,
            // A thread that waits for the mount is not idle.
            (Some(copy), _) => copy.ends += now - begun,
            (None, "mkdir") if thread != 0 => {
                copies.put(thread, TreeCopy { entries: 1, ends: now + IDLE_LIMIT });
            }
            (None, _) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::{IDLE_LIMIT, LEAST_ENTRIES, TreeCopies};

    #[test]
    fn copy_starts_with_a_directory_and_ends_when_its_thread_is_idle() {
        let (copies, start) = (TreeCopies::new(), Instant::now());
        for (thread, first) in [(0, "mkdir"), (1, "create"), (2, "mkdir")] {
            copies.record(thread, first, start, start);
            for _ in 1..LEAST_ENTRIES {
                assert!(!copies.includes(thread, start));
                copies.record(thread, "create", start, start);
            }
            assert_eq!(copies.includes(thread, start), thread == 2);
        }
        let resumed = start + Duration::from_mins(2);
        copies.record(2, "lookup", start, resumed);
        assert!(copies.includes(2, resumed));
        copies.record(2, "lookup", resumed + IDLE_LIMIT / 2, resumed + IDLE_LIMIT / 2);
        assert!(!copies.includes(2, resumed + IDLE_LIMIT));
    }
}
