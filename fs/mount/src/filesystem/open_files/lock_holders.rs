//! Finds the read-only handles of the processes that use locks. A lock may guard any file, as LMDB's lock file does, so
//! those handles must see what this mount writes.

use std::collections::{HashMap, HashSet};

use crate::filesystem::posix::CallerTable;

/// The handles that have locked, and the readers whose processes have not. Each reader is examined once.
#[derive(Debug, Default)]
pub(crate) struct LockHolders {
    /// The processes that have locked through each open handle.
    lockers: HashMap<u64, HashSet<u32>>,
    /// The number of handles in `lockers` for each process.
    holders: HashMap<u32, usize>,
    /// The opening thread of each reader whose process has not been looked up. A mount without locks needs no lookups.
    threads: HashMap<u64, u32>,
    processes: HashMap<u64, u32>,
    /// The inverse of `processes`.
    readers: HashMap<u32, HashSet<u64>>,
}

impl LockHolders {
    /// Records a read-only handle that `thread` has opened. Returns true if its process uses locks.
    pub(crate) fn add_reader(&mut self, callers: &CallerTable, handle: u64, thread: u32) -> bool {
        if self.holders.is_empty() {
            self.threads.insert(handle, thread);
            return false;
        }
        let Some(process) = callers.process_of(thread) else { return false };
        let is_holder = self.holders.contains_key(&process);
        if !is_holder {
            self.assign(handle, process);
        }
        is_holder
    }

    /// Records that `process` locks through `handle`, which the thread `opener` opened. Both hold the lock: after
    /// `flock 9`, only the shell is left. Returns their other read-only handles that are still recorded.
    pub(crate) fn add_lock(&mut self, callers: &CallerTable, handle: u64, process: u32, opener: u32) -> Vec<u64> {
        for (reader, thread) in std::mem::take(&mut self.threads) {
            if let Some(process) = callers.process_of(thread) {
                self.assign(reader, process);
            }
        }
        if !self.lockers.get(&handle).is_some_and(|known| known.contains(&process)) {
            let mut holders = self.remove_locker(handle);
            // A handle that stays open would otherwise collect one process for each run of `flock 9`.
            holders.retain(|known| callers.process_of(*known).is_some());
            holders.extend([Some(process), callers.process_of(opener)].into_iter().flatten());
            for holder in &holders {
                *self.holders.entry(*holder).or_default() += 1;
            }
            self.lockers.insert(handle, holders);
        }
        let readers = self.lockers[&handle].iter().filter_map(|process| self.readers.get(process)).flatten();
        readers.copied().filter(|reader| *reader != handle).collect()
    }

    /// Removes the records of a released handle.
    pub(crate) fn remove(&mut self, handle: u64) {
        self.remove_locker(handle);
        self.remove_reader(handle);
    }

    fn assign(&mut self, reader: u64, process: u32) {
        self.processes.insert(reader, process);
        self.readers.entry(process).or_default().insert(reader);
    }

    /// Removes a reader that later locks need not find.
    pub(crate) fn remove_reader(&mut self, handle: u64) {
        self.threads.remove(&handle);
        if let Some(process) = self.processes.remove(&handle)
            && let Some(readers) = self.readers.get_mut(&process)
            && readers.remove(&handle)
            && readers.is_empty()
        {
            self.readers.remove(&process);
        }
    }

    fn remove_locker(&mut self, handle: u64) -> HashSet<u32> {
        let processes = self.lockers.remove(&handle).unwrap_or_default();
        for process in &processes {
            if let Some(count @ 2..) = self.holders.remove(process) {
                self.holders.insert(*process, count - 1);
            }
        }
        processes
    }
}

#[cfg(test)]
mod tests {
    use super::{CallerTable, LockHolders};

    #[test]
    fn process_holds_locks_until_its_last_locking_handle_is_released() {
        let callers = &CallerTable::default();
        let (mut table, own, other) = (LockHolders::default(), std::process::id(), std::os::unix::process::parent_id());
        assert!(
            !table.add_reader(callers, 1, own)
                && !table.add_reader(callers, 2, own)
                && !table.add_reader(callers, 3, other)
        );
        assert_eq!(table.add_lock(callers, 2, own, own), [1]);
        table.remove_reader(1);
        assert_eq!(table.add_lock(callers, 4, own, own), [2]);
        table.remove(2);
        assert!(table.add_reader(callers, 5, own) && !table.add_reader(callers, 6, other));
        table.remove(4);
        assert!(!table.add_reader(callers, 7, own));
        (1..=7).for_each(|handle| table.remove(handle));
        assert_eq!(format!("{table:?}"), format!("{:?}", LockHolders::default()));
    }
}
