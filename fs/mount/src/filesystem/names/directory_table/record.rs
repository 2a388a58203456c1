use cairn_client::{DirectoryTouch, FoundDirectory};
use cairn_proto::records::{Attributes, ChangeTime, DEFAULT_OWNER, StampedEntry};

use super::DirectoryStamp;
use crate::filesystem::names::directory_path::DirectoryPath;
use crate::filesystem::posix::{FileAttributes, Inode};

const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;
/// The time for which a stored modification time also stands for later changes, in a directory that was idle. Each time
/// that is stored costs a request and adds a version to the marker's history, so this doubles while the changes continue.
const FIRST_RESOLUTION_NS: u64 = NANOSECONDS_PER_SECOND / 20;
/// The limit of that resolution. It also applies to the command that has created the directory.
const LAST_RESOLUTION_NS: u64 = NANOSECONDS_PER_SECOND;

/// The relation between a directory's inode and its path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DirectoryState {
    /// The store has a key with the directory's prefix.
    Stored,
    /// The directory had no marker, and its last key is gone. Programs that are in it can still use it.
    Emptied,
    /// The directory has been removed.
    Removed,
    /// The path no longer leads to the directory, and no other path is known.
    Detached,
}

/// The knowledge of a mount about one directory.
#[derive(Debug, Clone)]
pub(crate) struct DirectoryRecord {
    /// The current path, or the last one if the directory is removed or detached.
    pub(crate) path: DirectoryPath,
    pub(crate) state: DirectoryState,
    pub(crate) marker: Option<StampedEntry>,
    /// Whether the directory stays visible when it is emptied, because this mount could not write its marker.
    pub(crate) is_kept: bool,
    /// The time at which this mount last saw a name added or removed.
    pub(super) modified: Option<ChangeTime>,
    /// The latest value of `modified` that is to be stored in the marker.
    pub(super) published: Option<ChangeTime>,
    /// This host's clock at the last change that set `published`, which is later if another host's clock is ahead.
    pub(super) published_at: ChangeTime,
    /// The time for which `published` stands for later changes.
    pub(super) resolution_ns: u64,
    /// The command that created the directory through this mount.
    pub(crate) created_by: Option<u64>,
    /// The time at which the watch reported a name that a listing lacked, or at which the directory was found without a
    /// marker. It lasts until the marker changes.
    pub(super) noticed: Option<ChangeTime>,
    /// The change time that the directory had at its last listing, and the log index that the listing includes.
    pub(super) listed: Option<(ChangeTime, u64)>,
    pub(super) lookups: u64,
    /// The stamp of the latest response that the record reflects.
    pub(super) verified_at: DirectoryStamp,
    /// The stamp of the latest change by another client that may concern the directory.
    pub(super) outdated_at: DirectoryStamp,
    /// The stamp of this mount's latest change of the directory.
    pub(super) changed_here_at: DirectoryStamp,
}

impl DirectoryRecord {
    pub(super) fn new(path: DirectoryPath, now: DirectoryStamp) -> Self {
        Self {
            path,
            state: DirectoryState::Stored,
            marker: None,
            is_kept: false,
            modified: None,
            published: None,
            published_at: ChangeTime::default(),
            resolution_ns: 0,
            created_by: None,
            noticed: None,
            listed: None,
            lookups: 0,
            verified_at: DirectoryStamp::default(),
            outdated_at: now,
            changed_here_at: DirectoryStamp::default(),
        }
    }

    pub(crate) const fn was_listed(&self) -> bool {
        self.listed.is_some()
    }

    /// Returns true if no change has been reported since the record was last compared with the store.
    pub(crate) fn is_verified(&self) -> bool {
        self.verified_at >= self.outdated_at
    }

    /// Returns true if `found` shows that the directory is gone or that its path belongs to another one.
    pub(crate) fn is_replaced_by(&self, found: Option<FoundDirectory>) -> bool {
        self.has_other_marker(found.and_then(|found| found.marker).map(|marker| marker.entry.file))
    }

    /// Returns true if the directory has a marker whose file number is not `number`.
    pub(super) fn has_other_marker(&self, number: Option<u64>) -> bool {
        self.marker.is_some_and(|own| number != Some(own.entry.file))
    }

    pub(super) fn update(&mut self, found: Option<FoundDirectory>, stamp: DirectoryStamp) {
        self.state = if found.is_some() { DirectoryState::Stored } else { DirectoryState::Emptied };
        let marker = found.and_then(|found| found.marker);
        if marker.map(|marker| marker.changed) != self.marker.map(|marker| marker.changed) {
            self.noticed = None;
        }
        self.marker = marker;
        self.verified_at = stamp;
    }

