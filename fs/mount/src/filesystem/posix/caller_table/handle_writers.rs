//! Tracks which threads have written through each handle. A process that only inherited a descriptor has nothing to
//! commit when it closes it, and need not wait for other processes' data.

use super::CallerTable;

/// The maximum number of threads tracked per handle. Beyond that, every process counts as a writer.
const WRITERS_LIMIT: usize = 16;

/// The threads that have opened or written through a writable handle.
#[derive(Debug)]
pub(super) struct Writers {
    threads: Vec<Thread>,
    /// Whether every process counts as a writer, because a writer could not be identified or there were too many.
    matches_any_thread: bool,
}

/// A thread that has written. Another thread of the same process may close the file.
#[derive(Debug, Clone, Copy)]
struct Thread {
    id: u32,
    /// The thread's process ID, if it has been looked up.
    process: Option<u32>,
}

impl CallerTable {
    /// Records that `thread` opened `handle` for writing.
    pub(crate) fn record_open(&self, handle: u64, thread: u32) {
        // Most files are closed by the thread that opened them, so the process ID is looked up lazily.
        let opener = Thread { id: thread, process: None };
        let writers = Writers { threads: vec![opener], matches_any_thread: thread == 0 };
        self.handles.write().insert(handle, writers);
    }

    /// Records that `thread` wrote through `handle`. A thread ID of 0 means that the writer is unknown.
    pub(crate) fn record_write(&self, handle: u64, thread: u32) {
        if self.handles.read().get(&handle).is_none_or(|writers| writers.has(thread)) {
            return;
        }
        let writer = Thread { id: thread, process: self.process_of(thread) };
        if let Some(writers) = self.handles.write().get_mut(&handle) {
            writers.matches_any_thread |= writer.process.is_none() || writers.threads.len() == WRITERS_LIMIT;
            writers.threads.push(writer);
        }
    }

    /// Returns true if the process of `thread` may have opened or written through `handle`.
    pub(crate) fn may_have_written(&self, handle: u64, thread: u32) -> bool {
        let threads = match self.handles.read().get(&handle) {
            Some(writers) if !writers.has(thread) => writers.threads.clone(),
            _ => return true,
        };
        let Some(process) = self.process_of(thread) else { return true };
        // A writer that has exited may have belonged to this process.
        threads
            .iter()
            .any(|writer| writer.process.or_else(|| self.process_of(writer.id)).is_none_or(|other| other == process))
    }

    /// Removes the record of a released handle.
    pub(crate) fn record_release(&self, handle: u64) {
        self.handles.write().remove(&handle);
    }
}

impl Writers {
    fn has(&self, thread: u32) -> bool {
        self.matches_any_thread || self.threads.iter().any(|writer| writer.id == thread)
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use nix::unistd::gettid;

    use super::CallerTable;

    const HANDLE: u64 = 7;

    fn this_thread() -> u32 {
        gettid().as_raw().unsigned_abs()
    }

    #[test]
    fn only_threads_of_writing_process_count_as_writers() {
        let callers = CallerTable::default();
        callers.record_open(HANDLE, std::process::id());
        let mut other = Command::new("sleep").arg("60").spawn().unwrap();
        assert!(!callers.may_have_written(HANDLE, other.id()), "the child has at most inherited the descriptor");
        assert!(std::thread::scope(|scope| scope
            .spawn(|| callers.may_have_written(HANDLE, this_thread()))
            .join()
            .unwrap()));
        callers.record_write(HANDLE, other.id());
        assert!(callers.may_have_written(HANDLE, other.id()));
        other.kill().unwrap();
        other.wait().unwrap();
    }

    #[test]
    fn unidentified_callers_count_as_writers() {
        let callers = CallerTable::default();
        assert!(callers.may_have_written(HANDLE, 1), "an unknown handle");
        callers.record_open(HANDLE, std::process::id());
        callers.record_write(HANDLE, 0);
        assert!(callers.may_have_written(HANDLE, 1), "an unidentified thread has written");
        callers.record_release(HANDLE);
        assert!(callers.handles.read().is_empty());
    }
}
