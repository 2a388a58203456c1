//! A write session: one file being written on this mount, from its opening to the release of its last writable
//! handle. Which commit happens when is decided here; the bytes are in [`Contents`].

mod commits;
mod handle_counts;
mod operations;
mod rebase;

use std::sync::{Arc, OnceLock};

use cairn_proto::ids::BlobId;
use cairn_proto::records::{Attributes, ChangeTime, Key, KeyEntry};
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, MutexGuard};

use super::attributes::{AttributeChange, FileAttributes, next_change_time, touched, without_privileges};
use super::blob_store::BlobStore;
use super::contents::{CommitTarget, Contents};
use super::{FsError, Inode};
use crate::client::{BlobCommit, ClientError, Precondition};
use handle_counts::HandleCounts;

/// A file being written. Every handle of its inode on this mount sees it.
pub(super) struct WriteSession<S: BlobStore> {
    number: u64,
    /// The inode that lookups lead to. Changed only under the lock of the inode table.
    inode: Mutex<Inode>,
    shown_inode: Inode,
    failure: Arc<OnceLock<FsError>>,
    state: AsyncMutex<SessionState<S>>,
    snapshot: Mutex<StatSnapshot>,
    handles: Mutex<HandleCounts>,
}

/// What may be asked while an operation runs.
#[derive(Debug, Clone)]
struct StatSnapshot {
    size_bytes: u64,
    attributes: Attributes,
    changed: ChangeTime,
    key: Key,
    has_name: bool,
    is_unfinished: bool,
    /// The last commit.
    stored: Option<KeyEntry>,
    uncommitted: Uncommitted,
}

/// How the contents differ from the last commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Uncommitted {
    Nothing,
    Appends,
    Overwrites,
}

/// A change of a session's bytes that the kernel's pages may not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ContentChange {
    /// The offset of the first changed byte.
    pub(super) from: u64,
    pub(super) size_before: u64,
    /// Whether it did more than append.
    pub(super) overwrites: bool,
}

/// All that changes while a file is written.
///
/// The flags are independent facts, each of which another operation asks for.
#[allow(clippy::struct_excessive_bools)]
pub(super) struct SessionState<S: BlobStore> {
    store: Arc<S>,
    contents: Contents<S>,
    target: CommitTarget,
    attributes: Attributes,
    /// The blob that holds these contents as of the last commit, or that the session was opened over.
    committed: Option<BlobId>,
    /// What the key leads to in the store, as far as the session knows: its last commit, or what it was opened over.
    stored: Option<KeyEntry>,
    /// The change time of `stored`.
    stored_changed: ChangeTime,
    /// The change time that `stat` shows. That of uncommitted changes is never later than their commit's.
    changed: ChangeTime,
    /// Whether the key led somewhere else in the store when the session was opened, and still does.
    shadows: bool,
    /// Number of the file, should its first commit create it; 0: any.
    new_file: u64,
    /// So many bytes from the beginning are as in the last commit.
    unchanged_bytes: u64,
    /// Whether a commit of this session did more than add bytes.
    has_overwritten: bool,
    /// Whether the bytes differ from the last commit's.
    is_dirty: bool,
    /// Whether somebody asked for the file by more than opening it, so that its first flush commits it even empty.
    is_deliberate: bool,
    is_unlinked: bool,
    /// The first failure: it stays. Shared with the session, which can set it while an operation holds the lock.
    failure: Arc<OnceLock<FsError>>,
    /// Changes that the inode table has not received yet.
    change: Option<ContentChange>,
    /// An operation that changes the bytes has begun and not ended.
    is_changing: bool,
}

/// How a session comes to be.
pub(super) struct Opening<S: BlobStore> {
    pub(super) store: Arc<S>,
    pub(super) contents: Contents<S>,
    pub(super) key: Key,
    pub(super) precondition: Precondition,
    pub(super) attributes: Attributes,
    /// The inode number that programs see.
    pub(super) shown_inode: Inode,
    /// Number of the file, should its first commit create it; 0: any.
    pub(super) new_file: u64,
    /// The committed file that it changes.
    pub(super) stored: Option<KeyEntry>,
    /// The change time of `stored`.
    pub(super) stored_changed: ChangeTime,
    pub(super) committed: Option<BlobId>,
    pub(super) shadows: bool,
}

