//! One kernel inode, and the rules for changing the version that it shows.

use std::sync::Arc;

use cairn_proto::records::{ChangeTime, Key, KeyEntry};

use crate::filesystem::attributes::FileAttributes;
use crate::filesystem::blob_store::{BlobStore, OpenBlob};
use crate::filesystem::kernel_pages::{KernelPages, extends};
use crate::filesystem::session::WriteSession;
use crate::filesystem::{FsError, Inode};

/// The version of a file that an inode shows.
pub(crate) enum InodeFile<S: BlobStore> {
    /// A committed version.
    Committed {
        /// The key of the file.
        key: Key,
        /// The version.
        entry: KeyEntry,
    },
    /// A file that is being written, or one that failed or lost its name while it was.
    Session(Arc<WriteSession<S>>),
}

/// The result of asking an inode to show a committed version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VersionSwitch {
    /// The inode shows that version, or a later one that extends it.
    Done {
        /// Whether the inode showed a longer version before.
        has_shrunk: bool,
    },
    /// The inode has readers, so the version must be opened first.
    NeedsBlob,
    /// A pinned reader or a writer needs other bytes under this inode.
    Occupied,
}

/// Why an inode is asked to show another version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// A lookup, `stat`, open or read.
    Access,
    /// A lock was granted. Only this moves readers that follow this mount to another client's overwrite.
    Lock,
}

pub(super) struct InodeRecord<S: BlobStore> {
    /// Lookups that the kernel has not forgotten.
    pub(super) lookups: u64,
    /// The first inode of the file's family.
    pub(super) home: Inode,
    /// The key that last led to this inode.
    pub(super) named: Option<Key>,
    pub(super) node: InodeFile<S>,
    /// The latest change time that the store has reported for the file.
    pub(super) changed: ChangeTime,
    pub(super) pages: KernelPages<S::Blob>,
    /// Whether a lock was requested through this inode.
    pub(super) was_locked: bool,
}

impl<S: BlobStore> Clone for InodeFile<S> {
    fn clone(&self) -> Self {
        match self {
            Self::Committed { key, entry } => Self::Committed { key: key.clone(), entry: *entry },
            Self::Session(session) => Self::Session(session.clone()),
        }
    }
}

impl<S: BlobStore> InodeFile<S> {
    pub(crate) fn file_attributes(&self) -> Result<FileAttributes, FsError> {
        match self {
            Self::Committed { entry, .. } => FileAttributes::of_entry(entry),
            Self::Session(session) => Ok(session.file_attributes()),
        }
    }

    pub(crate) fn key(&self) -> Key {
        match self {
            Self::Committed { key, .. } => key.clone(),
            Self::Session(session) => session.key(),
        }
    }

    /// Returns the version if it is a committed one.
    pub(super) const fn entry(&self) -> Option<KeyEntry> {
        match self {
            Self::Committed { entry, .. } => Some(*entry),
            Self::Session(_) => None,
        }
    }

    /// Whether this is a version of the file whose number is that of `home`.
    pub(crate) fn is_of(&self, home: Inode) -> bool {
        match self {
            Self::Committed { entry, .. } => Inode::of_file(entry.file) == Ok(home),
            Self::Session(session) => session.shown_inode() == home,
        }
    }

    pub(crate) fn is_session(&self, session: &WriteSession<S>) -> bool {
        matches!(self, Self::Session(own) if own.number() == session.number())
    }

    /// Whether the contents still begin with all bytes of `old`.
    pub(super) fn extends(&self, old: &KeyEntry) -> bool {
        let base = match self {
            Self::Committed { entry, .. } => Some(*entry),
            Self::Session(session) => session.extended_commit(),
        };
        base.is_some_and(|base| extends(&base, old))
    }
}

impl<S: BlobStore> InodeRecord<S> {
    pub(super) fn new(home: Inode, node: InodeFile<S>) -> Self {
        Self {
            lookups: 0,
            home,
            named: None,
            node,
            changed: ChangeTime::default(),
            pages: KernelPages::default(),
            was_locked: false,
        }
    }

    pub(super) fn file_attributes(&self, inode: Inode) -> Result<FileAttributes, FsError> {
        let file = self.node.file_attributes()?;
        Ok(FileAttributes { inode, changed: file.changed.max(self.changed), ..file })
    }

    /// Returns attributes that are safe without dropping pages first: a length that the pages agree with.
    pub(super) fn settled_attributes(&self, inode: Inode) -> Result<FileAttributes, FsError> {
        let file = self.file_attributes(inode)?;
        let stale = self.pages.stale().filter(|_| self.pages.are_in_use());
        let size_bytes = stale.map_or(file.size_bytes, |stale| stale.size_before);
        Ok(FileAttributes { size_bytes, is_committed: false, ..file })
    }

    pub(super) fn size_bytes(&self) -> u64 {
        match &self.node {
            InodeFile::Committed { entry, .. } => entry.size_bytes,
            InodeFile::Session(session) => session.file_attributes().size_bytes,
        }
    }

    /// Whether a listing must leave this inode as it is.
    pub(super) fn ignores_listed(&self, listed: &KeyEntry) -> bool {
        let Some(known) = self.node.entry() else { return true };
        let is_unsettled = known.blob != listed.blob || self.pages.stale().is_some();
        known.serial > listed.serial || (self.pages.has_handles() && is_unsettled)
    }

