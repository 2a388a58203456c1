//! Recognizes the threads that are copying a tree into the mount.
//!
//! `cp -r` and `tar` skip each entry that they cannot create, so a deadline would leave gaps all over the copy. Their
//! calls therefore wait for an outage like writes. Other lookups and creations must not wait, because the kernel locks
//! their directory meanwhile. A wrong guess only changes the time at which a call returns.

use std::time::Duration;

use tokio::time::Instant;

use super::{CallerTable, CallingThread};

/// The number of entries, starting with a directory, after which a thread counts as copying a tree.
const LEAST_ENTRIES: u32 = 8;
/// A copy ends when its thread neither creates nor writes anything for this long.
const IDLE_LIMIT: Duration = Duration::from_secs(5);

/// The progress of a thread since it created a directory.
#[derive(Debug)]
pub(super) struct TreeCopy {
    entries: u32,
    ends: Instant,
}

impl CallerTable {
    pub(crate) fn is_copying_tree(&self, thread: u32, now: Instant) -> bool {
        let threads = self.threads.lock();
        let copy = threads.peek(&thread).and_then(|known| known.tree_copy.as_ref());
        copy.is_some_and(|copy| copy.entries >= LEAST_ENTRIES && now < copy.ends)
    }

    /// Records a request of `thread` that ran from `begun` until `now`. Thread 0 stands for all unknown threads.
    pub(crate) fn record_request(&self, thread: u32, operation: &str, begun: Instant, now: Instant) {
        let mut threads = self.threads.lock();
        let copy = threads.get_mut(&thread).and_then(|known| known.tree_copy.as_mut());
        match (copy.filter(|copy| begun < copy.ends), operation) {
            (Some(copy), "mkdir" | "create" | "symlink" | "link" | "mknod") => {
                *copy = TreeCopy { entries: copy.entries.saturating_add(1), ends: now + IDLE_LIMIT };
            }
            (Some(copy), "write" | "copy_file_range") => copy.ends = now + IDLE_LIMIT,
            // A thread that waits for the mount is not idle.
            (Some(copy), _) => copy.ends += now - begun,
            (None, "mkdir") if thread != 0 => {
                let copy = TreeCopy { entries: 1, ends: now + IDLE_LIMIT };
                threads.get_or_insert_mut(thread, CallingThread::default).tree_copy = Some(copy);
            }
            (None, _) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::{CallerTable, IDLE_LIMIT, LEAST_ENTRIES};

    #[test]
    fn copy_starts_with_a_directory_and_ends_when_its_thread_is_idle() {
        let (callers, start) = (CallerTable::default(), Instant::now());
        for (thread, first) in [(0, "mkdir"), (1, "create"), (2, "mkdir")] {
            callers.record_request(thread, first, start, start);
            for _ in 1..LEAST_ENTRIES {
                assert!(!callers.is_copying_tree(thread, start));
                callers.record_request(thread, "create", start, start);
            }
            assert_eq!(callers.is_copying_tree(thread, start), thread == 2);
        }
        let resumed = start + Duration::from_mins(2);
        callers.record_request(2, "lookup", start, resumed);
        assert!(callers.is_copying_tree(2, resumed));
        callers.record_request(2, "lookup", resumed + IDLE_LIMIT / 2, resumed + IDLE_LIMIT / 2);
        assert!(!callers.is_copying_tree(2, resumed + IDLE_LIMIT));
    }
}
