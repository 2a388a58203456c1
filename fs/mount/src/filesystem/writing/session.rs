//! Write sessions. A session covers one file on this mount, from its first writable open to the release of its last
//! writable handle. The session decides when to commit, and [`Contents`] holds the data.

mod attributes;
mod commits;
mod handle_counts;
mod limits;
mod locking;
mod losses;
mod name;
mod newer_versions;
mod operations;
mod periodic_commits;
mod rebase;
mod reservation;
mod successor;
mod user_attributes;

use std::sync::{Arc, OnceLock};

use cairn_client::{Anchor, KeyReservation, Precondition};
use cairn_proto::ids::BlobId;
use cairn_proto::records::{AttributeMask, Attributes, ChangeTime, Key, KeyEntry};
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, MutexGuard};

use super::contents::{CommitTarget, Contents};
use super::quota_claims::QuotaClaim;
use crate::filesystem::kernel::ChangeStamp;
use crate::filesystem::posix::{FileAttributes, FsError, Inode, next_change_time};
use crate::filesystem::store::BlobStore;
use handle_counts::HandleCounts;
use limits::LimitFigures;
use losses::PendingChanges;
use user_attributes::PendingUserAttributes;

pub(crate) use handle_counts::HandleRole;
pub(crate) use name::SessionName;

/// A file that is being written. All writable handles of the file on this mount share the session.
pub(crate) struct WriteSession<S: BlobStore> {
    number: u64,
    /// The inode that lookups resolve to. Changed only under the lock of the inode table.
    inode: Mutex<Inode>,
    shown_inode: Inode,
    failure: Arc<OnceLock<FsError>>,
    state: AsyncMutex<SessionState<S>>,
    name: Mutex<SessionName>,
    snapshot: Mutex<StatSnapshot>,
    handles: Mutex<HandleCounts>,
    /// The mount's change counter before the last comparison with the store.
    compared_at: Mutex<Option<ChangeStamp>>,
}

/// A copy of the session's state that can be read without waiting for a running operation.
#[derive(Debug, Clone)]
#[allow(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct StatSnapshot {
    size_bytes: u64,
    hole_bytes: u64,
    attributes: Attributes,
    changed: ChangeTime,
    anchor: Option<Anchor>,
    has_name: bool,
    is_unfinished: bool,
    /// The last commit.
    stored: Option<KeyEntry>,
    stored_changed: ChangeTime,
    /// Whether the uncommitted changes can be reapplied on another version.
    only_appends: bool,
    has_appends_to_keep: bool,
    uncommitted: UncommittedChanges,
}

/// The kind of changes made since the last commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UncommittedChanges {
    Nothing,
    Appends,
    Overwrites,
}

/// A change to a session's data that may have made the kernel's cached pages stale.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ContentChange {
    /// The offset of the first changed byte.
    pub(crate) from: u64,
    pub(crate) size_before: u64,
    /// Whether the change modified existing bytes instead of only appending.
    pub(crate) overwrites: bool,
}