impl<S: BlobStore> WriteSession<S> {
    pub(super) fn new(number: u64, inode: Inode, opening: Opening<S>) -> Self {
        let Opening {
            store,
            contents,
            key,
            precondition,
            attributes,
            shown_inode,
            new_file,
            stored,
            stored_changed,
            committed,
            shadows,
        } = opening;
        let failure = Arc::new(OnceLock::new());
        let state = SessionState {
            store,
            unchanged_bytes: contents.size_bytes(),
            has_overwritten: false,
            stored,
            stored_changed,
            changed: if committed.is_some() { stored_changed } else { next_change_time(stored_changed) },
            new_file,
            contents,
            target: CommitTarget { key, precondition, only_appends: precondition != Precondition::Absent && !shadows },
            attributes,
            committed,
            shadows,
            is_dirty: committed.is_none(),
            is_deliberate: false,
            is_unlinked: false,
            failure: Arc::clone(&failure),
            change: None,
            is_changing: false,
        };
        Self {
            number,
            inode: Mutex::new(inode),
            shown_inode,
            failure,
            snapshot: Mutex::new(state.snapshot()),
            state: AsyncMutex::new(state),
            handles: Mutex::new(HandleCounts::default()),
        }
    }

    /// Tells sessions apart, also those of one file.
    pub(super) const fn number(&self) -> u64 {
        self.number
    }

    pub(super) fn inode(&self) -> Inode {
        *self.inode.lock()
    }

    pub(super) fn set_inode(&self, inode: Inode) {
        *self.inode.lock() = inode;
    }

    /// The number that programs see.
    pub(super) const fn shown_inode(&self) -> Inode {
        self.shown_inode
    }

    /// Whether it writes the file that a key leads to.
    pub(super) fn is_of_file(&self, entry: &KeyEntry) -> bool {
        Inode::of_file(entry.file) == Ok(self.shown_inode)
    }

    /// The key that the next commit points at the file.
    pub(super) fn key(&self) -> Key {
        self.snapshot.lock().key.clone()
    }

    /// What `stat` shows, without waiting for an operation that runs.
    pub(super) fn file_attributes(&self) -> FileAttributes {
        let has_failed = self.has_failed();
        let snapshot = self.snapshot.lock();
        // After a failure, readers get the last commit.
        let stored = snapshot.stored.filter(|_| has_failed);
        FileAttributes {
            inode: self.inode(),
            shown_inode: self.shown_inode,
            size_bytes: stored.map_or(snapshot.size_bytes, |entry| entry.size_bytes),
            attributes: snapshot.attributes,
            changed: snapshot.changed,
            has_name: snapshot.has_name,
            is_committed: false,
            is_followed: false,
        }
    }

    /// Whether it failed: handles get its failure, and its name leads to what is committed.
    pub(super) fn has_failed(&self) -> bool {
        self.failure.get().is_some() || self.snapshot.lock().is_unfinished
    }

    /// Fails the session without waiting for the operation that is running. No commit begins afterwards.
    pub(super) fn fail(&self, error: &FsError) {
        self.failure.get_or_init(|| error.clone());
    }

    /// Returns the last commit if the contents still begin with all its bytes.
    pub(super) fn extended_commit(&self) -> Option<KeyEntry> {
        let snapshot = self.snapshot.lock();
        snapshot.stored.filter(|_| snapshot.uncommitted != Uncommitted::Overwrites)
    }

    /// Returns the last commit if nothing has changed since.
    pub(super) fn settled_commit(&self) -> Option<BlobId> {
        let snapshot = self.snapshot.lock();
        snapshot.stored.filter(|_| snapshot.uncommitted == Uncommitted::Nothing).map(|entry| entry.blob)
    }

