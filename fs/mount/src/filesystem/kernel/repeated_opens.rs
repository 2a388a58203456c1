//! Opens that failed with ESTALE and that the kernel is about to repeat.

use std::collections::VecDeque;
use std::time::Duration;

use cairn_proto::records::Key;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::filesystem::posix::{Inode, OpenMode};

/// Time for which a session waits for a repeated open. The open may come later, for example if it waits for the
/// kernel's lock on its directory, or never.
pub(crate) const REPEATED_OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of tracked opens.
const OPENS_LIMIT: usize = 1024;
/// The kernel looks a name up twice for one open: to revalidate the old inode, and to find the new one.
const LATE_LOOKUPS_LIMIT: u8 = 2;
/// The thread that stands for all callers in other process namespaces.
const UNKNOWN_CALLER: u32 = 0;

/// The path walks that the kernel repeats, oldest first.
#[derive(Default)]
pub(crate) struct RepeatedOpens {
    opens: Mutex<VecDeque<PendingOpen>>,
    retries: Mutex<VecDeque<Retry>>,
}

/// A path walk that the kernel repeats although no open has failed.
struct Retry {
    caller: u32,
    since: Instant,
    /// The file that the walk has found.
    found: Option<Inode>,
}

struct PendingOpen {
    key: Key,
    /// The inode on which the open failed, until a lookup of the caller finds that inode.
    unnamed: Option<Inode>,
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

/// The relation of an open to the caller's previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attempt {
    First,
    /// The kernel has looked the name up again.
    AfterLookup,
    /// The kernel had no name to look up: the caller opens a bind mount of the file, or `/proc/self/fd/N`.
    InPlace,
    /// The open may be repeated in place, but its caller is unknown.
    MaybeInPlace,
    /// The first open of a path walk that the kernel has already repeated.
    Last,
}

impl Attempt {
    pub(crate) const fn is_repeated(self) -> bool {
        matches!(self, Self::AfterLookup | Self::InPlace)
    }
}

impl PendingOpen {
    fn is_awaited(&self, now: Instant) -> bool {
        self.awaited_since.is_some_and(|since| now.duration_since(since) < REPEATED_OPEN_TIMEOUT)
    }
}

impl Retry {
    fn is_recent(&self, now: Instant) -> bool {
        now.duration_since(self.since) < REPEATED_OPEN_TIMEOUT
    }
}

impl RepeatedOpens {
    pub(crate) fn add(&self, (key, inode): (Key, Inode), mode: OpenMode, now: Instant) {
        let mut opens = self.opens.lock();
        if opens.len() == OPENS_LIMIT {
            opens.pop_front();
        }
        opens.push_back(PendingOpen { key, unnamed: Some(inode), mode, awaited_since: Some(now), late_lookups: 0 });
    }

    pub(crate) fn add_retry(&self, caller: u32, now: Instant) {
        let mut retries = self.retries.lock();
        retries.retain(|retry| retry.caller != caller && retry.is_recent(now));
        if retries.len() == OPENS_LIMIT {
            retries.pop_front();
        }
        retries.push_back(Retry { caller, since: now, found: None });
    }

    /// Returns false if `caller` is unknown, or may be in a path walk that the kernel is already repeating.
    pub(crate) fn may_repeat(&self, caller: u32, now: Instant) -> bool {
        caller != UNKNOWN_CALLER
            && !self.opens.lock().iter().any(|open| open.mode.caller == caller && open.is_awaited(now))
            && !self.retries.lock().iter().any(|retry| retry.caller == caller && retry.is_recent(now))
    }

    /// Records that the thread `caller` looks `key` up, and returns the open that it may be repeating.
    pub(crate) fn record_lookup(&self, key: &Key, caller: u32, now: Instant) -> Option<RepeatedOpen> {
        let mut opens = self.opens.lock();
        opens.retain_mut(|open| {
            open.awaited_since.take_if(|since| now.duration_since(*since) >= REPEATED_OPEN_TIMEOUT);
            open.awaited_since.is_some()
                || (open.mode.caller != UNKNOWN_CALLER && open.late_lookups < LATE_LOOKUPS_LIMIT)
        });
        let open =
            opens.iter_mut().find(|open| caller != UNKNOWN_CALLER && open.mode.caller == caller && open.key == *key)?;
        if open.awaited_since.is_none() {
            open.awaited_since = Some(now);
            open.late_lookups += 1;
        }
        Some(RepeatedOpen { mode: open.mode, is_late: open.late_lookups > 0 })
    }

    /// Records that a lookup by `caller` has found `inode`.
    pub(crate) fn record_found(&self, caller: u32, inode: Inode) {
        for open in self.opens.lock().iter_mut().filter(|open| caller != UNKNOWN_CALLER && open.mode.caller == caller) {
            open.unnamed.take_if(|unnamed| *unnamed == inode);
        }
        if let Some(retry) = self.retries.lock().iter_mut().find(|retry| retry.caller == caller) {
            retry.found.get_or_insert(inode);
        }
    }

    /// Records that `caller` opens `inode`.
    pub(crate) fn record_open(&self, caller: u32, inode: Inode, now: Instant) -> Attempt {
        if caller == UNKNOWN_CALLER {
            let has_failed =
                |open: &PendingOpen| open.mode.caller == caller && open.unnamed == Some(inode) && open.is_awaited(now);
            return if self.opens.lock().iter().any(has_failed) { Attempt::MaybeInPlace } else { Attempt::First };
        }
        match self.take(caller).filter(|open| open.awaited_since.is_some()) {
            Some(open) if open.unnamed == Some(inode) => Attempt::InPlace,
            Some(_) => Attempt::AfterLookup,
            None if self.take_retry(caller, now).is_some_and(|retry| retry.found == Some(inode)) => Attempt::Last,
            None => Attempt::First,
        }
    }

    fn take_retry(&self, caller: u32, now: Instant) -> Option<Retry> {
        let mut retries = self.retries.lock();
        let at = retries.iter().position(|retry| retry.caller == caller)?;
        retries.remove(at).filter(|retry| retry.is_recent(now))
    }

    /// Records that the open of `caller` has ended.
    pub(crate) fn remove(&self, caller: u32) {
        self.take(caller);
    }

    fn take(&self, caller: u32) -> Option<PendingOpen> {
        let mut opens = self.opens.lock();
        let at = opens.iter().position(|open| caller != UNKNOWN_CALLER && open.mode.caller == caller)?;
        opens.remove(at)
    }
}
