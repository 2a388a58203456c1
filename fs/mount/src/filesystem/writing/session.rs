//! Write sessions. A session covers one file on this mount, from its first writable open to the release of its last
//! writable handle. The session decides when to commit, and [`Contents`] holds the data.

mod attributes;
mod commits;
mod conflicts;
mod data;
mod deletion;
mod handles;
mod late_commits;
mod limits;
mod linked_data;
mod losses;
mod phase;
mod progress;
mod queueing;
mod recodings;
mod resumption;
mod saves;
mod uncommitted;

use std::sync::Arc;
use std::time::SystemTime;

use cairn_client::{Anchor, KeyReservation, Precondition, RequestContext};
use cairn_proto::Origin;
use cairn_proto::ids::BlobId;
use cairn_proto::records::{AttributeMask, Attributes, ChangeTime, Key, KeyEntry, StampedEntry};
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, MutexGuard};
use tokio::time::Instant;

use super::contents::{CommitTarget, Contents};
use super::quota_claims::QuotaClaim;
use super::unsynced_losses::UnsyncedLosses;
use crate::filesystem::kernel::ChangeStamp;
use crate::filesystem::posix::{FileAttributes, FsError, Inode, next_change_time};
use crate::filesystem::store::Store;
use attributes::PendingUserAttributes;
use handles::HandleCounts;
use late_commits::LastWrite;
use limits::LimitFigures;
use losses::PendingChanges;
use phase::{Event, LifeCycle};
use progress::{Progress, Step};
use queueing::Completeness;
use saves::Saves;

pub(crate) use handles::HandleRole;
pub(crate) use linked_data::LinkedData;
pub(crate) use saves::SaveTerms;

/// A file that is being written. All writable handles of the file on this mount share the session.
pub(crate) struct WriteSession {
    number: u64,
    /// The inode that lookups resolve to. Changed only under the lock of the inode table.
    inode: Mutex<Inode>,
    shown_inode: Inode,
    life: Arc<LifeCycle>,
    losses: Arc<UnsyncedLosses>,
    state: AsyncMutex<SessionState>,
    name: Mutex<SessionName>,
    snapshot: Mutex<StatSnapshot>,
    handles: Mutex<HandleCounts>,
    last_write: Arc<Mutex<LastWrite>>,
    progress: Progress,
    /// The key and the time at which the session began.
    opened: (Key, SystemTime),
    /// The mount's change counter before the last comparison with the store.
    compared_at: Mutex<Option<ChangeStamp>>,
}

/// A copy of the session's state that can be read without waiting for a running operation.
#[derive(Debug, Clone)]
#[allow(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct StatSnapshot {
    size_bytes: u64,
    hole_bytes: u64,
    buffered_bytes: usize,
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
    has_accepted_changes: bool,
    moves: Moves,
    uncommitted: UncommittedChanges,
    unsaved_since: Option<Instant>,
    origin: Option<Origin>,
}

/// The number of times that a session has continued on another client's version.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Moves {
    pub(crate) all: u64,
    /// The moves to a version that replaces longer contents.
    pub(crate) shortening: u64,
}

/// The key of a session's file as far as this mount knows. It can change during an operation, which still reaches
/// the file through its anchor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SessionName {
    pub(crate) key: Key,
    /// Whether the key no longer refers to the session on this mount.
    pub(crate) is_displaced: bool,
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
#[allow(clippy::struct_excessive_bools, reason = "the flags describe the data, and are independent of the phase")]
pub(crate) struct SessionState {
    store: Arc<Store>,
    contents: Contents,
    target: CommitTarget,
    /// The key that the file had when the session began.
    opened_key: Key,
    claim: QuotaClaim,
    figures: Option<LimitFigures>,
    pending: PendingChanges,
    saves: Saves,
    completeness: Completeness,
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
    /// The file number to use if the first commit creates the file. With 0, the store chooses.
    new_file: u64,
    /// The length of the prefix that is unchanged since the last commit.
    unchanged_bytes: u64,
    moves: Moves,
    /// Whether any commit of this session did more than append.
    has_overwritten: bool,
    /// Whether the data differs from the last commit.
    is_dirty: bool,
    /// The origin of the last change of the data. Its process may have exited by the time of the commit.
    origin: Option<Origin>,
    /// The last known thread that changed the data.
    last_writer: Option<u32>,
    /// Whether the file was truncated, synced or given attributes. A flush then commits it even if it is empty.
    commits_if_empty: bool,
    /// See [`SessionName::is_displaced`].
    is_displaced: bool,
    /// Shared with [`WriteSession`], which can fail or end while an operation holds the lock.
    life: Arc<LifeCycle>,
    /// Shared with [`WriteSession`], which renews it before a write waits for the lock.
    last_write: Arc<Mutex<LastWrite>>,
    /// Changes that the inode table has not received yet.
    change: Option<ContentChange>,
    /// The lowest offset that has changed since [`SessionState::take_uncopied`].
    uncopied_from: Option<u64>,
    /// Whether an operation that modifies the data has started but not finished.
    is_changing: bool,
}

