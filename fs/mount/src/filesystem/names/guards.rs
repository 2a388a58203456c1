//! Keeps renames apart from the requests that use the same keys.
//!
//! The kernel orders renames and deletions, but not opens. Without [`NameLocks`], an open could fetch a key's file, lose
//! the key to a rename, and then bind its session to the old name.
//!
//! It also locks only the directories that a request names. Without [`SubtreeLocks`], a request could compute a key
//! from a path, lose that path to the rename of an ancestor, and then create or open a file under the old key.

use std::collections::HashMap;
use std::sync::Arc;

use cairn_proto::records::Key;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, Notify, OwnedMutexGuard};

use crate::filesystem::posix::FsError;

/// One lock for each key that a request holds or waits for.
#[derive(Default)]
pub(crate) struct NameLocks(Mutex<HashMap<Key, NameLock>>);

#[derive(Default)]
struct NameLock {
    lock: Arc<AsyncMutex<()>>,
    users: usize,
}

/// A guard that holds the lock of one key. Acquire it before any session lock.
pub(crate) struct NameGuard<'a> {
    locks: &'a NameLocks,
    key: Key,
    held: Option<OwnedMutexGuard<()>>,
}

impl NameLocks {
    pub(crate) async fn lock(&self, key: &Key) -> NameGuard<'_> {
        let lock = {
            let mut locks = self.0.lock();
            let entry = locks.entry(key.clone()).or_default();
            entry.users += 1;
            Arc::clone(&entry.lock)
        };
        // Created before the wait, so that the user count is also decremented on cancellation.
        let mut guard = NameGuard { locks: self, key: key.clone(), held: None };
        guard.held = Some(lock.lock_owned().await);
        guard
    }

    /// Locks two different keys, in key order to avoid deadlocks.
    pub(crate) async fn lock_both(&self, one: &Key, other: &Key) -> [NameGuard<'_>; 2] {
        [self.lock(one.min(other)).await, self.lock(one.max(other)).await]
    }
}

impl Drop for NameGuard<'_> {
    fn drop(&mut self) {
        self.held = None;
        let mut locks = self.locks.0.lock();
        if let Some(entry) = locks.get_mut(&self.key) {
            entry.users -= 1;
            if entry.users == 0 {
                locks.remove(&self.key);
            }
        }
    }
}

/// The paths that requests use, and the directories that are being renamed.
#[derive(Default)]
pub(crate) struct SubtreeLocks {
    state: Mutex<Holders>,
    released: Notify,
}

#[derive(Default)]
struct Holders {
    next_number: u64,
    users: HashMap<u64, Vec<String>>,
    renames: HashMap<u64, Rename>,
}

struct Rename {
    /// The source and the target.
    paths: Vec<String>,
    /// Whether all earlier users have finished.
    is_running: bool,
}

/// The treatment of a request that arrives while a rename waits for earlier requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// The request waits for the rename, so that the rename cannot starve.
    AfterRenames,
    /// The request goes first, because an earlier request may be waiting for it in the kernel.
    BeforeRenames,
}

/// A guard that releases its paths when it is dropped. Acquire it before any other lock, and never two at a time.
pub(crate) struct SubtreeGuard<'a> {
    locks: &'a SubtreeLocks,
    number: u64,
}

impl SubtreeLocks {
    /// Waits until no directory above the result of `paths` is being renamed, and prevents such renames. `paths` is
    /// called again after each wait.
    pub(crate) async fn share(
        &self,
        turn: Turn,
        paths: impl Fn() -> Result<Vec<String>, FsError>,
    ) -> Result<SubtreeGuard<'_>, FsError> {
        self.wait_until(|holders| {
            let paths = paths()?;
            let blocks =
                |rename: &Rename| (rename.is_running || turn == Turn::AfterRenames) && covers(&rename.paths, &paths);
            if holders.renames.values().any(blocks) {
                return Ok(None);
            }
            let guard = self.guard(holders);
            holders.users.insert(guard.number, paths);
            Ok(Some(guard))
        })
        .await
    }

    /// Waits until no request uses a key below the result of `paths`, and keeps further requests out.
    pub(super) async fn exclude(
        &self,
        paths: impl Fn() -> Result<Vec<String>, FsError>,
    ) -> Result<SubtreeGuard<'_>, FsError> {
        let queued = self.wait_until(|holders| {
            let paths = paths()?;
            if holders.renames.values().any(|other| covers(&other.paths, &paths) || covers(&paths, &other.paths)) {
                return Ok(None);
            }
            let guard = self.guard(holders);
            holders.renames.insert(guard.number, Rename { paths, is_running: false });
            Ok(Some(guard))
        });
        let guard = queued.await?;
        self.wait_until(|Holders { users, renames, .. }| {
            let rename = renames.get_mut(&guard.number).expect("the guard keeps the rename registered");
            rename.is_running = !users.values().any(|used| covers(&rename.paths, used));
            Ok(rename.is_running.then_some(()))
        })
        .await?;
        Ok(guard)
    }

    const fn guard(&self, holders: &mut Holders) -> SubtreeGuard<'_> {
        holders.next_number += 1;
        SubtreeGuard { locks: self, number: holders.next_number }
    }

    async fn wait_until<T>(&self, attempt: impl Fn(&mut Holders) -> Result<Option<T>, FsError>) -> Result<T, FsError> {
        loop {
            let released = self.released.notified();
            let attempted = attempt(&mut self.state.lock())?;
            match attempted {
                Some(result) => return Ok(result),
                None => released.await,
            }
        }
    }
}

impl Drop for SubtreeGuard<'_> {
    fn drop(&mut self) {
        let mut holders = self.locks.state.lock();
        let has_waiters = !holders.renames.is_empty();
        holders.users.remove(&self.number);
        holders.renames.remove(&self.number);
        drop(holders);
        if has_waiters {
            self.locks.released.notify_waiters();
        }
    }
}

/// Returns true if one of `paths` is at or below one of `directories`.
fn covers(directories: &[String], paths: &[String]) -> bool {
    directories.iter().any(|directory| paths.iter().any(|path| path.starts_with(directory)))
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::{SubtreeLocks, Turn};

    #[test]
    fn rename_waits_for_users_below_it_and_then_excludes_them() {
        let locks = SubtreeLocks::default();
        let share = |turn, path: &'static str| locks.share(turn, move || Ok(vec![path.to_owned()])).now_or_never();
        let user = share(Turn::AfterRenames, "a/b/file");
        let mut rename = pin!(locks.exclude(|| Ok(vec!["a/".to_owned(), "c/".to_owned()])));
        assert!(rename.as_mut().now_or_never().is_none());
        assert!(share(Turn::AfterRenames, "c/file").is_none() && share(Turn::AfterRenames, "ab/file").is_some());
        assert!(share(Turn::BeforeRenames, "a/file").is_some());
        drop(user);
        let running = rename.now_or_never().unwrap();
        assert!(share(Turn::BeforeRenames, "a/file").is_none());
        assert!(locks.exclude(|| Ok(vec!["a/b/".to_owned()])).now_or_never().is_none());
        drop(running);
        assert!(share(Turn::AfterRenames, "a/file").is_some());
    }
}
