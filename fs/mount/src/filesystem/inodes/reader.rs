//! The state of a read-only handle.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};

use cairn_proto::ids::BlobId;
use nix::unistd::{SysconfVar, sysconf};
use parking_lot::Mutex;

use crate::filesystem::posix::Inode;
use crate::filesystem::store::Blob;

/// The size of the kernel's pages, which is 4, 16 or 64 KiB on ARM. A cached read starts at a multiple of it.
static PAGE_BYTES: LazyLock<u64> = LazyLock::new(|| {
    let bytes = sysconf(SysconfVar::PAGE_SIZE).ok().flatten().and_then(|bytes| u64::try_from(bytes).ok());
    bytes.expect("Linux always reports its page size")
});
/// The number of fetches of appended data after which a reader follows the file. The kernel's read-ahead can cause the
/// first fetch while the program is still far from the end, but not a second one.
const FETCHES_BEFORE_FOLLOWING: u8 = 2;

static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

/// A read-only handle. It is either *pinned* to one version and its appends, or it *follows* changes of the file.
pub(crate) struct Reader {
    /// The thread that opened the handle, or 0.
    caller: u32,
    /// A number that is greater for a later open.
    number: u64,
    /// The kernel inode of a *guest*: a handle that was opened through one inode, and reads the version of another.
    host: OnceLock<Inode>,
    state: Mutex<ReaderState>,
}

#[allow(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct ReaderState {
    /// The handle's own instance of the blob that it opened, so that each handle has its own read-ahead.
    blob: Option<Arc<dyn Blob>>,
    role: Role,
    /// The end of the file when a read first reached it.
    first_end: Option<u64>,
    /// Whether a later read has returned bytes after `first_end`.
    has_read_appends: bool,
    /// Whether the handle holds a lock but could not be moved to the current version, or has lost its version.
    is_stale: bool,
    /// The end of the uncommitted appends that the handle has read.
    provisional_end: u64,
    /// Whether those bytes have moved, so that the handle's offset has lost its meaning.
    has_lost_position: bool,
    /// Whether `fstat` by the opening thread reports the kernel inode instead of the file's number.
    is_renumbered: bool,
    /// Whether its process has locked through another handle, so that it must see this mount's overwrites.
    is_of_lock_holder: bool,
}

#[derive(Clone, Copy)]
enum Role {
    Pinned {
        /// The end of the file as far as this handle has fetched it.
        end: u64,
        appends_fetched: u8,
    },
    /// The reader follows this mount's writers. It moves to another client's overwrite only when a lock is acquired.
    FollowsMount {
        /// The last commit when the handle was opened, if the write session had nothing uncommitted.
        opened_at: Option<BlobId>,
    },
    /// The reader has followed appends or began with an empty file, and now follows every change.
    FollowsAll,
}

impl Role {
    /// Returns the role of a reader of a committed version. An empty one has no bytes that a pin could keep.
    fn at(version: &dyn Blob) -> Self {
        match version.entry().size_bytes {
            0 => Self::FollowsAll,
            end => Self::Pinned { end, appends_fetched: 0 },
        }
    }
}

impl Reader {
    /// Creates a reader that is pinned to `blob`, unless that is empty.
    pub(crate) fn pinned(blob: Arc<dyn Blob>, caller: u32) -> Arc<Self> {
        let role = Role::at(blob.as_ref());
        Self::new(Some(blob), role, caller)
    }

    /// Creates a reader of a file that is being written on this mount. `opened_at` is the last commit, unless there are
    /// uncommitted changes.
    pub(crate) fn following(opened_at: Option<BlobId>, caller: u32) -> Arc<Self> {
        Self::new(None, Role::FollowsMount { opened_at }, caller)
    }

    fn new(blob: Option<Arc<dyn Blob>>, role: Role, caller: u32) -> Arc<Self> {
        Arc::new(Self {
            caller,
            number: NEXT_NUMBER.fetch_add(1, Ordering::Relaxed),
            host: OnceLock::new(),
            state: Mutex::new(ReaderState {
                blob,
                role,
                first_end: None,
                has_read_appends: false,
                is_stale: false,
                provisional_end: 0,
                has_lost_position: false,
                is_renumbered: false,
                is_of_lock_holder: false,
            }),
        })
    }

    pub(super) fn is_opened_by(&self, caller: u32) -> bool {
        caller != 0 && self.caller == caller
    }

    pub(crate) const fn caller(&self) -> u32 {
        self.caller
    }

    pub(super) const fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn is_guest(&self) -> bool {
        self.host.get().is_some()
    }

    pub(super) fn is_guest_of(&self, inode: Inode) -> bool {
        self.host.get() == Some(&inode)
    }