/// The initial state of a new write session.
pub(crate) struct SessionParams {
    pub(crate) contents: Contents,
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
    pub(crate) stored: Option<StampedEntry>,
}

impl SessionParams {
    /// Describes a session of an existing file. With [`Precondition::Blob`], `contents` are those of that blob.
    pub(crate) fn of_stored(
        contents: Contents,
        key: &Key,
        precondition: Precondition,
        stored: StampedEntry,
    ) -> Result<Self, FsError> {
        Ok(Self {
            contents,
            key: key.clone(),
            directory: None,
            precondition,
            reservation: None,
            attributes: stored.entry.attributes,
            shown_inode: Inode::of_file(stored.entry.file)?,
            new_file: 0,
            stored: Some(stored),
        })
    }
}

impl WriteSession {
    pub(super) fn new(
        number: u64,
        inode: Inode,
        opening: SessionParams,
        claim: QuotaClaim,
        losses: Arc<UnsyncedLosses>,
    ) -> Self {
        let SessionParams { contents, key, precondition, attributes, shown_inode, new_file, reservation, .. } = opening;
        let stored = opening.stored.map(|stored| stored.entry);
        let stored_changed = opening.stored.map_or_default(|stored| stored.changed);
        let committed = if let Precondition::Blob(blob) = precondition { Some(blob) } else { None };
        let only_appends = precondition != Precondition::Absent && (stored.is_none() || committed.is_some());
        let life = Arc::new(LifeCycle::default());
        let last_write = Arc::new(Mutex::new(LastWrite::at_open(key.clone())));
        let name = Mutex::new(SessionName { key: key.clone(), is_displaced: false });
        let anchor = stored.map(|stored| Anchor::File(stored.file)).or(opening.directory);
        let state = SessionState {
            store: Arc::clone(&contents.store),
            unchanged_bytes: contents.size_bytes(),
            moves: Moves::default(),
            has_overwritten: false,
            claim,
            figures: None,
            pending: PendingChanges::default(),
            saves: Saves::at_open(committed.is_none()),
            completeness: Completeness { awaits_close: committed.is_none(), ..Completeness::default() },
            stored,
            stored_changed,
            changed: if committed.is_some() { stored_changed } else { next_change_time(stored_changed) },
            new_file,
            contents,
            opened_key: key.clone(),
            target: CommitTarget { key, anchor, precondition, only_appends },
            attributes,
            reservation,
            own_attributes: AttributeMask::NONE,
            user_attributes: None,
            committed,
            is_dirty: committed.is_none(),
            origin: RequestContext::origin(),
            last_writer: None,
            commits_if_empty: false,
            is_displaced: false,
            life: Arc::clone(&life),
            last_write: Arc::clone(&last_write),
            change: None,
            uncopied_from: None,
            is_changing: false,
        };
        Self {
            number,
            inode: Mutex::new(inode),
            shown_inode,
            life,
            losses,
            name,
            opened: (state.opened_key.clone(), SystemTime::now()),
            snapshot: Mutex::new(state.snapshot()),
            state: AsyncMutex::new(state),
            handles: Mutex::new(HandleCounts::default()),
            last_write,
            progress: Progress::default(),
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
        self.life.check().is_err() || self.snapshot.lock().is_unfinished
    }

    /// Fails the session without waiting for the operation that is running. No commit begins afterwards.
    pub(crate) fn fail(&self, error: &FsError) {
        self.life.apply(Event::Fail(error.clone()));
        if self.snapshot.lock().has_accepted_changes {
            self.record_loss();
        }
    }

    /// Makes the next `fsync` of the file fail. A file that was never committed can get no further handle.
    fn record_loss(&self) {
        if let Some(file) = self.stored_inode() {
            self.losses.record(file, self.number);
        }
    }

    /// Returns the inode number of the last commit, which a new session of the file would show.
    pub(crate) fn stored_inode(&self) -> Option<Inode> {
        Inode::of_file(self.stored()?.file).ok()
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

    /// Locks the session's state, waiting for any running operation.
    pub(crate) async fn lock(&self) -> SessionGuard<'_> {
        self.guard(self.state.lock().await)
    }

    /// Locks the session's state, or returns `None` if an operation is running.
    pub(crate) fn try_lock(&self) -> Option<SessionGuard<'_>> {
        Some(self.guard(self.state.try_lock().ok()?))
    }