    pub(super) fn set_own_marker(&mut self, marker: StampedEntry) {
        (self.marker, self.noticed) = (Some(marker), None);
        self.modified.take_if(|modified| *modified <= marker.changed);
        if self.state == DirectoryState::Emptied {
            self.state = DirectoryState::Stored;
        }
    }

    /// Returns the directory's change time.
    pub(crate) fn changed(&self) -> ChangeTime {
        self.marker.map(|marker| marker.changed).max(self.modified).max(self.noticed).unwrap_or_default()
    }

    /// Returns `time` if the marker does not reflect it yet.
    fn if_newer(&self, time: Option<ChangeTime>) -> Option<ChangeTime> {
        time.filter(|time| self.marker.is_none_or(|marker| marker.changed < *time))
    }

    /// Records that `command` added or removed a name at `now`. The time is stored immediately or never, because a time that
    /// is stored after its writer has exited looks like another change.
    pub(super) fn modify(&mut self, now: ChangeTime, command: u64) {
        if self.modified.is_none_or(|last| now.0.saturating_sub(last.0) >= LAST_RESOLUTION_NS) {
            self.resolution_ns = 0;
        }
        self.modified = Some(now.after(self.changed()));
        let of_marker = self.marker.and_then(|marker| modification_time(&marker.entry.attributes));
        let stored = self.if_newer(self.published).map(|_| self.published_at).or(of_marker);
        let least = if self.created_by == Some(command) { LAST_RESOLUTION_NS } else { FIRST_RESOLUTION_NS };
        if stored.is_none_or(|stored| stored.0.abs_diff(now.0) >= self.resolution_ns.max(least)) {
            (self.published, self.published_at) = (self.modified, now);
            self.resolution_ns = (2 * self.resolution_ns).clamp(FIRST_RESOLUTION_NS, LAST_RESOLUTION_NS);
        }
    }

    /// Records a listing that includes all changes up to the log index `index`.
    pub(super) fn record_listing(&mut self, index: u64) {
        self.listed = Some((self.changed(), index));
    }

    /// Records that another client has added or removed a name at the log index `index`. That client may store no time,
    /// but a program that has listed the directory must see one change. Returns true if the time has changed.
    pub(super) fn notice(&mut self, index: u64, now: ChangeTime) -> bool {
        let is_missed = self.listed.is_some_and(|(changed, listed)| changed == self.changed() && listed < index);
        if is_missed {
            self.noticed = Some(now.after(self.changed()));
        }
        is_missed
    }

    /// Returns the request that stores the modification time in the marker, if one is needed.
    pub(super) fn touch(&self) -> Option<DirectoryTouch> {
        let marker = self.marker.filter(|_| self.state == DirectoryState::Stored)?;
        Some(DirectoryTouch {
            marker: self.path.marker()?,
            file: marker.entry.file,
            time: self.if_newer(self.published)?,
        })
    }

    /// Returns the attributes that the marker would have if it were written now. `defaults` apply if there is none.
    pub(crate) fn stored_attributes(&self, defaults: Attributes) -> Attributes {
        let stored = self.marker.map_or(defaults, |marker| marker.entry.attributes);
        self.if_newer(self.modified.max(self.noticed)).map_or(stored, |ChangeTime(time)| Attributes {
            mtime_seconds: (time / NANOSECONDS_PER_SECOND).cast_signed(),
            mtime_nanoseconds: u32::try_from(time % NANOSECONDS_PER_SECOND).expect("the remainder is below 10^9"),
            ..stored
        })
    }

    /// Returns the attributes that programs see.
    pub(crate) fn file_attributes(&self, inode: Inode, defaults: Attributes) -> FileAttributes {
        let stored = self.stored_attributes(defaults);
        let or_default = |id, default| if id == DEFAULT_OWNER { default } else { id };
        let (uid, gid) = (or_default(stored.uid, defaults.uid), or_default(stored.gid, defaults.gid));
        FileAttributes {
            inode,
            shown_inode: inode,
            size_bytes: 0,
            hole_bytes: 0,
            attributes: Attributes { uid, gid, ..stored },
            changed: self.changed(),
            has_name: self.state != DirectoryState::Removed,
            is_committed: inode == Inode::ROOT || self.is_verified(),
            // Invalidating the name of a directory would make `getcwd` fail inside it, so names expire instead.
            is_watched: false,
        }
    }
}

/// Returns `None` for a time that no change can have.
fn modification_time(attributes: &Attributes) -> Option<ChangeTime> {
    let whole = u64::try_from(attributes.mtime_seconds).ok()?.checked_mul(NANOSECONDS_PER_SECOND)?;
    whole.checked_add(attributes.mtime_nanoseconds.into()).map(ChangeTime)
}