/// The mutable state of a write session.
///
/// The boolean fields are independent of each other, so they are not an enum.
#[allow(clippy::struct_excessive_bools)]
pub(crate) struct SessionState<S: BlobStore> {
    store: Arc<S>,
    contents: Contents<S>,
    target: CommitTarget,
    /// The key that the file had when the session began.
    opened_key: Key,
    claim: QuotaClaim,
    figures: Option<LimitFigures>,
    pending: PendingChanges,
    /// Keeps other clients from creating the key until the first commit of an exclusive create.
    reservation: Option<KeyReservation>,
    attributes: Attributes,
    /// The attributes that were set since the last commit and have not been sent.
    own_attributes: AttributeMask,
    /// The extended attributes that the next commit stores, if they were changed since the last one.
    user_attributes: Option<PendingUserAttributes>,
    /// The blob that the contents are based on: the last commit, or the blob that the session started from.
    committed: Option<BlobId>,
    /// The key's entry in the store as far as the session knows: its last commit, or the entry that it found at open.
    stored: Option<KeyEntry>,
    /// The change time of `stored`.
    stored_changed: ChangeTime,
    /// The change time that `stat` reports. For uncommitted changes it is never later than the time of their commit.
    changed: ChangeTime,
    /// Whether the session hides an existing file in the store that its first commit will replace.
    shadows: bool,
    /// The file number to use if the first commit creates the file. With 0, the store chooses.
    new_file: u64,
    /// The length of the prefix that is unchanged since the last commit.
    unchanged_bytes: u64,
    /// Whether any commit of this session did more than append.
    has_overwritten: bool,
    /// Whether the data differs from the last commit.
    is_dirty: bool,
    /// Whether the file was truncated, synced or given attributes. A flush then commits it even if it is empty.
    commits_if_empty: bool,
    is_unlinked: bool,
    /// See [`SessionName::is_displaced`].
    is_displaced: bool,
    /// The first error, which all later operations return. Shared with [`WriteSession`], which can set it while an
    /// operation holds the lock.
    failure: Arc<OnceLock<FsError>>,
    /// Changes that the inode table has not received yet.
    change: Option<ContentChange>,
    /// Whether an operation that modifies the data has started but not finished.
    is_changing: bool,
}

/// The initial state of a new write session.
pub(crate) struct SessionParams<S: BlobStore> {
    pub(crate) store: Arc<S>,
    pub(crate) contents: Contents<S>,
    pub(crate) key: Key,
    /// The anchor of a new file.
    pub(crate) directory: Option<Anchor>,
    pub(crate) precondition: Precondition,
    pub(crate) reservation: Option<KeyReservation>,
    pub(crate) attributes: Attributes,
    /// The inode number that programs see.
    pub(crate) shown_inode: Inode,
    /// The file number to use if the first commit creates the file. With 0, the store chooses.
    pub(crate) new_file: u64,
    /// The entry of the existing file, if there is one.
    pub(crate) stored: Option<KeyEntry>,
    /// The change time of `stored`.
    pub(crate) stored_changed: ChangeTime,
    pub(crate) committed: Option<BlobId>,
    pub(crate) shadows: bool,
}

impl<S: BlobStore> WriteSession<S> {
    pub(crate) fn new(number: u64, inode: Inode, opening: SessionParams<S>, claim: QuotaClaim) -> Self {
        let SessionParams {
            store,
            contents,
            key,
            directory,
            precondition,
            attributes,
            shown_inode,
            new_file,
            stored,
            stored_changed,
            committed,
            shadows,
            reservation,
        } = opening;
        let failure = Arc::new(OnceLock::new());
        let name = Mutex::new(SessionName { key: key.clone(), is_displaced: false });
        let anchor = stored.map(|stored| Anchor::File(stored.file)).or(directory);
        let state = SessionState {
            store,
            unchanged_bytes: contents.size_bytes(),
            has_overwritten: false,
            claim,
            figures: None,
            pending: PendingChanges::default(),
            stored,
            stored_changed,
            changed: if committed.is_some() { stored_changed } else { next_change_time(stored_changed) },
            new_file,
            contents,
            opened_key: key.clone(),
            target: CommitTarget {
                key,
                anchor,
                precondition,
                only_appends: precondition != Precondition::Absent && !shadows,
            },
            attributes,
            reservation,
            own_attributes: AttributeMask::NONE,
            user_attributes: None,
            committed,
            shadows,
            is_dirty: committed.is_none(),
            commits_if_empty: false,
            is_unlinked: false,
            is_displaced: false,
            failure: Arc::clone(&failure),
            change: None,
            is_changing: false,
        };
        Self {
            number,
            inode: Mutex::new(inode),
            shown_inode,
            failure,
            name,
            snapshot: Mutex::new(state.snapshot()),
            state: AsyncMutex::new(state),
            handles: Mutex::new(HandleCounts::default()),
            compared_at: Mutex::new(None),
        }
    }

