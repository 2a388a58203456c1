//! Finding, creating and removing subdirectories, and their attributes.

use std::ffi::OsStr;

use cairn_client::{Anchoring, BlobCommit, ClientError, DirectoryChange, FileChange};
use cairn_proto::records::{AttributeMask, Attributes, DEFAULT_OWNER, Key, KeyChange, KeyEvent, StampedEntry};
use nix::libc::S_ISGID;

use super::FileSystem;
use super::names::NamedKeys;
use crate::filesystem::kernel::Invalidation;
use crate::filesystem::names::{DirectoryPath, DirectoryRecord, DirectoryState, paths_above};
use crate::filesystem::posix::{
    AttributeChange, FileAttributes, FsError, Inode, check_caller, new_attributes, next_change_time, while_caller_waits,
};
use crate::filesystem::store::BlobStore;

/// The object that the store has under a name.
pub(super) enum NamedObject {
    /// A directory, whose lookup has been counted.
    Directory(FileAttributes),
    /// A committed file, or nothing.
    File(Option<StampedEntry>),
}

impl<S: BlobStore> FileSystem<S> {
    /// Finds the directory with this marker, or else the file with the same name.
    pub(super) async fn find_directory_or_file(&self, marker: &Key) -> Result<NamedObject, FsError> {
        let counted = |(inode, record): (Inode, DirectoryRecord)| NamedObject::Directory(self.shown(inode, &record));
        let is_known = |record: &DirectoryRecord| self.is_current(record) && record.state == DirectoryState::Stored;
        if let Some(known) = self.directories.count_known(marker.as_str(), is_known) {
            return Ok(counted(known));
        }
        let (path, stamp) = (DirectoryPath::of_marker(marker), self.directories.stamp());
        let found = self.store.find_name(marker).await?;
        if let Some((inode, record)) = self.directories.at(marker.as_str()) {
            self.trace_directory((inode, &record), &found).await?;
        }
        if let Some(directory) = found.directory {
            self.fetch_directory(&path, directory, stamp);
            let known = self.directories.count_found(&path, directory, stamp);
            self.limit_directories();
            return Ok(counted(known));
        }
        self.directories.apply(&path, None, stamp);
        if found.file.is_some() {
            self.directories.unlink(&path, DirectoryState::Detached);
            return Ok(NamedObject::File(found.file));
        }
        let has_writers = !self.sessions.below(marker).is_empty();
        let kept = self.directories.count_known(marker.as_str(), |record| record.is_kept || has_writers);
        Ok(kept.map_or(NamedObject::File(None), counted))
    }

    /// Asks the kernel to evict an old directory if the inode limit is exceeded.
    pub(super) fn limit_directories(&self) {
        if let Some(path) = self.directories.eviction_candidate() {
            self.forget_entry(self.entry_of_directory(path.as_str()));
        }
    }

    fn is_current(&self, record: &DirectoryRecord) -> bool {
        record.is_verified() && self.kernel.is_watched()
    }

    /// Returns the attributes that programs see for a directory.
    pub(super) fn shown(&self, inode: Inode, record: &DirectoryRecord) -> FileAttributes {
        let defaults = if inode == Inode::ROOT { *self.directory.lock() } else { self.default_directory_attributes() };
        record.file_attributes(inode, defaults)
    }

    /// Returns the record of a subdirectory, after comparing it with the store if it may be outdated.
    pub(super) async fn current_directory(&self, inode: Inode) -> Result<DirectoryRecord, FsError> {
        let mut record = self.directories.get(inode)?;
        let is_doubtful = match record.state {
            DirectoryState::Stored | DirectoryState::Emptied => !self.is_current(&record),
            DirectoryState::Detached => record.marker.is_some(),
            DirectoryState::Removed => false,
        };
        if let Some(marker) = record.path.marker().filter(|_| is_doubtful) {
            let stamp = self.directories.stamp();
            let found = self.store.find_name(&marker).await?;
            self.trace_directory((inode, &record), &found).await?;
            self.directories.apply(&record.path, found.directory, stamp);
            record = self.directories.get(inode)?;
        }
        if record.state == DirectoryState::Detached { Err(FsError::LookAgain) } else { Ok(record) }
    }