    /// Returns the last commit, or the entry that the session found at open.
    pub(crate) fn stored(&self) -> Option<KeyEntry> {
        self.snapshot.lock().stored
    }

    /// Returns the moves to other clients' versions. They change together with [`Self::stored`].
    pub(crate) fn moves(&self) -> Moves {
        self.snapshot.lock().moves
    }

    /// Returns the file's part of the row budget after its last operation.
    pub(super) fn buffered_bytes(&self) -> usize {
        self.snapshot.lock().buffered_bytes
    }

    pub(crate) fn compared_at(&self) -> Option<ChangeStamp> {
        *self.compared_at.lock()
    }

    pub(crate) fn set_compared_at(&self, stamp: ChangeStamp) {
        *self.compared_at.lock() = Some(stamp);
    }

    /// Returns true if the uncommitted changes can be reapplied on another version.
    pub(crate) fn only_appends(&self) -> bool {
        self.snapshot.lock().only_appends
    }

    /// Returns true if the session knows the attributes and the change time of `current`.
    pub(crate) fn knows_attributes_of(&self, current: &StampedEntry) -> bool {
        let snapshot = self.snapshot.lock();
        snapshot.stored.is_none_or(|stored| {
            stored.attributes == current.entry.attributes && snapshot.stored_changed >= current.changed
        })
    }

    /// Returns true if the session has no uncommitted data: it is clean, or an empty file that has no key yet.
    pub(crate) fn is_idle(&self) -> bool {
        self.clean_commit().is_some() || (self.stored().is_none() && self.file_attributes().size_bytes == 0)
    }

    pub(crate) fn name(&self) -> SessionName {
        self.name.lock().clone()
    }

    /// Changes the name. Only the session table may do so, under its lock.
    pub(crate) fn set_name(&self, name: SessionName) {
        *self.name.lock() = name;
    }

    /// Returns the anchor of the next commit, or `None` if the session has none or is unlinked.
    pub(crate) fn anchor(&self) -> Option<Anchor> {
        let snapshot = self.snapshot.lock();
        snapshot.anchor.filter(|_| snapshot.has_name)
    }

    /// Gives the locked state the current name.
    fn guard<'a>(&'a self, mut state: MutexGuard<'a, SessionState>) -> SessionGuard<'a> {
        let SessionName { key, is_displaced } = self.name();
        (state.target.key, state.is_displaced) = (key, is_displaced);
        SessionGuard { state, session: self, _step: self.begin_step() }
    }
}

/// Exclusive access to a session's state. Dropping the guard updates the snapshot that `stat` reads.
pub(crate) struct SessionGuard<'a> {
    state: MutexGuard<'a, SessionState>,
    session: &'a WriteSession,
    _step: Step<'a>,
}

impl std::ops::Deref for SessionGuard<'_> {
    type Target = SessionState;

    fn deref(&self) -> &SessionState {
        &self.state
    }
}

impl std::ops::DerefMut for SessionGuard<'_> {
    fn deref_mut(&mut self) -> &mut SessionState {
        &mut self.state
    }
}

impl Drop for SessionGuard<'_> {
    fn drop(&mut self) {
        let has_lost = self.state.settle_pending_changes();
        *self.session.snapshot.lock() = self.state.snapshot();
        if has_lost {
            self.session.record_loss();
        }
    }
}

impl SessionState {
    fn snapshot(&self) -> StatSnapshot {
        StatSnapshot {
            size_bytes: self.contents.size_bytes(),
            hole_bytes: self.hole_bytes(),
            buffered_bytes: self.contents.buffered_bytes(),
            attributes: self.attributes,
            changed: self.changed,
            anchor: self.target.anchor,
            has_name: self.life.has_name(),
            is_unfinished: self.is_changing,
            stored: self.stored,
            stored_changed: self.stored_changed,
            only_appends: self.target.only_appends,
            has_accepted_changes: self.pending.are_acknowledged,
            moves: self.moves,
            unsaved_since: self.unsaved_since(),
            origin: self.origin.clone(),
            uncommitted: match (self.is_clean(), self.has_only_appended()) {
                (true, _) => UncommittedChanges::Nothing,
                (false, true) => UncommittedChanges::Appends,
                (false, false) => UncommittedChanges::Overwrites,
            },
        }
    }

    /// Returns true if the session hides an existing file in the store that its first commit will replace.
    const fn shadows(&self) -> bool {
        self.stored.is_some() && self.committed.is_none()
    }
}