    /// Returns a number that is unique among the mount's sessions.
    pub(crate) const fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn inode(&self) -> Inode {
        *self.inode.lock()
    }

    pub(crate) fn set_inode(&self, inode: Inode) {
        *self.inode.lock() = inode;
    }

    /// Returns the inode number that programs see.
    pub(crate) const fn shown_inode(&self) -> Inode {
        self.shown_inode
    }

    /// Returns true if `entry` is a version of the file that this session writes.
    pub(crate) fn is_of_file(&self, entry: &KeyEntry) -> bool {
        Inode::of_file(entry.file) == Ok(self.shown_inode)
    }

    /// Returns true if `entry` is the last commit in another layout.
    pub(crate) fn was_recoded_to(&self, entry: &KeyEntry) -> bool {
        self.snapshot.lock().stored.is_some_and(|stored| entry.is_recoding_of(&stored))
    }

    /// Opens the last commit in the background, so that the masters do not collect the rows that later commits reuse.
    pub(crate) fn keep_last_commit(self: Arc<Self>) {
        tokio::spawn(async move { self.lock().await.keep_last_commit().await });
    }

    /// Returns the key of the file as far as this mount knows.
    pub(crate) fn key(&self) -> Key {
        self.name.lock().key.clone()
    }

    /// Returns the file's attributes without waiting for a running operation.
    pub(crate) fn file_attributes(&self) -> FileAttributes {
        let has_failed = self.has_failed();
        let snapshot = self.snapshot.lock();
        // After a failure, readers get the last commit.
        let stored = snapshot.stored.filter(|_| has_failed);
        FileAttributes {
            inode: self.inode(),
            shown_inode: self.shown_inode,
            size_bytes: stored.map_or(snapshot.size_bytes, |entry| entry.size_bytes),
            hole_bytes: if has_failed { 0 } else { snapshot.hole_bytes },
            attributes: snapshot.attributes,
            changed: snapshot.changed,
            has_name: snapshot.has_name,
            is_committed: false,
            is_watched: false,
        }
    }

    /// Returns true if the session has failed. Its handles then get the error, and its name resolves to the last
    /// commit.
    pub(crate) fn has_failed(&self) -> bool {
        self.failure.get().is_some() || self.snapshot.lock().is_unfinished
    }

    /// Fails the session without waiting for the operation that is running. No commit begins afterwards.
    pub(crate) fn fail(&self, error: &FsError) {
        self.failure.get_or_init(|| error.clone());
    }

    /// Returns the last commit if the contents still begin with all its bytes.
    pub(crate) fn extended_commit(&self) -> Option<KeyEntry> {
        let snapshot = self.snapshot.lock();
        snapshot.stored.filter(|_| snapshot.uncommitted != UncommittedChanges::Overwrites)
    }

    /// Returns the last commit if nothing has changed since.
    pub(crate) fn clean_commit(&self) -> Option<BlobId> {
        let snapshot = self.snapshot.lock();
        snapshot.stored.filter(|_| snapshot.uncommitted == UncommittedChanges::Nothing).map(|entry| entry.blob)
    }

    /// Registers a writable handle that `caller` is opening. Returns false if the session has ended.
    pub(crate) fn add_writer(&self, caller: u32) -> bool {
        let mut handles = self.handles.lock();
        if !handles.has_ended {
            handles.writers += 1;
            handles.record_repeated_open(caller);
        }
        !handles.has_ended
    }

    /// Unregisters a writable handle. Returns true if it was the last one.
    pub(crate) fn remove_writer(&self) -> bool {
        let mut handles = self.handles.lock();
        handles.writers = handles.writers.saturating_sub(1);
        handles.writers == 0
    }

    /// Records that `caller` has repeated its open.
    pub(crate) fn record_repeated_open(&self, caller: u32) {
        self.handles.lock().record_repeated_open(caller);
    }

