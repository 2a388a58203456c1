//! Finding directories, writing their markers, and keeping their attributes current.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use cairn_client::{Anchor, Anchoring, BlobCommit, ClientError, FileChange, FoundDirectory, FoundName};
use cairn_proto::records::{
    AttributeMask, Attributes, ChangeTime, DEFAULT_OWNER, Key, KeyChange, KeyEvent, StampedEntry,
};
use tokio::sync::MutexGuard;

use super::directory_path::{DirectoryPath, paths_above};
use super::directory_table::{DirectoryRecord, DirectoryStamp, DirectoryState, ExpectedName};
use super::keys::NamedKeys;
use super::{MAX_EVICTIONS_PER_NAME, Namespace};
use crate::filesystem::kernel::Invalidation;
use crate::filesystem::posix::{
    AttributeChange, FileAttributes, FsError, Inode, check_caller, next_change_time, with_current_mtime,
};
use crate::filesystem::store::Blob;

/// The object that the store has under a name.
pub(crate) enum NamedObject {
    /// A directory, whose lookup has been counted.
    Directory(FileAttributes),
    /// A committed file, or nothing. Has the file's blob if that was fetched too.
    File(Option<StampedEntry>, Option<Arc<dyn Blob>>),
}

impl Namespace {
    /// Finds the directory with this marker, or else `file`, which has the same name. Only the store can report a name
    /// as missing, so that another client's new file is found immediately.
    pub(crate) async fn find_directory_or_file(
        &self,
        marker: &Key,
        file: Option<&Key>,
        with_blob: bool,
    ) -> Result<NamedObject, FsError> {
        let counted = |(inode, record): (Inode, DirectoryRecord)| NamedObject::Directory(self.shown(inode, &record));
        let is_known = |record: &DirectoryRecord| self.is_current(record) && record.state == DirectoryState::Stored;
        if let Some(known) = self.directories.count_known(marker.as_str(), is_known) {
            return Ok(counted(known));
        }
        if let Some(file) = file {
            let mut expected = self.find_expected(file, marker);
            if expected.is_none() && self.directories.inode_at(marker.as_str()).is_none() {
                self.fetch_listed(file).await;
                expected = self.find_expected(file, marker);
            }
            if let Some(found) = expected {
                return Ok(found);
            }
        }
        let (path, stamp) = (DirectoryPath::of_marker(marker), self.directories.stamp());
        let (found, blob) = match self.confirm_directory(marker) {
            Some(found) => (found, None),
            None if with_blob => Box::pin(self.store.find_name_with_blob(marker)).await?,
            None => (self.store.find_name(marker).await?, None),
        };
        if let Some((inode, record)) = self.directories.at(marker.as_str()) {
            self.trace_directory((inode, &record), &found).await?;
        }
        if let Some(directory) = found.directory {
            return Ok(NamedObject::Directory(self.count_directory(&path, directory, stamp)));
        }
        self.directories.apply(&path, None, stamp);
        if let Some(file) = file.filter(|_| blob.is_some()) {
            self.directories.expect_lookup(file, ExpectedName::Plain, stamp);
        }
        if found.file.is_some() {
            self.directories.unlink(&path, DirectoryState::Detached);
            return Ok(NamedObject::File(found.file, blob));
        }
        let has_writers = !self.sessions.below(marker).is_empty();
        let kept = self.directories.count_known(marker.as_str(), |record| record.is_kept || has_writers);
        Ok(kept.map_or(NamedObject::File(None, None), counted))
    }

    /// Returns the object that a recent response has shown under the name of `file` and `marker`, if it is unchanged.
    fn find_expected(&self, file: &Key, marker: &Key) -> Option<NamedObject> {
        match self.directories.take_expected(file, marker).filter(|_| self.kernel.is_watched())? {
            (ExpectedName::Plain, _) => Some(NamedObject::File(Some(self.store.known_stamped_entry(file)?), None)),
            (ExpectedName::Directory(found), stamp) => {
                Some(NamedObject::Directory(self.count_directory(&DirectoryPath::of_marker(marker), *found, stamp)))
            }
        }
    }

    /// Returns the directory that the table has at `marker`, if the key cache has the current entry of the same marker.
    fn confirm_directory(&self, marker: &Key) -> Option<FoundName> {
        let own = self.directories.at(marker.as_str())?.1.marker?;
        let known = self.store.known_stamped_entry(marker)?;
        let found = FoundName { file: None, directory: Some(FoundDirectory { marker: Some(known) }) };
        (known.entry.file == own.entry.file && self.kernel.is_watched()).then_some(found)
    }

    /// Asks the kernel to evict old directories if the inode limit is exceeded.
    pub(crate) fn limit_directories(&self) {
        let count = self.directories.excess().min(MAX_EVICTIONS_PER_NAME);
        for path in (0..count).map_while(|_| self.directories.eviction_candidate()) {
            if let Some(inode) = self.directories.inode_at(path.as_str()) {
                self.evict(inode, self.entry_of_directory(path.as_str()));
            }
        }
    }