    /// Counts one more writable handle, of `caller`, who has not got it yet; false if the session is over.
    pub(super) fn add_writer(&self, caller: u32) -> bool {
        let mut handles = self.handles.lock();
        if !handles.is_over {
            handles.writers += 1;
            handles.arrive(caller);
        }
        !handles.is_over
    }

    /// Counts one writable handle less; true if it was the last.
    pub(super) fn remove_writer(&self) -> bool {
        let mut handles = self.handles.lock();
        handles.writers = handles.writers.saturating_sub(1);
        handles.writers == 0
    }

    /// Records that `caller` has repeated its open, to read.
    pub(super) fn arrive(&self, caller: u32) {
        self.handles.lock().arrive(caller);
    }

    /// Expects `caller`, who was told to look the name up again; `None` if the session is over.
    pub(super) fn expect_caller(&self, caller: u32, writes: bool) -> Option<u64> {
        let mut handles = self.handles.lock();
        if handles.is_over {
            return None;
        }
        Some(handles.expect(caller, writes))
    }

    /// Whether `caller` was told to look the name up again and has not come yet.
    pub(super) fn expects(&self, caller: u32) -> bool {
        self.handles.lock().expects(caller)
    }

    /// The caller with this ticket has come or will not.
    pub(super) fn stop_expecting(&self, ticket: u64) {
        self.handles.lock().stop_expecting(ticket);
    }

    /// From now on it is somebody's: what is in it is committed at its end.
    pub(super) fn mark_opened(&self) {
        self.handles.lock().was_opened = true;
    }

    /// Whether anybody ever opened or changed it.
    pub(super) fn was_opened(&self) -> bool {
        self.handles.lock().was_opened
    }

    /// Whether a handle writes.
    pub(super) fn has_writers(&self) -> bool {
        self.handles.lock().writers > 0
    }

    /// Whether a writable handle is open or being opened.
    pub(super) fn is_written(&self) -> bool {
        self.handles.lock().is_written()
    }

    pub(super) fn is_over(&self) -> bool {
        self.handles.lock().is_over
    }

    /// Ends the session, unless somebody writes or is about to come.
    pub(super) fn end_if_unused(&self) -> bool {
        let mut handles = self.handles.lock();
        if handles.is_unused() {
            handles.is_over = true;
        }
        handles.is_over
    }

    /// Ends the session, whoever writes.
    pub(super) fn end(&self) {
        self.handles.lock().is_over = true;
    }

    /// The state, once no other operation uses it.
    pub(super) async fn lock(&self) -> Locked<'_, S> {
        Locked { state: self.state.lock().await, session: self }
    }

    /// The state, if no other operation uses it.
    pub(super) fn try_lock(&self) -> Option<Locked<'_, S>> {
        Some(Locked { state: self.state.try_lock().ok()?, session: self })
    }
}

/// A session that one operation has to itself. What others may see of it is brought up to date at its end.
pub(super) struct Locked<'a, S: BlobStore> {
    state: MutexGuard<'a, SessionState<S>>,
    session: &'a WriteSession<S>,
}

impl<S: BlobStore> std::ops::Deref for Locked<'_, S> {
    type Target = SessionState<S>;

    fn deref(&self) -> &SessionState<S> {
        &self.state
    }
}

impl<S: BlobStore> std::ops::DerefMut for Locked<'_, S> {
    fn deref_mut(&mut self) -> &mut SessionState<S> {
        &mut self.state
    }
}

impl<S: BlobStore> Drop for Locked<'_, S> {
    fn drop(&mut self) {
        *self.session.snapshot.lock() = self.state.snapshot();
    }
}

impl<S: BlobStore> SessionState<S> {
    fn snapshot(&self) -> StatSnapshot {
        StatSnapshot {
            size_bytes: self.contents.size_bytes(),
            attributes: self.attributes,
            changed: self.changed,
            key: self.target.key.clone(),
            has_name: !self.is_unlinked,
            is_unfinished: self.is_changing,
            stored: self.stored,
            uncommitted: match (self.is_settled(), self.only_grew()) {
                (true, _) => Uncommitted::Nothing,
                (false, true) => Uncommitted::Appends,
                (false, false) => Uncommitted::Overwrites,
            },
        }
    }
}
