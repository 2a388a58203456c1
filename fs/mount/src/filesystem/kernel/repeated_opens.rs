//! Opens that failed with ESTALE and that the kernel is about to repeat.

use std::collections::VecDeque;
use std::time::Duration;

use cairn_proto::records::Key;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::filesystem::posix::OpenMode;

/// Timeout for the kernel to repeat an open.
pub(crate) const REPEATED_OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of tracked opens. Each belongs to a thread that is inside `open`.
const OPENS_LIMIT: usize = 1024;

/// The opens that the kernel has not repeated yet, oldest first.
#[derive(Default)]
pub(crate) struct RepeatedOpens(Mutex<VecDeque<(Key, OpenMode, Instant)>>);

impl RepeatedOpens {
    pub(crate) fn add(&self, key: Key, mode: OpenMode, now: Instant) {
        let mut opens = self.0.lock();
        if opens.len() == OPENS_LIMIT {
            opens.pop_front();
        }
        // Thread 0 stands for all callers in other process namespaces.
        if mode.caller != 0 {
            opens.push_back((key, mode, now));
        }
    }

    /// Returns the mode of the open of `key` that the thread `caller` is repeating.
    pub(crate) fn find(&self, key: &Key, caller: u32, now: Instant) -> Option<OpenMode> {
        let mut opens = self.0.lock();
        opens.retain(|(_, _, at)| now.duration_since(*at) < REPEATED_OPEN_TIMEOUT);
        opens.iter().find(|(opened, mode, _)| mode.caller == caller && opened == key).map(|(_, mode, _)| *mode)
    }

    /// Records that the open of `caller` has ended or reached the mount again. Returns true if it was being repeated.
    pub(crate) fn remove(&self, caller: u32) -> bool {
        let mut opens = self.0.lock();
        opens.iter().position(|(_, mode, _)| mode.caller == caller).and_then(|at| opens.remove(at)).is_some()
    }
}