    /// Keeps the session alive for `caller`, whose open failed with ESTALE and will be repeated. Returns a ticket, or
    /// `None` if the session has ended.
    pub(crate) fn expect_repeated_open(&self, caller: u32, writes: bool) -> Option<u64> {
        let mut handles = self.handles.lock();
        if handles.has_ended {
            return None;
        }
        Some(handles.expect(caller, writes))
    }

    /// Returns true if the session is still waiting for `caller` to repeat its open.
    pub(crate) fn expects(&self, caller: u32) -> bool {
        self.handles.lock().expects(caller)
    }

    /// Stops waiting for the repeated open identified by `ticket`.
    pub(crate) fn stop_expecting(&self, ticket: u64) {
        self.handles.lock().stop_expecting(ticket);
    }

    /// Marks the session as used, so that its contents are committed when it ends.
    pub(crate) fn mark_opened(&self) {
        self.handles.lock().was_opened = true;
    }

    /// Returns true if the session was ever opened for writing or modified.
    pub(crate) fn was_opened(&self) -> bool {
        self.handles.lock().was_opened
    }

    /// Returns true if a writable handle is open.
    pub(crate) fn has_writers(&self) -> bool {
        self.handles.lock().writers > 0
    }

    /// Returns true if a writable handle is open or being opened.
    pub(crate) fn is_written(&self) -> bool {
        self.handles.lock().is_written()
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.handles.lock().has_ended
    }

    /// Ends the session unless it has a writer or expects a repeated open. Returns true if the session has ended.
    pub(crate) fn end_if_unused(&self) -> bool {
        let mut handles = self.handles.lock();
        if handles.is_unused() {
            handles.has_ended = true;
        }
        handles.has_ended
    }

    /// Ends the session even if it has writers.
    pub(crate) fn end(&self) {
        self.handles.lock().has_ended = true;
    }

    /// Locks the session's state, waiting for any running operation.
    pub(crate) async fn lock(&self) -> SessionGuard<'_, S> {
        self.guard(self.state.lock().await)
    }

    /// Locks the session's state, or returns `None` if an operation is running.
    pub(crate) fn try_lock(&self) -> Option<SessionGuard<'_, S>> {
        Some(self.guard(self.state.try_lock().ok()?))
    }
}

/// Exclusive access to a session's state. Dropping the guard updates the snapshot that `stat` reads.
pub(crate) struct SessionGuard<'a, S: BlobStore> {
    state: MutexGuard<'a, SessionState<S>>,
    session: &'a WriteSession<S>,
}

impl<S: BlobStore> std::ops::Deref for SessionGuard<'_, S> {
    type Target = SessionState<S>;

    fn deref(&self) -> &SessionState<S> {
        &self.state
    }
}

impl<S: BlobStore> std::ops::DerefMut for SessionGuard<'_, S> {
    fn deref_mut(&mut self) -> &mut SessionState<S> {
        &mut self.state
    }
}

impl<S: BlobStore> Drop for SessionGuard<'_, S> {
    fn drop(&mut self) {
        self.state.settle_pending_changes();
        *self.session.snapshot.lock() = self.state.snapshot();
    }
}

impl<S: BlobStore> SessionState<S> {
    fn snapshot(&self) -> StatSnapshot {
        StatSnapshot {
            size_bytes: self.contents.size_bytes(),
            hole_bytes: self.hole_bytes(),
            attributes: self.attributes,
            changed: self.changed,
            anchor: self.target.anchor,
            has_name: !self.is_unlinked,
            is_unfinished: self.is_changing,
            stored: self.stored,
            stored_changed: self.stored_changed,
            only_appends: self.target.only_appends,
            has_appends_to_keep: self.has_appends_to_keep(),
            uncommitted: match (self.is_clean(), self.has_only_appended()) {
                (true, _) => UncommittedChanges::Nothing,
                (false, true) => UncommittedChanges::Appends,
                (false, false) => UncommittedChanges::Overwrites,
            },
        }
    }
}
