//! One kernel inode, and the rules for changing the version that it shows.

use std::sync::Arc;

use cairn_proto::ids::BlobId;
use cairn_proto::records::{ChangeTime, Key, KeyEntry};

use crate::filesystem::inodes::pages::{KernelPages, extends};
use crate::filesystem::posix::{FileAttributes, FsError, Inode};
use crate::filesystem::store::Blob;
use crate::filesystem::writing::{Moves, WriteSession};

/// The version of a file that an inode shows.
#[derive(Clone)]
pub(crate) enum InodeFile {
    /// A committed version.
    Committed {
        /// The key of the file.
        key: Key,
        /// The version.
        entry: KeyEntry,
    },
    /// A write session, including one that has failed or whose file was unlinked.
    Session(Arc<WriteSession>),
}

/// The result of switching an inode to a committed version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VersionSwitch {
    /// The inode shows the requested version, or a later version that extends it.
    Done {
        /// Whether the inode showed a longer version before.
        has_shrunk: bool,
    },
    /// The inode has readers, so the version must be opened first.
    NeedsBlob,
    /// A pinned reader or a writer still needs the inode's current version.
    Occupied,
}

/// The reason for switching an inode to another version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SwitchCause {
    /// A lookup, `stat`, open or read.
    Access,
    /// A lock was granted. Only this moves readers that follow this mount to another client's overwrite.
    Lock,
}

#[allow(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(super) struct InodeRecord {
    /// The kernel's lookup count for this inode.
    pub(super) lookups: u64,
    /// The first inode of the file's family.
    pub(super) home: Inode,
    /// The key that last resolved to this inode.
    pub(super) named: Option<Key>,
    /// Whether this is the inode of its file that the kernel got last for a name.
    pub(super) has_entry: bool,
    pub(super) node: InodeFile,
    /// The latest change time that the store has reported for the file.
    pub(super) changed: ChangeTime,
    /// A blob of the file and the size of its holes, as the store last reported them.
    pub(super) holes: Option<(BlobId, u64)>,
    pub(super) pages: KernelPages,
    /// The number of the session's moves for which `pages` has been marked.
    marked_moves: u64,
    /// The number of the session's shortening moves that the last lookup has reported.
    reported_cuts: u64,
    /// The number of those that the kernel's length is known to reflect.
    confirmed_cuts: u64,
    /// Whether a lock was requested through this inode.
    pub(super) was_locked: bool,
    /// Whether another client has taken a name from the file while it was open.
    pub(super) has_moved: bool,
    /// Whether this mount has begun to overwrite the file under another inode since this one last switched.
    pub(super) misses_writes: bool,
    /// The latest known commit of the file, if the inode did not show it at that time.
    pub(super) latest: Option<Box<KeyEntry>>,
}

impl InodeFile {
    pub(crate) fn key(&self) -> Key {
        match self {
            Self::Committed { key, .. } => key.clone(),
            Self::Session(session) => session.key(),
        }
    }

    /// Returns the entry of a committed version, or `None` for a write session.
    pub(super) const fn entry(&self) -> Option<KeyEntry> {
        match self {
            Self::Committed { entry, .. } => Some(*entry),
            Self::Session(_) => None,
        }
    }

    fn moves(&self) -> Moves {
        match self {
            Self::Committed { .. } => Moves::default(),
            Self::Session(session) => session.moves(),
        }
    }

    /// Returns true if this is a version of the file identified by `home`.
    pub(crate) fn is_of(&self, home: Inode) -> bool {
        match self {
            Self::Committed { entry, .. } => Inode::of_file(entry.file) == Ok(home),
            Self::Session(session) => session.shown_inode() == home,
        }
    }

    pub(crate) fn is_session(&self, session: &WriteSession) -> bool {
        matches!(self, Self::Session(own) if own.number() == session.number())
    }

    /// Returns true if the contents still begin with all bytes of `old`.
    pub(super) fn extends(&self, old: &KeyEntry) -> bool {
        let base = match self {
            Self::Committed { entry, .. } => Some(*entry),
            Self::Session(session) => session.extended_commit(),
        };
        base.is_some_and(|base| extends(&base, old))
    }
}

impl InodeRecord {
    pub(super) fn new(home: Inode, node: InodeFile) -> Self {
        Self {
            lookups: 0,
            home,
            named: None,
            has_entry: false,
            node,
            changed: ChangeTime::default(),
            holes: None,
            pages: KernelPages::default(),
            marked_moves: 0,
            reported_cuts: 0,
            confirmed_cuts: 0,
            was_locked: false,
            has_moved: false,
            misses_writes: false,
            latest: None,
        }
    }

