//! The one table of the threads and processes that call a mount. FUSE requests identify only the thread.

mod handle_writers;
mod tree_copies;

use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::path::Path;

use lru::LruCache;
use parking_lot::{Mutex, RwLock};

use super::process::process_of;
use handle_writers::Writers;
use tree_copies::TreeCopy;

/// The maximum number of tracked threads. The least recently active one is dropped first.
const THREAD_LIMIT: NonZeroUsize = NonZeroUsize::new(4096).expect("not 0");

/// The recent callers of a mount, and the callers of each writable handle. Neither lock is held while `/proc` is read.
#[derive(Debug)]
pub(crate) struct CallerTable {
    threads: Mutex<LruCache<u32, CallingThread>>,
    /// These records last until the release, because `close` needs them to decide whether it commits.
    handles: RwLock<HashMap<u64, Writers>>,
}

#[derive(Debug, Default)]
struct CallingThread {
    /// The result of the last lookup. The thread may have exited since, and another process may have its ID.
    process: Option<u32>,
    tree_copy: Option<TreeCopy>,
}

impl Default for CallerTable {
    fn default() -> Self {
        Self { threads: Mutex::new(LruCache::new(THREAD_LIMIT)), handles: RwLock::default() }
    }
}

impl CallerTable {
    /// Returns the process ID of `thread`, or `None` if the thread has exited or is not visible.
    pub(crate) fn process_of(&self, thread: u32) -> Option<u32> {
        let known = self.threads.lock().get(&thread).and_then(|known| known.process);
        if known.is_some_and(|process| Path::new(&format!("/proc/{process}/task/{thread}")).exists()) {
            return known;
        }
        let process = process_of(thread)?;
        self.threads.lock().get_or_insert_mut(thread, CallingThread::default).process = Some(process);
        Some(process)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use nix::unistd::gettid;
    use tokio::time::Instant;

    use super::{CallerTable, THREAD_LIMIT};

    #[test]
    fn recorded_process_is_not_returned_after_an_exit_or_a_reuse_of_the_id() {
        let (callers, own) = (CallerTable::default(), std::process::id());
        let thread = gettid().as_raw().unsigned_abs();
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        for _ in 0..2 {
            assert_eq!([thread, child.id(), 0].map(|id| callers.process_of(id)), [Some(own), Some(child.id()), None]);
        }
        callers.threads.lock().peek_mut(&thread).unwrap().process = Some(child.id());
        assert_eq!(callers.process_of(thread), Some(own));
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(callers.process_of(child.id()), None);
    }

    #[test]
    fn full_table_drops_the_oldest_thread_but_no_writer_of_an_open_handle() {
        let (callers, own, now) = (CallerTable::default(), std::process::id(), Instant::now());
        callers.record_open(7, std::os::unix::process::parent_id());
        callers.record_write(7, own);
        for thread in (0..=u32::MAX).rev().take(THREAD_LIMIT.get()) {
            callers.record_request(thread, "mkdir", now, now);
        }
        assert_eq!(callers.threads.lock().len(), THREAD_LIMIT.get());
        assert!(!callers.threads.lock().contains(&own));
        assert!(callers.may_have_written(7, own));
    }
}