    /// Creates the directory `name` in `parent`, and increments its lookup count.
    pub async fn make_directory(
        &self,
        parent: Inode,
        name: &OsStr,
        permissions: u32,
        owner: (u32, u32),
    ) -> Result<FileAttributes, FsError> {
        if !self.features.directories {
            return Err(FsError::NotPermitted { what: "a directory without the mount option `-o directories`" });
        }
        let _held = self.hold_names(&[(parent, name)]).await?;
        let marker = self.keys_of(parent, name).await?.marker()?;
        let inherited = self.known_directory(parent)?.attributes.mode & S_ISGID;
        let stamp = self.directories.stamp();
        let attributes = new_attributes(permissions | inherited, owner.0, owner.1);
        let mut anchoring = Anchoring::from(self.anchor_in(parent));
        anchoring.excludes_namesake = true;
        let written = self.write_marker(&marker, attributes, anchoring).await;
        // Also after a failure: the response may have been lost.
        self.kernel.names_changed();
        let (inode, record) = self.directories.count_created(&DirectoryPath::of_marker(&marker), written?, stamp);
        self.touch(parent);
        self.limit_directories();
        Ok(self.shown(inode, &record))
    }

    /// Removes the directory `name` from `parent` if it is empty.
    pub async fn remove_directory(&self, parent: Inode, name: &OsStr) -> Result<DirectoryChange, FsError> {
        let _held = self.hold_names(&[(parent, name)]).await?;
        let marker = self.keys_of(parent, name).await?.marker.ok_or(FsError::NotDirectory)?;
        if !self.sessions.below(&marker).is_empty() {
            return Ok(DirectoryChange::NotEmpty);
        }
        self.keep_directory(parent).await?;
        let is_local = self.directories.at(marker.as_str()).is_some_and(|(_, record)| record.marker.is_none());
        let removed = while_caller_waits(self.store.remove_directory(&marker)).await;
        self.kernel.names_changed();
        let removed = match removed {
            Err(FsError::Store(ClientError::KeyNotFound { .. })) if is_local => DirectoryChange::Done,
            Err(FsError::Store(ClientError::KeyNotFound { .. })) => return Err(FsError::NotFound),
            removed => removed?,
        };
        if removed == DirectoryChange::Done {
            self.directories.unlink(&DirectoryPath::of_marker(&marker), DirectoryState::Removed);
            self.touch(parent);
        }
        Ok(removed)
    }

    /// Commits an empty blob under `marker`. Fails if the key exists.
    async fn write_marker(
        &self,
        marker: &Key,
        attributes: Attributes,
        anchoring: Anchoring,
    ) -> Result<StampedEntry, FsError> {
        let commit = BlobCommit::of_new_empty_key(marker.clone(), attributes);
        check_caller()?;
        match self.store.commit_anchored(commit, FileChange::default(), None, anchoring).await {
            Err(ClientError::KeyExists { .. }) => Err(FsError::Exists),
            committed => Ok(committed?.into()),
        }
    }

    /// Returns the key and the entry of a subdirectory's marker, after writing it if there is none. That marker
    /// leaves the owner to each mount, as a missing one does.
    pub(super) async fn ensure_marker(&self, inode: Inode) -> Result<(Key, StampedEntry), FsError> {
        self.ensure_marker_with(inode, Anchoring::default()).await
    }

    async fn ensure_marker_with(&self, inode: Inode, anchoring: Anchoring) -> Result<(Key, StampedEntry), FsError> {
        loop {
            let record = self.current_directory(inode).await?;
            let key = self.directories.path(inode)?.marker().ok_or(FsError::IsDirectory)?;
            if let Some(marker) = record.marker {
                return Ok((key, marker));
            }
            let unowned = Attributes { uid: DEFAULT_OWNER, gid: DEFAULT_OWNER, ..self.default_directory_attributes() };
            match self.write_marker(&key, record.stored_attributes(unowned), anchoring).await {
                Ok(marker) => self.directories.set_marker(inode, marker),
                // Another client has written it. The next iteration fetches it.
                Err(FsError::Exists) => drop(self.directories.outdate(key.as_str(), |_| true)),
                Err(error) => return Err(error),
            }
        }
    }

    /// Ensures that `directory` still exists after one of its entries is removed. Does not bring it back if another
    /// client has removed it with all its entries.
    pub(super) async fn keep_directory(&self, directory: Inode) -> Result<(), FsError> {
        let record = self.directories.get(directory)?;
        let Some(marker) = record.path.marker().filter(|_| record.marker.is_none()) else { return Ok(()) };
        let marks_existing_directory = self.sessions.below(&marker).is_empty();
        let mut anchoring = Anchoring::default();
        anchoring.marks_existing_directory = marks_existing_directory;
        match self.mark_directory(directory, anchoring).await {
            Err(FsError::Store(ClientError::KeyNotFound { .. })) => Ok(()),
            result => result,
        }
    }