    pub(super) fn file_attributes(&self, inode: Inode) -> Result<FileAttributes, FsError> {
        let file = match &self.node {
            InodeFile::Committed { entry, .. } => FileAttributes::from_stamped(&(*entry).into())?,
            InodeFile::Session(session) => session.file_attributes(),
        };
        let holes = self.holes.filter(|(blob, _)| self.node.entry().is_some_and(|entry| entry.blob == *blob));
        let hole_bytes = holes.map_or(file.hole_bytes, |(_, bytes)| bytes);
        Ok(FileAttributes { inode, hole_bytes, changed: file.changed.max(self.changed), ..file })
    }

    /// Returns attributes that are safe to report without dropping pages first, because the length matches the cached
    /// pages.
    pub(super) fn uncached_attributes(&self, inode: Inode) -> Result<FileAttributes, FsError> {
        let file = self.file_attributes(inode)?;
        let stale = self.pages.stale().filter(|_| self.pages.are_in_use());
        let size_bytes = stale.map_or(file.size_bytes, |stale| stale.size_before);
        let hole_bytes = if size_bytes == file.size_bytes { file.hole_bytes } else { 0 };
        Ok(FileAttributes { size_bytes, hole_bytes, is_committed: false, ..file })
    }

    pub(super) fn size_bytes(&self) -> u64 {
        match &self.node {
            InodeFile::Committed { entry, .. } => entry.size_bytes,
            InodeFile::Session(session) => session.file_attributes().size_bytes,
        }
    }

    /// Returns the committed version that the inode shows, if `session` has exactly those contents.
    pub(super) fn shown_commit_of(&self, session: &WriteSession) -> Option<KeyEntry> {
        self.node.entry().filter(|shown| Some(shown.blob) == session.clean_commit())
    }

    /// Returns true if a program can change the pages without a request.
    pub(super) fn may_be_dirty(&self) -> bool {
        self.node.entry().is_none() && self.pages.has_mapping_writers()
    }

    /// Marks the kernel's length as too small if the session has moved to another client's version since the last call.
    pub(super) fn mark_short_if_moved(&mut self) {
        let moves = self.node.moves().all;
        if std::mem::replace(&mut self.marked_moves, moves) < moves {
            self.pages.mark_short();
        }
    }

    /// Shows `node`, whose length the kernel may not know if it lacks that of the former one.
    fn set_node(&mut self, node: InodeFile) {
        self.mark_short_if_moved();
        let Moves { all, shortening } = node.moves();
        (self.marked_moves, self.reported_cuts, self.confirmed_cuts) = (all, shortening, shortening);
        self.node = node;
    }

    /// Returns true if the session has moved to a shorter version, and the kernel may have discarded that length.
    pub(super) fn may_be_too_long(&self) -> bool {
        self.node.moves().shortening > self.confirmed_cuts
    }

    /// Records that a lookup is about to report the session's length.
    pub(super) fn report_length(&mut self) {
        self.reported_cuts = self.node.moves().shortening;
    }

    /// Records that the kernel has accepted the length from the last lookup.
    pub(super) const fn confirm_length(&mut self) {
        self.confirmed_cuts = self.reported_cuts;
    }

    /// Returns true if a listing must not switch this inode to the `listed` version.
    pub(super) fn ignores_listed(&self, listed: &KeyEntry) -> bool {
        let Some(known) = self.node.entry() else { return true };
        let is_unsettled = known.blob != listed.blob || self.pages.stale().is_some();
        known.serial > listed.serial || (self.pages.has_handles() && is_unsettled)
    }

    /// Returns true if neither the kernel nor a write session needs the record.
    pub(super) fn is_unused(&self, inode: Inode) -> bool {
        let is_written =
            matches!(&self.node, InodeFile::Session(session) if !session.has_ended() && session.inode() == inode);
        self.lookups == 0 && !self.pages.has_handles() && !is_written
    }

    pub(super) fn has_key(&self, expected: &Key) -> bool {
        !matches!(&self.node, InodeFile::Committed { key, .. } if key != expected)
    }

    /// Sets the key of a committed version. Returns the key that previously resolved to this inode, if it differs.
    pub(super) fn set_key(&mut self, new: &Key) -> Option<Key> {
        if let InodeFile::Committed { key, .. } = &mut self.node {
            key.clone_from(new);
        }
        self.named.take_if(|named| named != new)
    }

    /// Returns true if the inode may switch to another version. It may not while a failed writer can still modify its
    /// cached pages.
    fn is_replaceable(&self) -> bool {
        match &self.node {
            InodeFile::Committed { .. } => true,
            InodeFile::Session(session) => {
                (session.has_ended() || session.has_failed()) && !self.pages.has_cached_writers()
            }
        }
    }

