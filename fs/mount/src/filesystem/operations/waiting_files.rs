//! Keeps a file that waits for an outage from blocking its directory.
//!
//! The kernel locks a file during `write` and `fsync`. A rename, deletion or link locks the directory and then waits for
//! that lock, without a deadline and before the mount gets the request. Only the lookup of the name comes earlier, so
//! the mount makes the call wait and fail there.

use std::ffi::OsStr;
use std::pin::pin;
use std::sync::{Arc, Once};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::FileSystem;
use crate::filesystem::posix::{
    FsError, Inode, check_caller, file_is_waiting, is_changing_name, release_caller, while_caller_waits,
};
use crate::filesystem::writing::{SessionGuard, WriteSession};

/// Time after which a call makes the kernel look its file's name up again, and the interval of the checks for a stall.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

static UNTRACEABLE_WARNING: Once = Once::new();

impl FileSystem {
    /// Runs `call`, during which the kernel locks the file of `handle`.
    pub(crate) async fn with_file_locked<T>(&self, handle: u64, call: impl Future<Output = T> + Unpin) -> T {
        let Some(session) = self.handles.get(handle).ok().and_then(|handle| self.session_of_handle(&handle)) else {
            return call.await;
        };
        let (_step, mut call) = (session.begin_step(), call);
        if let Ok(result) = tokio::time::timeout(CHECK_INTERVAL, &mut call).await {
            return result;
        }
        if session.mark_slow() {
            // The kernel may have cached the name before the file was opened.
            self.kernel.invalidate_later(self.names.name_expiry(&session.key()).into_iter().collect());
        }
        call.await
    }

    /// Returns the session of the file `name` if its running operations are slow.
    pub(crate) fn busy_file(&self, parent: Inode, name: &OsStr) -> Option<Arc<WriteSession>> {
        let session = self.sessions.bound(&self.names.plain_key(parent, name)?)?;
        session.busy_since().filter(|since| since.elapsed() >= CHECK_INTERVAL).map(|_| session)
    }

    /// Precedes the lookup of a busy file. If `caller` would go on to lock the file and its directory, this waits until
    /// the file makes progress, and fails if it has stalled.
    pub(crate) async fn admit_lookup(&self, session: &WriteSession, caller: u32) -> Result<(), FsError> {
        let mut progress = pin!(session.next_progress());
        let must_wait = session.busy_since().is_some()
            && tokio::select! {
                () = &mut progress => false,
                is_changing = is_changing_name(caller) => is_changing.unwrap_or_else(|| {
                    UNTRACEABLE_WARNING.call_once(|| warn_of_untraceable_caller(caller));
                    false
                }),
            };
        if must_wait { self.unless_stalled(session, progress).await } else { Ok(()) }
    }

    /// Locks `session` for a request that holds the lock of a directory.
    pub(super) async fn lock_unless_stalled<'a>(&self, session: &'a WriteSession) -> Result<SessionGuard<'a>, FsError> {
        self.unless_stalled(session, session.lock()).await
    }

    /// Commits a session for a request that holds the lock of a directory. If the commit stalls, it continues without
    /// the request, so the caller must hold no lock that other files need.
    pub(super) async fn commit_unless_stalled(
        &self,
        session: &Arc<WriteSession>,
        state: &mut SessionGuard<'_>,
    ) -> Result<(), FsError> {
        check_caller()?;
        let committed = {
            let mut commit = Box::pin(state.commit(0));
            tokio::select! {
                biased;
                committed = &mut commit => committed,
                () = self.stall_of(session) => {
                    release_caller();
                    commit.await
                }
            }
        };
        // If appends were reapplied, their pages are dropped when a reader next requests the attributes.
        self.files.publish(session, state, None);
        committed.and_then(|()| check_caller())
    }

    /// Cancels `wait` if `session` stalls or the caller times out.
    async fn unless_stalled<T>(&self, session: &WriteSession, wait: impl Future<Output = T>) -> Result<T, FsError> {
        let waited = while_caller_waits(async {
            Ok(tokio::select! {
                biased;
                result = wait => Some(result),
                () = self.stall_of(session) => None,
            })
        });
        waited.await?.ok_or_else(file_is_waiting)
    }

    /// Completes when `session` has stalled. The time counts from the start of its own wait, so all requests that queue
    /// for the directory share one deadline.
    async fn stall_of(&self, session: &WriteSession) {
        let Some(limit) = self.stall_limit else {
            return std::future::pending().await;
        };
        loop {
            let last_transfer = self.last_useful_transfer();
            let waiting_since = session.busy_since().map(|since| last_transfer.map_or(since, |at| at.max(since)));
            if waiting_since.is_some_and(|since| Instant::now() >= since + limit) {
                return;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Returns the time of the mount's last transfer, unless a write waits for an outage. The transfers of other files
    /// do not help a file whose servers are down.
    pub(super) fn last_useful_transfer(&self) -> Option<Instant> {
        self.store.last_transfer().filter(|_| !self.store.has_waiting_writes())
    }
}

fn warn_of_untraceable_caller(thread: u32) {
    tracing::warn!(
        thread,
        "cannot trace a program that uses a waiting file, so renaming, deleting or linking such a file blocks its \
         directory until the wait ends; run the mount as root or with CAP_SYS_PTRACE, in the host's PID namespace"
    );
}