    /// Writes the missing marker of `directory`. If that is refused, keeps the directory on this mount.
    pub(super) async fn mark_directory(&self, directory: Inode, anchoring: Anchoring) -> Result<(), FsError> {
        if directory == Inode::ROOT {
            return Ok(());
        }
        let record = self.directories.get(directory)?;
        if record.marker.is_some() || record.is_kept {
            return Ok(());
        }
        match self.ensure_marker_with(directory, anchoring).await {
            // Deleting must work without the right to write, and under a full quota.
            Err(FsError::Store(error @ (ClientError::AccessDenied { .. } | ClientError::NoSpace { .. }))) => {
                tracing::debug!(path = %record.path, %error, "cannot write the marker of a directory");
                self.directories.keep(directory);
                Ok(())
            }
            written => written.map(drop),
        }
    }

    /// Records that the file with `keys` has left `parent`. If it was the directory's own marker, writes a new one.
    pub(super) async fn file_removed(&self, parent: Inode, keys: &NamedKeys) -> Result<(), FsError> {
        self.touch(parent);
        let Some(key) = keys.file.as_ref().filter(|_| keys.is_shadowed) else { return Ok(()) };
        // If the directory with its name is gone, the kernel may also know the file by that name.
        self.forget_name(key);
        if key.as_str().ends_with('/') {
            self.directories.clear_marker(parent);
            self.mark_directory(parent, Anchoring::default()).await?;
        }
        Ok(())
    }

    /// Sets the modification time of a directory in which a name was added or removed.
    pub(super) fn touch(&self, directory: Inode) {
        if self.features.directories {
            self.touches.touch(directory);
        }
    }

    /// Changes the attributes of a subdirectory.
    pub(super) async fn change_subdirectory(
        &self,
        inode: Inode,
        change: &AttributeChange,
    ) -> Result<FileAttributes, FsError> {
        if change.changes_attributes() {
            let _paused = self.touches.pause().await;
            let (key, mut marker) = self.ensure_marker(inode).await?;
            let record = self.directories.get(inode)?;
            let touched = record.stored_attributes(marker.entry.attributes);
            let mut mask =
                if change.mode.is_some() { change.mask() } else { change.mask().without(AttributeMask::MODE) };
            if touched != marker.entry.attributes {
                mask = mask.with(AttributeMask::MTIME);
            }
            marker.entry.attributes = touched;
            marker.changed = record.changed();
            // With an explicit mode, a change of the owner keeps the set-group-ID bit.
            let change = AttributeChange { mode: change.mode.or(Some(marker.entry.attributes.mode)), ..*change };
            let changed = self.set_attributes(&key, marker, &change, mask).await?;
            self.directories.untouch(inode);
            self.directories.set_marker(inode, changed);
            self.kernel.entry_changed();
        }
        self.known_directory(inode)
    }

    /// Returns the attributes of a directory without contacting the store.
    pub(super) fn known_directory(&self, inode: Inode) -> Result<FileAttributes, FsError> {
        Ok(self.shown(inode, &self.directories.get(inode)?))
    }

    /// Returns the invalidations that make the kernel request a subdirectory again.
    pub(super) fn directory_invalidations(&self, path: &str, inode: Inode) -> Vec<Invalidation> {
        let name = self.entry_of_directory(path).map(|(parent, name)| Invalidation::DirectoryName(parent, name));
        name.into_iter().chain([Invalidation::Attributes(inode)]).collect()
    }

    /// Applies another client's change to the directories above its key, and returns the required invalidations.
    pub(super) fn outdate_directories(&self, change: &KeyChange) -> Vec<Invalidation> {
        let (key, mut outdated) = (change.key.as_str(), Vec::new());
        let changes_names = matches!(change.event, KeyEvent::Created(_) | KeyEvent::Removed);
        for path in paths_above(key).filter(|path| changes_names || *path == key) {
            let is_affected = |record: &DirectoryRecord| match change.event {
                _ if path == key => true,
                KeyEvent::Removed => record.marker.is_none(),
                _ => record.state != DirectoryState::Stored,
            };
            if let Some(inode) = self.directories.outdate(path, is_affected) {
                outdated.extend(self.directory_invalidations(path, inode));
            }
            // A new directory takes the name of a file.
            let file =
                Key::try_from(&path[..path.len() - 1]).ok().filter(|_| matches!(change.event, KeyEvent::Created(_)));
            let file = file.filter(|file| self.inodes.inode_for_key(file).is_some());
            outdated.extend(file.and_then(|file| self.name_invalidation(&file)));
        }
        // The mount that made the change stores the new modification time only in a marker.
        let entry = key.strip_suffix('/').unwrap_or(key);
        let parent = self.directories.at(paths_above(entry).last().unwrap_or_default());
        if let Some((inode, _)) = parent.filter(|(_, record)| changes_names && record.marker.is_none()) {
            self.directories.touch(inode, next_change_time);
            outdated.push(Invalidation::Attributes(inode));
        }
        outdated
    }
}