    fn is_current(&self, record: &DirectoryRecord) -> bool {
        record.is_verified() && self.kernel.is_watched()
    }

    /// Returns the attributes that programs see for a directory.
    pub(crate) fn shown(&self, inode: Inode, record: &DirectoryRecord) -> FileAttributes {
        let defaults = if inode == Inode::ROOT { self.root_attributes() } else { self.defaults };
        record.file_attributes(inode, defaults)
    }

    /// Returns the record of a subdirectory, after comparing it with the store if it may be outdated.
    pub(crate) async fn current_directory(&self, inode: Inode) -> Result<DirectoryRecord, FsError> {
        let mut record = self.directories.get(inode)?;
        let is_doubtful = match record.state {
            DirectoryState::Stored | DirectoryState::Emptied => !self.is_current(&record),
            DirectoryState::Detached => record.marker.is_some(),
            DirectoryState::Removed => false,
        };
        if let Some(marker) = record.path.marker().filter(|_| is_doubtful) {
            let stamp = self.directories.stamp();
            let found = match self.confirm_directory(&marker) {
                Some(found) => found,
                None => self.store.find_name(&marker).await?,
            };
            self.trace_directory((inode, &record), &found).await?;
            self.directories.apply(&record.path, found.directory, stamp);
            record = self.directories.get(inode)?;
        }
        if record.state == DirectoryState::Detached { Err(FsError::LookAgain) } else { Ok(record) }
    }

    /// Commits an empty blob under `marker`. Fails if the key exists.
    pub(crate) async fn write_marker(
        &self,
        marker: &Key,
        attributes: Attributes,
        anchoring: Anchoring,
    ) -> Result<StampedEntry, FsError> {
        let commit = BlobCommit::of_new_empty_key(marker.clone(), attributes);
        check_caller()?;
        match self.store.commit_blob(commit, FileChange::default(), None, anchoring).await {
            Err(ClientError::KeyExists { .. }) => Err(FsError::Exists),
            committed => Ok(committed?.into()),
        }
    }

