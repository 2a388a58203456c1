//! The one table of the threads and processes that call a mount. FUSE requests identify only the thread.

mod handle_writers;
mod origins;
mod tree_copies;

use std::fs::File;
use std::num::NonZeroUsize;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use lru::LruCache;
use parking_lot::{Mutex, RwLock};

use super::process::{process_field, read_process_file};
use super::typed_lines::TypedLines;
use handle_writers::WritableHandles;
use origins::{KnownOrigin, UserNames};
use tree_copies::TreeCopy;

pub(crate) use handle_writers::Opener;
pub(crate) use origins::ChangingThread;
pub use origins::origin_of_this_process;

/// The maximum number of tracked threads. Each takes a descriptor. The least recently active one is dropped first.
const THREAD_LIMIT: NonZeroUsize = NonZeroUsize::new(512).expect("not 0");
/// The size of `/proc/PID/comm`, with its newline.
const NAME_BYTES: usize = 16;

/// The recent callers of a mount, and the callers of each writable handle. No lock is held while `/proc` is read.
#[derive(Debug)]
pub(crate) struct CallerTable {
    threads: Mutex<LruCache<u32, CallingThread>>,
    /// These records last until the release, because `close` needs them to decide whether it commits.
    handles: RwLock<WritableHandles>,
    lines: TypedLines,
    users: UserNames,
}

#[derive(Debug, Default)]
struct CallingThread {
    /// The result of the last lookup. The thread may have exited since, and another one may have its ID.
    identity: Option<Arc<Identity>>,
    tree_copy: Option<TreeCopy>,
}

/// The facts about a thread that hold until it exits or runs another program.
#[derive(Debug)]
struct Identity {
    /// The open `/proc/PID/comm`. One read shows whether these facts still hold.
    name_file: File,
    name: [u8; NAME_BYTES],
    process: u32,
    /// The user and the origin of its last change.
    origin: Mutex<Option<KnownOrigin>>,
}

impl Default for CallerTable {
    fn default() -> Self {
        let (handles, lines, users) = Default::default();
        Self { threads: Mutex::new(LruCache::new(THREAD_LIMIT)), handles, lines, users }
    }
}

impl CallerTable {
    /// Returns the process ID of `thread`, or `None` if the thread has exited or is not visible.
    pub(crate) fn process_of(&self, thread: u32) -> Option<u32> {
        self.identity(thread).map(|identity| identity.process)
    }

    /// Returns the recorded identity of `thread`, if it still holds.
    fn known_identity(&self, thread: u32) -> Option<Arc<Identity>> {
        let known = self.threads.lock().get(&thread)?.identity.clone();
        known.filter(|known| read_name(&known.name_file) == Some(known.name))
    }

    fn identity(&self, thread: u32) -> Option<Arc<Identity>> {
        self.known_identity(thread).or_else(|| {
            let name_file = File::open(format!("/proc/{thread}/comm")).ok()?;
            let name = read_name(&name_file)?;
            let process = process_field(&read_process_file(thread, "status")?, "Tgid:")?.parse().ok()?;
            let identity = Arc::new(Identity { name_file, name, process, origin: Mutex::default() });
            self.threads.lock().get_or_insert_mut(thread, CallingThread::default).identity = Some(identity.clone());
            Some(identity)
        })
    }
}

fn read_name(file: &File) -> Option<[u8; NAME_BYTES]> {
    let mut name = [0; NAME_BYTES];
    file.read_at(&mut name, 0).ok().map(|_| name)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use nix::unistd::gettid;
    use tokio::time::Instant;

    use super::{CallerTable, THREAD_LIMIT};
    use crate::filesystem::Inode;

    #[test]
    fn recorded_process_is_not_returned_after_an_exit_or_a_reuse_of_the_id() {
        let (callers, own) = (CallerTable::default(), std::process::id());
        let thread = gettid().as_raw().unsigned_abs();
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        for _ in 0..2 {
            assert_eq!([thread, child.id(), 0].map(|id| callers.process_of(id)), [Some(own), Some(child.id()), None]);
        }
        let stale = callers.identity(child.id());
        child.kill().unwrap();
        child.wait().unwrap();
        callers.threads.lock().peek_mut(&thread).unwrap().identity = stale;
        assert_eq!(callers.process_of(thread), Some(own));
        assert_eq!(callers.process_of(child.id()), None);
    }

    #[test]
    fn full_table_drops_the_oldest_thread_but_no_writer_of_an_open_handle() {
        let (callers, own, now) = (CallerTable::default(), std::process::id(), Instant::now());
        callers.record_open((Inode::from_raw(2), 7), std::os::unix::process::parent_id());
        callers.record_write(7, own);
        for thread in (0..=u32::MAX).rev().take(THREAD_LIMIT.get()) {
            callers.record_request(thread, "mkdir", now, now);
        }
        assert_eq!(callers.threads.lock().len(), THREAD_LIMIT.get());
        assert!(!callers.threads.lock().contains(&own));
        assert!(callers.may_have_written(7, own));
    }
}
