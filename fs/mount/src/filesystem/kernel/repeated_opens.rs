//! Opens that failed with ESTALE and that the kernel is about to repeat.

use std::collections::VecDeque;
use std::time::Duration;

use cairn_proto::records::Key;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::filesystem::posix::OpenMode;

/// Time for which a session waits for a repeated open. The open may come later, for example if it waits for the
/// kernel's lock on its directory, or never.
pub(crate) const REPEATED_OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of tracked opens.
const OPENS_LIMIT: usize = 1024;
/// The kernel looks a name up twice for one open: to revalidate the old inode, and to find the new one.
const LATE_LOOKUPS_LIMIT: u8 = 2;

/// The opens that the kernel has not repeated yet, oldest first.
#[derive(Default)]
pub(crate) struct RepeatedOpens(Mutex<VecDeque<PendingOpen>>);

struct PendingOpen {
    key: Key,
    mode: OpenMode,
    /// `None` from the timeout until the caller's next lookup.
    awaited_since: Option<Instant>,
    late_lookups: u8,
}

/// An open that a lookup may belong to.
pub(crate) struct RepeatedOpen {
    pub(crate) mode: OpenMode,
    /// Whether the timeout has passed, so that the lookup may also belong to a later call of the same thread.
    pub(crate) is_late: bool,
}

impl RepeatedOpens {
    pub(crate) fn add(&self, key: Key, mode: OpenMode, now: Instant) {
        let mut opens = self.0.lock();
        if opens.len() == OPENS_LIMIT {
            opens.pop_front();
        }
        // Thread 0 stands for all callers in other process namespaces.
        if mode.caller != 0 {
            opens.push_back(PendingOpen { key, mode, awaited_since: Some(now), late_lookups: 0 });
        }
    }

    /// Records that the thread `caller` looks `key` up, and returns the open that it may be repeating.
    pub(crate) fn record_lookup(&self, key: &Key, caller: u32, now: Instant) -> Option<RepeatedOpen> {
        let mut opens = self.0.lock();
        opens.retain_mut(|open| {
            open.awaited_since.take_if(|since| now.duration_since(*since) >= REPEATED_OPEN_TIMEOUT);
            open.awaited_since.is_some() || open.late_lookups < LATE_LOOKUPS_LIMIT
        });
        let open = opens.iter_mut().find(|open| open.mode.caller == caller && open.key == *key)?;
        if open.awaited_since.is_none() {
            open.awaited_since = Some(now);
            open.late_lookups += 1;
        }
        Some(RepeatedOpen { mode: open.mode, is_late: open.late_lookups > 0 })
    }

    /// Records that the open of `caller` has ended or reached the mount again. Returns true if it was being repeated.
    pub(crate) fn remove(&self, caller: u32) -> bool {
        let mut opens = self.0.lock();
        let removed = opens.iter().position(|open| open.mode.caller == caller).and_then(|at| opens.remove(at));
        removed.is_some_and(|open| open.awaited_since.is_some())
    }
}