    /// Returns the key and the entry of a subdirectory's marker, after writing it if there is none. That marker
    /// leaves the owner to each mount, as a missing one does.
    pub(crate) async fn ensure_marker(
        &self,
        inode: Inode,
        anchoring: Anchoring,
    ) -> Result<(Key, StampedEntry), FsError> {
        loop {
            let record = self.current_directory(inode).await?;
            let key = self.directories.path(inode)?.marker().ok_or(FsError::IsDirectory)?;
            if let Some(marker) = record.marker {
                return Ok((key, marker));
            }
            let unowned = Attributes { uid: DEFAULT_OWNER, gid: DEFAULT_OWNER, ..self.defaults };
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
    pub(crate) async fn keep_directory(&self, directory: Inode) -> Result<(), FsError> {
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
    pub(crate) async fn mark_directory(&self, directory: Inode, anchoring: Anchoring) -> Result<(), FsError> {
        if directory == Inode::ROOT {
            return Ok(());
        }
        let record = self.directories.get(directory)?;
        if record.marker.is_some() || record.is_kept {
            return Ok(());
        }
        match self.ensure_marker(directory, anchoring).await {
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
    pub(crate) async fn file_removed(&self, parent: Inode, keys: &NamedKeys) -> Result<(), FsError> {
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
    pub(crate) fn touch(&self, directory: Inode) {
        if self.is_tree {
            self.touches.touch(directory);
        }
    }

    /// Records that a program gets a listing of `directory` that is as new as the store's latest response.
    pub(crate) fn record_listing(&self, directory: Inode) {
        self.directories.record_listing(directory, self.store.observed_index());
    }

    /// Returns true if no program has listed `directory` since the kernel has looked it up.
    pub(crate) fn is_unlisted(&self, directory: Inode) -> bool {
        self.directories.get(directory).is_ok_and(|record| !record.was_listed())
    }

    /// Returns the attributes of a directory without contacting the store.
    pub(crate) fn known_directory(&self, inode: Inode) -> Result<FileAttributes, FsError> {
        Ok(self.shown(inode, &self.directories.get(inode)?))
    }

    /// Returns the invalidations that make the kernel request a subdirectory again.
    pub(crate) fn directory_invalidations(&self, path: &str, inode: Inode) -> Vec<Invalidation> {
        let name = self.entry_of_directory(path).map(|(parent, name)| Invalidation::DirectoryName(parent, name));
        name.into_iter().chain([Invalidation::Attributes(inode)]).collect()
    }

    /// Applies another client's change to the directories above its key, and returns the required invalidations.
    pub(crate) fn outdate_directories(&self, change: &KeyChange) -> Vec<Invalidation> {
        let (key, mut outdated) = (change.key.as_str(), Vec::new());
        let changes_names = matches!(change.event, KeyEvent::Created(_) | KeyEvent::Removed);
        for path in paths_above(key).filter(|path| changes_names || *path == key) {
            let is_affected = |record: &DirectoryRecord| match change.event {
                _ if path == key => true,
                KeyEvent::Removed => record.marker.is_none(),
                _ => record.state != DirectoryState::Stored,
            };
            if let Some(inode) = self.directories.outdate(path, is_affected) {
                let file = change.event.entry().filter(|_| path == key).map(|entry| entry.file);
                if file.is_some() && file == self.marker_number(inode) {
                    // The name is right, and an early lookup would look like a move that the kernel has refused.
                    outdated.push(Invalidation::Attributes(inode));
                } else {
                    outdated.extend(self.directory_invalidations(path, inode));
                }
            }
            // A new directory takes the name of a file.
            let file =
                Key::try_from(&path[..path.len() - 1]).ok().filter(|_| matches!(change.event, KeyEvent::Created(_)));
            let file = file.filter(|file| self.inodes.inode_for_key(file).is_some());
            outdated.extend(file.and_then(|file| self.name_invalidation(&file)));
        }
        let entry = key.strip_suffix('/').unwrap_or(key);
        let parent = changes_names.then(|| self.directories.at(paths_above(entry).last().unwrap_or_default()));
        if let Some((inode, record)) = parent.flatten() {
            let now = next_change_time(ChangeTime::default());
            // The mount that made the change stores a modification time only in a marker.
            if record.marker.is_none() {
                self.directories.touch(inode, now, 0);
            }
            if record.marker.is_none() || self.directories.notice(inode, change.index, now) {
                outdated.push(Invalidation::Attributes(inode));
            }
        }
        outdated
    }

    /// Counts a lookup of the directory that the store has reported at `path`. Moves it there if it is known elsewhere.
    pub(crate) fn count_directory(
        &self,
        path: &DirectoryPath,
        found: FoundDirectory,
        stamp: DirectoryStamp,
    ) -> FileAttributes {
        let known = found.marker.and_then(|marker| self.directories.known_elsewhere(path.as_str(), marker.entry.file));
        if let Some(inode) = known {
            self.move_directory(inode, path, stamp);
        }
        let now = if self.store.is_past() { ChangeTime::default() } else { next_change_time(ChangeTime::default()) };
        let (inode, record) = self.directories.count_found(path, found, stamp, now);
        self.limit_directories();
        self.shown(inode, &record)
    }

    /// Returns the number of the marker of `directory`, if it has one.
    pub(crate) fn marker_number(&self, directory: Inode) -> Option<u64> {
        Some(self.directories.get(directory).ok()?.marker?.entry.file)
    }

    /// Returns the anchor for a new entry of `parent`.
    pub(crate) fn anchor_in(&self, parent: Inode) -> Option<Anchor> {
        self.marker_number(parent).map(Anchor::Directory)
    }

    /// Returns the conditions for creating `key`. An escaped name, such as `a%file`, may be used beside a directory.
    pub(crate) fn anchoring_of_new_file(&self, (parent, name): (Inode, &OsStr), key: &Key) -> Anchoring {
        let excludes_namesake = self.is_tree && key.as_str().as_bytes().ends_with(name.as_bytes());
        let mut anchoring = Anchoring::from(self.anchor_in(parent));
        anchoring.excludes_namesake = excludes_namesake;
        anchoring
    }

    /// Returns the attributes of the root, from its own and those of its marker.
    fn root_attributes(&self) -> Attributes {
        let own = *self.root.lock();
        let marker = self.unseen.root().map(|marker| {
            let is_owned = self.shows_root_owner.load(Ordering::Relaxed);
            if is_owned { marker } else { Attributes { mode: marker.mode, ..marker.without_marker() } }
        });
        marker.map_or(own, |marker| own.with_marker(marker)).with_defaults(self.defaults)
    }

    /// Keeps the owner of the root's marker from locking out the only user of the mount.
    pub(crate) fn ignore_root_owner(&self) {
        self.shows_root_owner.store(false, Ordering::Relaxed);
    }

    /// Loads the stored attributes of the root, and stores them with `change` if there is one. A mode or an owner also
    /// goes to the marker, which other views show.
    pub(crate) async fn update_root(&self, change: Option<&AttributeChange>) -> Result<(), FsError> {
        let _turn = self.lock_root().await;
        let mut stored = self.store.directory().await?;
        if let Some(change) = change {
            stored = stored.with_change(change);
            let mask = change.mask().without(AttributeMask::MTIME);
            let mask = if change.mode.is_some() { mask } else { mask.without(AttributeMask::MODE) };
            if mask != AttributeMask::NONE {
                let unowned = Attributes { uid: DEFAULT_OWNER, gid: DEFAULT_OWNER, ..self.defaults };
                self.store.set_root_marker(stored.with_defaults(with_current_mtime(unowned)), mask).await?;
            }
            self.store.set_directory(stored).await?;
        }
        self.unseen.set_enclosure(self.store.enclosure().await?);
        *self.root.lock() = stored;
        if change.is_some_and(|change| change.mtime.is_some()) {
            self.directories.untouch(Inode::ROOT);
        }
        Ok(())
    }

    /// Serializes changes to the attributes of the root.
    pub(crate) async fn lock_root(&self) -> MutexGuard<'_, ()> {
        self.root_turn.lock().await
    }
}