    /// Switches the inode to the committed version `new`. `blob` is that version, if it is open.
    pub(super) fn show(
        &mut self,
        key: &Key,
        new: KeyEntry,
        blob: Option<&Arc<dyn Blob>>,
        cause: SwitchCause,
    ) -> VersionSwitch {
        if let InodeFile::Committed { entry, .. } = &mut self.node {
            let is_same = entry.blob == new.blob;
            // The first reader can only read from the blob that it opened.
            let is_late = entry.begins_with(&new) && (blob.is_none() || self.pages.blob().is_some());
            if is_same || is_late {
                *entry = if is_same { new } else { *entry };
                if self.pages.blob().is_none() {
                    self.pages.set_blob(blob.cloned());
                }
                return VersionSwitch::Done { has_shrunk: false };
            }
        }
        let is_kept =
            cause == SwitchCause::Access && self.pages.retained_version().is_some_and(|kept| !extends(&new, &kept));
        if is_kept || !self.accepts(Some(&new)) {
            return VersionSwitch::Occupied;
        }
        if blob.is_none() && !self.pages.readers().is_empty() {
            return VersionSwitch::NeedsBlob;
        }
        let has_shrunk = self.switch(InodeFile::Committed { key: key.clone(), entry: new }, Some(&new), blob);
        VersionSwitch::Done { has_shrunk }
    }

    /// Returns true if the inode may switch to contents that begin with `base`. `None` means unrelated contents.
    pub(super) fn accepts(&self, base: Option<&KeyEntry>) -> bool {
        self.is_replaceable()
            && self.pages.pinned().is_none_or(|pinned| base.is_some_and(|base| extends(base, &pinned)))
    }

    /// Switches the inode to `node`, whose contents begin with `base`, and marks the changed pages as stale. Returns
    /// true if the file got shorter.
    pub(super) fn switch(&mut self, node: InodeFile, base: Option<&KeyEntry>, blob: Option<&Arc<dyn Blob>>) -> bool {
        let (known, size_before) = (self.node.entry(), self.size_bytes());
        // A session under a pinned reader only appends, so the pinned bytes are still in the pages.
        let kept = known.or_else(|| self.pages.pinned()).filter(|old| base.is_some_and(|base| extends(base, old)));
        self.set_node(node);
        self.misses_writes = false;
        let size_bytes = self.size_bytes();
        match kept {
            Some(old) if known.is_some() && old.size_bytes == size_bytes => {}
            Some(old) => self.pages.mark_stale(old.size_bytes, size_before),
            None => {
                self.pages.release_blobs();
                self.pages.mark_stale(0, size_before);
            }
        }
        if size_bytes > size_before {
            self.pages.mark_short();
        }
        if blob.is_some() {
            self.pages.set_blob(blob.cloned());
        }
        self.pages.set_foreign_length(false);
        self.pages.readers().iter().for_each(|reader| reader.set_stale(false));
        size_bytes < size_before
    }

    /// Switches the inode from a session back to the version that a reader is pinned to. Returns false if no reader is
    /// pinned.
    pub(super) fn revert_to_pinned(&mut self) -> bool {
        let Some(entry) = self.pages.pinned() else { return false };
        self.pages.mark_stale(entry.size_bytes, entry.size_bytes);
        self.set_node(InodeFile::Committed { key: self.node.key(), entry });
        true
    }

    /// Switches the inode from an ended session to its last commit. `left` holds that commit, and whether the cached
    /// pages are known to match it. Returns false if the inode shows a different version afterwards.
    pub(super) fn end_session(&mut self, key: Key, left: Option<(KeyEntry, bool)>) -> bool {
        let is_left = |blob: &&Arc<dyn Blob>| left.is_some_and(|(entry, _)| entry.blob == blob.entry().blob);
        let blob = self.pages.blob().filter(is_left).cloned();
        if blob.is_none() && self.revert_to_pinned() {
            return false;
        }
        let Some((entry, are_pages_right)) = left else { return false };
        if !are_pages_right {
            self.pages.mark_stale(0, self.size_bytes());
        }
        if let Some(blob) = &blob {
            self.pages.readers().iter().for_each(|reader| reader.pin_if_opened_at(blob.as_ref()));
        }
        self.pages.set_blob(blob);
        self.set_node(InodeFile::Committed { key, entry });
        true
    }

    /// Makes the readers use `blob`, the last commit of this inode's session. Returns false if a pinned reader needs a
    /// different version.
    pub(super) fn set_reader_blob(&mut self, blob: &Arc<dyn Blob>) -> bool {
        let fits = self.pages.pinned().is_none_or(|pinned| extends(&blob.entry(), &pinned));
        if fits {
            self.pages.set_blob(Some(Arc::clone(blob)));
        }
        fits
    }
}
