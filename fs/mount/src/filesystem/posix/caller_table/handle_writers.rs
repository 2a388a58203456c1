//! Tracks which threads have opened and written through each handle, and what follows from their closes.
//!
//! A process that only inherited a descriptor has nothing to commit when it closes it, and need not wait for other
//! processes' data.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use tokio::sync::OnceCell;

use super::CallerTable;
use crate::filesystem::posix::Inode;
use crate::filesystem::posix::process::last_process;

/// The maximum number of threads tracked per handle. Beyond that, every process counts as a writer.
const WRITERS_LIMIT: usize = 16;

#[derive(Debug, Default)]
pub(super) struct WritableHandles {
    by_handle: HashMap<u64, Writers>,
    by_inode: HashMap<Inode, WrittenInode>,
}

/// The threads that have opened or written through a writable handle.
#[derive(Debug)]
struct Writers {
    inode: Inode,
    opener: Opener,
    threads: Vec<Thread>,
    /// Whether every process counts as a writer, because a writer could not be identified or there were too many.
    matches_any_thread: bool,
}

/// The thread that opened a writable handle.
#[derive(Debug, Clone)]
pub(crate) struct Opener {
    pub(crate) thread: u32,
    /// The last process that started before the open. Only later processes can inherit the descriptor.
    pub(crate) last_process: Option<u32>,
    /// Whether the opener has kept a descriptor since the last close. `None` before the first close.
    pub(crate) is_kept: Option<Arc<OnceCell<bool>>>,
}

/// A kernel inode with writable handles.
#[derive(Debug, Default)]
struct WrittenInode {
    handles: HashSet<u64>,
    /// The number of writeback requests whose data is not in the session yet.
    writebacks: usize,
    /// Whether there was a writeback since the last flush.
    has_written_back: bool,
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
    pub(crate) fn record_open(&self, (inode, handle): (Inode, u64), thread: u32) {
        let opener = Opener { thread, last_process: last_process(), is_kept: None };
        // Most files are closed by the thread that opened them, so the process ID is looked up lazily.
        let threads = vec![Thread { id: thread, process: None }];
        let mut handles = self.handles.write();
        handles.by_handle.insert(handle, Writers { inode, opener, threads, matches_any_thread: thread == 0 });
        handles.by_inode.entry(inode).or_default().handles.insert(handle);
    }

    pub(crate) fn opener_of(&self, handle: u64) -> Option<Opener> {
        self.handles.read().by_handle.get(&handle).map(|writers| writers.opener.clone())
    }

    /// Records that `thread` wrote through `handle`. A thread ID of 0 means that the writer is unknown.
    pub(crate) fn record_write(&self, handle: u64, thread: u32) {
        if self.handles.read().by_handle.get(&handle).is_none_or(|writers| writers.has(thread)) {
            return;
        }
        let writer = Thread { id: thread, process: self.process_of(thread) };
        if let Some(writers) = self.handles.write().by_handle.get_mut(&handle) {
            writers.matches_any_thread |= writer.process.is_none() || writers.threads.len() == WRITERS_LIMIT;
            writers.threads.push(writer);
        }
    }

    /// Returns true if the process of `thread` may have opened or written through `handle`.
    pub(crate) fn may_have_written(&self, handle: u64, thread: u32) -> bool {
        let threads = match self.handles.read().by_handle.get(&handle) {
            Some(writers) if !writers.has(thread) => writers.threads.clone(),
            _ => return true,
        };
        let Some(process) = self.process_of(thread) else { return true };
        // A writer that has exited may have belonged to this process.
        threads
            .iter()
            .any(|writer| writer.process.or_else(|| self.process_of(writer.id)).is_none_or(|other| other == process))
    }

    /// Records a flush. Returns true if it must commit a writeback, whichever process closes.
    pub(crate) fn record_close(&self, handle: u64) -> bool {
        let WritableHandles { by_handle, by_inode } = &mut *self.handles.write();
        let Some(writers) = by_handle.get_mut(&handle) else { return false };
        writers.opener.is_kept = Some(Arc::default());
        let Some(open) = by_inode.get_mut(&writers.inode).filter(|open| open.has_written_back) else { return false };
        // The search cannot distinguish the handles, so this may be the descriptor that it found for another.
        for other in &open.handles {
            if let Some(is_kept) = by_handle.get_mut(other).and_then(|writers| writers.opener.is_kept.as_mut()) {
                *is_kept = Arc::default();
            }
        }
        open.has_written_back = false;
        true
    }

    pub(crate) fn begin_writeback(&self, inode: Inode) {
        if let Some(open) = self.handles.write().by_inode.get_mut(&inode) {
            open.writebacks += 1;
            open.has_written_back = true;
        }
    }

    /// Returns the openers of `inode`, or none while another writeback request is in flight.
    pub(crate) fn finish_writeback(&self, inode: Inode) -> Vec<Opener> {
        let WritableHandles { by_handle, by_inode } = &mut *self.handles.write();
        let Some(open) = by_inode.get_mut(&inode) else { return Vec::new() };
        open.writebacks = open.writebacks.saturating_sub(1);
        let handles = open.handles.iter().filter(|_| open.writebacks == 0);
        handles.filter_map(|handle| Some(by_handle.get(handle)?.opener.clone())).collect()
    }

    /// Removes the record of a released handle.
    pub(crate) fn record_release(&self, handle: u64) {
        let WritableHandles { by_handle, by_inode } = &mut *self.handles.write();
        let Some(Writers { inode, .. }) = by_handle.remove(&handle) else { return };
        if by_inode.get_mut(&inode).is_some_and(|open| open.handles.remove(&handle) && open.handles.is_empty()) {
            by_inode.remove(&inode);
        }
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

    use super::{CallerTable, Inode};

    const HANDLE: u64 = 7;

    fn this_thread() -> u32 {
        gettid().as_raw().unsigned_abs()
    }

    #[test]
    fn only_threads_of_writing_process_count_as_writers() {
        let callers = CallerTable::default();
        callers.record_open((Inode::from_raw(2), HANDLE), std::process::id());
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
        callers.record_open((Inode::from_raw(2), HANDLE), std::process::id());
        callers.record_write(HANDLE, 0);
        assert!(callers.may_have_written(HANDLE, 1), "an unidentified thread has written");
        callers.record_release(HANDLE);
        let handles = callers.handles.read();
        assert!(handles.by_handle.is_empty() && handles.by_inode.is_empty());
    }
}