    pub(crate) fn make_guest_of(&self, inode: Inode) {
        self.host.get_or_init(|| inode);
    }

    pub(crate) fn is_pinned(&self) -> bool {
        matches!(self.state.lock().role, Role::Pinned { .. })
    }

    /// Makes the handle follow this mount's writers from now on.
    pub(crate) fn unpin(&self) {
        self.state.lock().role = Role::FollowsMount { opened_at: None };
    }

    /// Returns true if the handle moves to the new version when another client overwrites the file.
    pub(super) fn follows_all(&self) -> bool {
        matches!(self.state.lock().role, Role::FollowsAll)
    }

    /// Pins the handle if its write session ends with the commit that the handle was opened at. The kernel releases a
    /// writable handle after `close` has returned, so an open that follows the `close` may still find the session.
    pub(super) fn pin_if_opened_at(&self, last_commit: &dyn Blob) {
        let (mut state, entry) = (self.state.lock(), last_commit.entry());
        if matches!(state.role, Role::FollowsMount { opened_at: Some(blob) } if blob == entry.blob) {
            state.role = Role::at(last_commit);
        }
    }

    /// Pins a handle that follows this mount's writers to `version`, or makes it stale if that is gone. A handle that has
    /// read appends keeps following.
    pub(super) fn keep_version(&self, version: Option<&dyn Blob>) {
        let mut state = self.state.lock();
        if matches!(state.role, Role::FollowsMount { .. }) && !state.has_read_appends {
            match version {
                Some(blob) => state.role = Role::at(blob),
                None => state.is_stale = true,
            }
        }
    }

    /// Records that a request for `requested` bytes at `offset` returned `returned` bytes. Unpins a handle that follows
    /// appends.
    pub(crate) fn note_read(&self, offset: u64, requested: usize, returned: usize) {
        let mut state = self.state.lock();
        let new_end = offset + returned as u64;
        if returned < requested {
            let first_end = *state.first_end.get_or_insert(new_end);
            state.has_read_appends |= returned > 0 && new_end > first_end;
        }
        let Role::Pinned { end, appends_fetched } = state.role else { return };
        let starts_in_last_page = offset.saturating_add(*PAGE_BYTES) > end;
        if !starts_in_last_page || new_end <= end || returned == requested {
            return;
        }
        let appends_fetched = appends_fetched + 1;
        // Read-ahead never starts at the first page.
        state.role = if offset == 0 || appends_fetched == FETCHES_BEFORE_FOLLOWING {
            Role::FollowsAll
        } else {
            Role::Pinned { end: new_end, appends_fetched }
        };
    }

    /// Returns the handle's own blob if it has the same bytes as `shown` up to `end`; otherwise `shown`.
    pub(super) fn own_blob_or(&self, shown: &Arc<dyn Blob>, end: u64) -> Arc<dyn Blob> {
        let state = self.state.lock();
        let has_same_bytes = |own: &&Arc<dyn Blob>| {
            let (own, shown) = (own.entry(), shown.entry());
            own.blob == shown.blob || (shown.begins_with(&own) && end <= own.size_bytes)
        };
        Arc::clone(state.blob.as_ref().filter(has_same_bytes).unwrap_or(shown))
    }

    /// Releases the handle's own blob, so that the masters can collect an overwritten version.
    pub(super) fn release_blob(&self) {
        let mut state = self.state.lock();
        (state.blob, state.provisional_end) = (None, 0);
    }

    pub(crate) fn is_stale(&self) -> bool {
        let state = self.state.lock();
        state.is_stale || state.has_lost_position
    }

    pub(super) fn record_provisional_read(&self, end: u64) {
        let mut state = self.state.lock();
        state.provisional_end = state.provisional_end.max(end);
    }

    /// Records that the uncommitted bytes from the offset `from` on have moved. Returns true if the handle has read some,
    /// and is therefore stale from now on.
    pub(super) fn record_move(&self, from: u64) -> bool {
        let mut state = self.state.lock();
        let has_read_them = std::mem::take(&mut state.provisional_end) > from;
        state.has_lost_position |= has_read_them;
        has_read_them
    }

    pub(crate) fn set_stale(&self, is_stale: bool) {
        self.state.lock().is_stale = is_stale;
    }

    pub(super) fn is_of_lock_holder(&self) -> bool {
        self.state.lock().is_of_lock_holder
    }

    pub(crate) fn mark_lock_holder(&self) {
        self.state.lock().is_of_lock_holder = true;
    }

    pub(super) fn is_renumbered(&self) -> bool {
        self.state.lock().is_renumbered
    }

    pub(super) fn renumber(&self) {
        self.state.lock().is_renumbered = true;
    }
}
