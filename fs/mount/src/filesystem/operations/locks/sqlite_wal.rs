//! Confines a SQLite database in WAL mode to one mount at a time (S53).
//!
//! Its connections share the index of the log through a mapping of `NAME-shm`, which only one kernel keeps coherent.
//! Each holds a shared lock on one byte of that file. For it, the mount reserves two bytes exclusively at the masters:
//!
//! - the database's *pending byte*, which a connection must lock before it reads anything. Those of other mounts thus
//!   get "database is locked", or wait for their busy timeout.
//! - the byte of `NAME-shm` itself, which stops a connection that has passed that point, and makes the next mount
//!   rebuild the index.

use std::sync::Arc;

use cairn_proto::records::Key;
use cairn_proto::wire::RangeLock;

use super::{Attempt, LockFailure, file_inode};
use crate::filesystem::locks::{Lock, LockError, LockFamily, LockRange, LockedFile};
use crate::filesystem::open_files::Handle;
use crate::filesystem::operations::FileSystem;
use crate::filesystem::posix::FsError;
use crate::filesystem::writing::WriteSession;

const INDEX_SUFFIX: &str = "-shm";
const LOG_SUFFIX: &str = "-wal";
/// The byte of `NAME-shm` that each connection locks while it uses the index.
const INDEX_IN_USE: LockRange = LockRange { first: 128, last: 128 };
const PENDING_BYTE: u64 = 1 << 30;

const fn exclusive_byte(byte: u64) -> RangeLock {
    RangeLock { flock: false, exclusive: true, first: byte, last: byte }
}

impl FileSystem {
    /// Commits a new file if it is the log or the index of a locked database. Mounts that create it at the same time
    /// then have one file, and the one that must wait cannot replace the other's log with its own.
    pub(in crate::filesystem::operations) async fn establish_wal_file(
        &self,
        session: &Arc<WriteSession>,
    ) -> Result<(), FsError> {
        let key = session.key();
        let database = [LOG_SUFFIX, INDEX_SUFFIX].into_iter().find_map(|suffix| key.as_str().strip_suffix(suffix));
        if self.shares_locks() && database.is_some_and(|database| !self.locking_handles(database).is_empty()) {
            Box::pin(self.establish(session)).await?;
        }
        Ok(())
    }

    /// Returns whether `session` writes the index of a database that is in use. SQLite rebuilds it from the log.
    pub(in crate::filesystem::operations) fn is_wal_index(&self, session: &WriteSession) -> bool {
        session
            .key()
            .as_str()
            .strip_suffix(INDEX_SUFFIX)
            .is_some_and(|database| !self.locking_handles(database).is_empty())
    }

    /// Returns whether `session` has changed the log of a database in use that has no uncommitted changes itself. Any
    /// state of that log is then valid, because SQLite ignores a last transaction that is incomplete.
    pub(in crate::filesystem::operations) fn is_committable_wal(&self, session: &WriteSession) -> bool {
        let database = session.key().as_str().strip_suffix(LOG_SUFFIX).and_then(|name| Key::try_from(name).ok());
        session.clean_commit().is_none()
            && database.is_some_and(|database| {
                !self.locking_handles(database.as_str()).is_empty()
                    && self.sessions.bound(&database).is_none_or(|writer| writer.clean_commit().is_some())
            })
    }

    /// Reserves the database if `request` begins the use of its index, and returns the range to reserve in the index.
    /// Fails with a conflict if another mount uses the database.
    pub(super) async fn reserve_for_wal(
        &self,
        handle: &Handle,
        request: Lock,
    ) -> Result<Option<RangeLock>, LockFailure> {
        if request.owner.family != LockFamily::Fcntl || request.range != INDEX_IN_USE {
            return Ok(None);
        }
        let Some(database) = self.database_of_index(handle) else { return Ok(None) };
        for (number, handle, file) in self.locking_handles(&database) {
            let (locks, inode) = (&self.locks, file_inode(&handle)?);
            let mut turn = locks.turn(file.id).await;
            let held = locks.select(file.id, |held| held.handle == number && held.owner.family == LockFamily::Fcntl);
            let Some(&request) = held.first() else { continue };
            // Granting a lock again changes only the reservation, and moves its handle to the current version.
            let reserved = Some(exclusive_byte(PENDING_BYTE));
            let attempt = Attempt { locks, handle: &handle, inode, file, request, reserved, waits: false };
            let granted = self.try_grant(&attempt, &mut turn).await;
            drop(turn.release_surplus());
            if granted?.is_some() {
                return Err(LockError::Conflict.into());
            }
        }
        Ok(Some(exclusive_byte(INDEX_IN_USE.first)))
    }

    /// Commits the log if the `released` locks of `handle` end a use of its index. The next mount must find all
    /// transactions, and a killed program closes its files in any order.
    pub(super) async fn commit_wal(&self, handle: &Handle, released: &[Lock]) -> Result<(), FsError> {
        let ends_use = |held: &Lock| held.owner.family == LockFamily::Fcntl && held.range.overlaps(INDEX_IN_USE);
        if !released.iter().any(ends_use) {
            return Ok(());
        }
        let log = self.database_of_index(handle).and_then(|database| Key::try_from(database + LOG_SUFFIX).ok());
        self.commit_for_next_holder(log.and_then(|log| self.sessions.bound(&log))).await
    }

    /// Returns the open handles of `key` that have requested a lock, each with its number and its identity.
    fn locking_handles(&self, key: &str) -> Vec<(u64, Arc<Handle>, LockedFile)> {
        let all: Vec<_> = self.locks.by_handle.lock().iter().map(|(number, file)| (*number, *file)).collect();
        let open = all.into_iter().filter_map(|(number, file)| Some((number, self.handles.get(number).ok()?, file)));
        open.filter(|(_, handle, _)| self.file_of_handle(handle).is_ok_and(|file| file.key().as_str() == key)).collect()
    }

    /// Returns the key of the database if `handle` is of its index, and other mounts see this mount's locks.
    fn database_of_index(&self, handle: &Handle) -> Option<String> {
        let key = self.file_of_handle(handle).ok().filter(|_| self.shares_locks())?.key();
        key.as_str().strip_suffix(INDEX_SUFFIX).map(str::to_owned)
    }
}