    /// Whether neither the kernel nor a write session needs the record.
    pub(super) fn is_unused(&self, inode: Inode) -> bool {
        let is_written =
            matches!(&self.node, InodeFile::Session(session) if !session.is_over() && session.inode() == inode);
        self.lookups == 0 && !self.pages.has_handles() && !is_written
    }

    pub(super) fn has_key(&self, expected: &Key) -> bool {
        !matches!(&self.node, InodeFile::Committed { key, .. } if key != expected)
    }

    /// Sets the key of a committed version. Returns the key that last led to this inode, if that is another.
    pub(super) fn set_key(&mut self, new: &Key) -> Option<Key> {
        if let InodeFile::Committed { key, .. } = &mut self.node {
            key.clone_from(new);
        }
        self.named.take_if(|named| named != new)
    }

    /// Whether the inode may show something else. A failed writer with cached pages can still put bytes into them.
    fn is_replaceable(&self) -> bool {
        match &self.node {
            InodeFile::Committed { .. } => true,
            InodeFile::Session(session) => {
                (session.is_over() || session.has_failed()) && !self.pages.has_cached_writers()
            }
        }
    }

    /// Shows the committed version `new`, which is open as `blob`.
    pub(super) fn show(
        &mut self,
        key: &Key,
        new: KeyEntry,
        blob: Option<&Arc<S::Blob>>,
        cause: Cause,
    ) -> VersionSwitch {
        if let InodeFile::Committed { entry, .. } = &mut self.node {
            let is_same = entry.blob == new.blob;
            // A first reader has no other blob than its own to read from.
            let is_late = entry.begins_with(&new) && (blob.is_none() || self.pages.blob().is_some());
            if is_same || is_late {
                *entry = if is_same { new } else { *entry };
                if self.pages.blob().is_none() {
                    self.pages.set_blob(blob.cloned());
                }
                return VersionSwitch::Done { has_shrunk: false };
            }
        }
        let is_kept = cause == Cause::Access && self.pages.kept().is_some_and(|kept| !extends(&new, &kept));
        if is_kept || !self.accepts(Some(&new)) {
            return VersionSwitch::Occupied;
        }
        if blob.is_none() && !self.pages.readers().is_empty() {
            return VersionSwitch::NeedsBlob;
        }
        let has_shrunk = self.switch(InodeFile::Committed { key: key.clone(), entry: new }, Some(&new), blob);
        VersionSwitch::Done { has_shrunk }
    }

    /// Whether the inode may show contents that begin with `base`. `None` stands for any other contents.
    pub(super) fn accepts(&self, base: Option<&KeyEntry>) -> bool {
        self.is_replaceable()
            && self.pages.pinned().is_none_or(|pinned| base.is_some_and(|base| extends(base, &pinned)))
    }

    /// Shows `node`, whose contents begin with `base`, and marks the pages that differ. Returns true if the file got shorter.
    pub(super) fn switch(&mut self, node: InodeFile<S>, base: Option<&KeyEntry>, blob: Option<&Arc<S::Blob>>) -> bool {
        let (known, size_before) = (self.node.entry(), self.size_bytes());
        // A session under a pinned reader only appends, so the pinned bytes are still in the pages.
        let kept = known.or_else(|| self.pages.pinned()).filter(|old| base.is_some_and(|base| extends(base, old)));
        self.node = node;
        let size_bytes = self.size_bytes();
        match kept {
            Some(old) if known.is_some() && old.size_bytes == size_bytes => {}
            Some(old) => self.pages.mark_stale(old.size_bytes, size_before),
            None => {
                self.pages.release_blobs();
                self.pages.mark_stale(0, size_before);
            }
        }
        if blob.is_some() {
            self.pages.set_blob(blob.cloned());
        }
        self.pages.set_foreign_length(false);
        self.pages.readers().iter().for_each(|reader| reader.set_stale(false));
        size_bytes < size_before
    }

    /// Stops showing a session, and shows the version that a reader is pinned to. Returns false if none is pinned.
    pub(super) fn revert_to_pinned(&mut self) -> bool {
        let Some(entry) = self.pages.pinned() else { return false };
        self.pages.mark_stale(entry.size_bytes, entry.size_bytes);
        self.node = InodeFile::Committed { key: self.node.key(), entry };
        true
    }

    /// Stops showing a session that is over. `left` is its last commit, and whether the pages agree with that commit
    /// for certain. Returns false if the inode shows something else than that commit afterwards.
    pub(super) fn end_session(&mut self, key: Key, left: Option<(KeyEntry, bool)>) -> bool {
        let is_left = |blob: &&Arc<S::Blob>| left.is_some_and(|(entry, _)| entry.blob == blob.entry().blob);
        let blob = self.pages.blob().filter(is_left).cloned();
        if blob.is_none() && self.revert_to_pinned() {
            return false;
        }
        let Some((entry, are_pages_right)) = left else { return false };
        if !are_pages_right {
            self.pages.mark_stale(0, self.size_bytes());
        }
        if let Some(blob) = &blob {
            self.pages.readers().iter().for_each(|reader| reader.pin_if_opened_at(blob));
        }
        self.pages.set_blob(blob);
        self.node = InodeFile::Committed { key, entry };
        true
    }

    /// Gives the readers `blob`, the last commit of the session that this inode shows. Returns false if a pinned reader
    /// needs other bytes.
    pub(super) fn hold_commit(&mut self, blob: &Arc<S::Blob>) -> bool {
        let fits = self.pages.pinned().is_none_or(|pinned| extends(&blob.entry(), &pinned));
        if fits {
            self.pages.set_blob(Some(Arc::clone(blob)));
        }
        fits
    }
}
