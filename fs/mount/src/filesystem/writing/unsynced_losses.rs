//! The files whose accepted changes were lost, until an `fsync` has reported that.
//!
//! A database may write through one handle and sync through another, which it opens later. As on Linux, the error goes
//! once to each handle that is open before the first report.

use std::collections::HashSet;
use std::num::NonZeroUsize;

use lru::LruCache;
use parking_lot::Mutex;

use crate::filesystem::posix::{FsError, Inode, writes_lost};

/// The number of files that are remembered. Once an unreported loss is forgotten, it applies to all files.
const FILES_LIMIT: NonZeroUsize = NonZeroUsize::new(65_536).expect("not 0");

#[derive(Debug)]
struct Loss {
    /// The write session that has failed.
    session: u64,
    /// The number of the first handle that was opened after the first report.
    first_later_handle: Option<u64>,
    reported_to: HashSet<u64>,
}

impl Loss {
    fn of(session: u64) -> Self {
        Self { session, first_later_handle: None, reported_to: HashSet::new() }
    }

    /// Returns true if `handle` must get the error now.
    fn report(&mut self, handle: u64, next_handle: u64) -> bool {
        handle < *self.first_later_handle.get_or_insert(next_handle) && self.reported_to.insert(handle)
    }
}

#[derive(Debug)]
struct Losses {
    by_file: LruCache<Inode, Loss>,
    has_forgotten: bool,
}

/// The losses of a mount, by the inode numbers that programs see.
#[derive(Debug)]
pub(crate) struct UnsyncedLosses(Mutex<Losses>);

impl Default for UnsyncedLosses {
    fn default() -> Self {
        Self(Mutex::new(Losses { by_file: LruCache::sparse(FILES_LIMIT), has_forgotten: false }))
    }
}

impl UnsyncedLosses {
    /// Records that `session` has lost changes of `file`. Repeating that has no effect.
    pub(super) fn record(&self, file: Inode, session: u64) {
        let mut losses = self.0.lock();
        if losses.by_file.peek(&file).is_none_or(|known| known.session != session) {
            let dropped = losses.by_file.push(file, Loss::of(session));
            losses.has_forgotten |=
                dropped.is_some_and(|(other, loss)| other != file && loss.first_later_handle.is_none());
        }
    }

    /// Forgets the loss of a file whose contents are being replaced.
    pub(crate) fn forget(&self, file: Inode) {
        self.0.lock().by_file.pop(&file);
    }

    /// Fails if the `fsync` of `handle` must report a loss. `next_handle` is the number that the next open will get.
    pub(crate) fn report(&self, file: Inode, handle: u64, next_handle: u64) -> Result<(), FsError> {
        let mut losses = self.0.lock();
        if losses.has_forgotten && !losses.by_file.contains(&file) {
            losses.by_file.push(file, Loss::of(u64::MAX));
        }
        let is_lost = losses.by_file.peek_mut(&file).is_some_and(|loss| loss.report(handle, next_handle));
        if is_lost { Err(writes_lost()) } else { Ok(()) }
    }
}
