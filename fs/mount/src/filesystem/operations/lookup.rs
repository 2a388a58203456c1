//! Looking up names, and counting the kernel's lookups.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::sync::Arc;

use cairn_proto::records::{Key, StampedEntry};
use cairn_proto::security::Right;

use super::FileSystem;
use crate::filesystem::inodes::InodeFile;
use crate::filesystem::kernel::Invalidation;
use crate::filesystem::names::{
    DirectoryEntry, DirectoryPath, ExpectedName, ListedObject, NamedKeys, NamedObject, split_key,
};
use crate::filesystem::posix::{FileAttributes, FsError, Inode, check_caller};
use crate::filesystem::store::Blob;
use crate::filesystem::writing::WriteSession;

/// The file that a name refers to.
enum FoundFile {
    Committed(Key, StampedEntry),
    Session(Arc<WriteSession>),
}

impl FileSystem {
    /// Looks up `name` in `parent` for `caller`, which is a thread ID or 0. Increments the inode's lookup count, which
    /// [`FileSystem::forget`] decrements.
    pub(crate) async fn lookup_in(&self, parent: Inode, name: &OsStr, caller: u32) -> Result<FileAttributes, FsError> {
        let held = self.names.hold_names(&[(parent, name)]).await?;
        let keys = match self.names.keys_of(parent, name).await {
            Err(FsError::InvalidName { .. }) if self.options.directories => return Err(FsError::NotFound),
            keys => keys?,
        };
        if let Some(key) = &keys.file {
            self.names.release_vacated_key(key).await?;
            if let Some(session) = self.sessions.bound(key) {
                self.update_for_stat(&session).await;
            }
            self.files.renew_expected_open(key, caller).await?;
        }
        let stamp = self.kernel.stamp();
        let (file, blob) = self.lookup_and_count(&keys).await?;
        drop(held);
        if file.inode.is_directory() {
            return check_caller().map(|()| file).inspect_err(|_| self.forget(file.inode, 1));
        }
        if self.inodes.would_replace_entry(file.inode) && Box::pin(self.is_mount_point(parent, name)).await {
            // The open is not recorded as one by name, so that it is repeated in place.
            let kept = self.inodes.keep_entry(file);
            return check_caller().map(|()| kept).inspect_err(|_| self.inodes.forget(kept.inode, 1));
        }
        self.files.repeated_opens.record_found(caller, file.inode);
        self.files.drop_stale_pages_in_use(file.inode).await;
        check_caller().inspect_err(|_| self.inodes.forget(file.inode, 1))?;
        self.inodes.give_entry(file.inode);
        if !file.is_committed {
            return Ok(file);
        }
        self.names.limit_inodes();
        if blob.is_none() {
            self.recent.drop_blobs(file.inode);
        }
        self.recent.add(caller, file.inode, blob, tokio::time::Instant::now());
        // Checked after the lookup is counted, so that a watch that disconnects now finds the inode in the table.
        Ok(FileAttributes { is_watched: self.kernel.is_unchanged_since(stamp) && !keys.is_shadowed, ..file })
    }

    /// Returns true if something is mounted on `name` in `parent`.
    async fn is_mount_point(&self, parent: Inode, name: &OsStr) -> bool {
        let Some(kernel) = self.kernel.kernel() else { return false };
        let mut path = PathBuf::from("/");
        if parent != Inode::ROOT {
            let Ok(directory) = self.names.directories.path(parent) else { return false };
            path.push(directory.as_str());
        }
        kernel.is_mount_point(path.join(name)).await
    }

    /// Returns the result of a lookup that has failed with `error`. The kernel removes a cached name after any error,
    /// and detaches what is mounted on it. So a known name outlasts an outage, and the request that follows fails.
    pub(crate) fn recover_lookup(
        &self,
        (parent, name): (Inode, &OsStr),
        caller: u32,
        error: FsError,
    ) -> Result<FileAttributes, FsError> {
        let is_outage = error.is_temporary() || matches!(error, FsError::DeadlinePassed { .. } | FsError::Abandoned);
        let Some(file) = is_outage.then(|| self.names.count_last_known(parent, name)).flatten() else {
            return Err(error);
        };
        let file = self.inodes.keep_entry(file);
        self.failed_lookups.add(caller, file.inode, error);
        // An open that follows has come by a name, and must never write a file that has lost it.
        self.files.repeated_opens.record_found(caller, file.inode);
        Ok(file)
    }

    /// Finds the file or directory with `keys` and increments the lookup count of its inode. Also returns a file's blob
    /// if it was opened.
    async fn lookup_and_count(&self, keys: &NamedKeys) -> Result<(FileAttributes, Option<Arc<dyn Blob>>), FsError> {
        if let Some(session) = keys.file.as_ref().and_then(|key| self.sessions.bound(key)) {
            return Ok((self.inodes.count_session(&session)?, None));
        }
        let with_blob = self.kernel.is_watched() && self.recent.predicts_open();
        let fetched = match &keys.marker {
            Some(marker) => match self.names.find_directory_or_file(marker, keys.file.as_ref(), with_blob).await? {
                NamedObject::Directory(directory) => return Ok((directory, None)),
                NamedObject::File(file, blob) => Some((file, blob)),
            },
            None => None,
        };
        let name = keys.file.as_ref().ok_or(FsError::NotFound)?;
        let (mut found, mut blob) = match fetched {
            Some((file, blob)) => (file.map(|stamped| FoundFile::Committed(name.clone(), stamped)), blob),
            None => self.find(name).await?,
        };
        if let Some(FoundFile::Committed(key, stamped)) = &found {
            self.names.fetch_session(key, stamped.entry.file).await?;
        }
        // The second iteration has a blob, so the loop runs at most twice.
        loop {
            // A session may have started during the store request.
            match self.sessions.bound(name).map(FoundFile::Session).or(found).ok_or(FsError::NotFound)? {
                FoundFile::Session(session) => return Ok((self.inodes.count_session(&session)?, None)),
                FoundFile::Committed(key, stamped) => {
                    if let Some(file) = self.inodes.count_committed(&key, stamped.entry, blob.as_ref())? {
                        return Ok((self.inodes.with_stamp(file, &stamped), blob));
                    }
                    blob = self.store.open(&key).await?;
                    found = blob.as_ref().map(|blob| FoundFile::Committed(key, blob.stamped_entry()));
                }
            }
        }
    }

    /// Returns false if the kernel must not cache the name that `caller` has just looked up. Any later system call then
    /// starts with its own lookup, so only an open in this one gets the blob that came with the name.
    pub(crate) fn may_cache_name(&self, caller: u32, inode: Inode) -> bool {
        !(self.options.directories && self.recent.holds_blob(caller, inode))
    }

    /// Returns true if the kernel would repeat the path walk of `caller` after ESTALE, as far as the mount knows.
    pub(crate) fn kernel_would_retry(&self, caller: u32) -> bool {
        self.files.repeated_opens.may_repeat(caller, tokio::time::Instant::now())
    }

    /// Records that the kernel is repeating the path walk of `caller` for a reason of its own.
    pub(crate) fn record_retry(&self, caller: u32) {
        self.files.repeated_opens.add_retry(caller, tokio::time::Instant::now());
    }

    /// Returns the subdirectory that the kernel has looked up as `name` in `parent`.
    pub(crate) async fn subdirectory_named(&self, (parent, name): (Inode, &OsStr)) -> Option<Inode> {
        let marker = self.names.keys_of(parent, name).await.ok()?.marker?;
        self.names.directories.inode_at(marker.as_str())
    }

    /// Makes the kernel look `name` up again before its next use.
    pub(crate) fn expire_entry(&self, (parent, name): (Inode, &OsStr)) {
        self.kernel.expire_later(vec![Invalidation::Name(parent, name.to_string_lossy().into_owned())]);
    }

    /// Makes the kernel request the attributes of `directory` and the names of its files again.
    pub(crate) fn expire_directory(&self, directory: Inode) {
        let Some(marker) = self.names.directories.path(directory).ok().and_then(|path| path.marker()) else { return };
        let files =
            self.inodes.keys_below(&marker).into_iter().filter(|key| split_key(key.as_str()).0 == marker.as_str());
        let names = files.filter_map(|key| self.names.name_invalidation(&key));
        self.kernel.expire_later([Invalidation::Attributes(directory)].into_iter().chain(names).collect());
    }

    /// Records that the kernel got a listed entry without attributes, so that its lookup needs no request.
    pub(crate) fn note_listed_name(&self, entry: &DirectoryEntry) {
        if let ListedObject::File(InodeFile::Committed { key, .. }) = &entry.object
            && self.options.directories
            && entry.stamp.is_some()
            && self.inodes.inode_for_key(key).is_none()
        {
            self.names.directories.expect_lookup(key, ExpectedName::Plain, entry.directory_stamp);
        }
    }

    /// Returns true if the kernel has got a reply with the subject of `what`, and has not forgotten its inode.
    pub(crate) fn has_counted_lookup(&self, what: &Invalidation) -> bool {
        match what {
            Invalidation::Name(parent, name) | Invalidation::DirectoryName(parent, name) => {
                self.names.keys_with_name(*parent, name).iter().any(|key| self.inodes.was_counted_under(key))
            }
            Invalidation::Attributes(inode) | Invalidation::Listing(inode) if inode.is_directory() => {
                self.names.directories.is_counted(*inode)
            }
            Invalidation::Attributes(inode) | Invalidation::Listing(inode) => self.inodes.is_counted(*inode),
        }
    }

    /// Decrements the lookup count of `inode` by `lookups`.
    pub(crate) fn forget(&self, inode: Inode, lookups: u64) {
        if inode.is_directory() {
            self.names.directories.forget(inode, lookups);
        } else {
            self.inodes.forget(inode, lookups);
        }
    }

    /// Increments the lookup count of a listed entry, and returns its latest known attributes.
    pub(crate) fn count_listed_entry(&self, entry: &DirectoryEntry) -> Result<FileAttributes, FsError> {
        match &entry.object {
            ListedObject::File(InodeFile::Session(session)) => {
                self.inodes.count_listed_session(session).map(|file| self.inodes.keep_entry(file))
            }
            ListedObject::File(InodeFile::Committed { key, entry: found }) => {
                // Only a lookup can wait to learn whether the name is a mount point.
                let file = self.inodes.keep_entry(self.inodes.count_listed(&self.listed_key(entry, key)?, *found)?);
                self.recent.drop_blobs(file.inode);
                // An uncached reply may repeat an older version than the listed one.
                let listed =
                    StampedEntry { changed: entry.file.changed, hole_bytes: entry.file.hole_bytes, ..(*found).into() };
                let file = if file.is_committed { self.inodes.with_stamp(file, &listed) } else { file };
                self.names.limit_inodes();
                Ok(FileAttributes {
                    is_watched: file.is_committed
                        && entry.stamp.is_some_and(|stamp| self.kernel.is_unchanged_since(stamp)),
                    ..file
                })
            }
            ListedObject::Directory { marker, found, stamp } => Ok(self.names.count_directory(
                &DirectoryPath::of_marker(&self.listed_key(entry, marker)?),
                *found,
                *stamp,
            )),
            ListedObject::Dot => Ok(entry.file),
            ListedObject::Name(key) => Err(FsError::Internal { why: format!("{key} was listed without attributes") }),
        }
    }

    /// Returns the current form of a listed key, whose directory may have been renamed since it was fetched.
    fn listed_key(&self, entry: &DirectoryEntry, key: &Key) -> Result<Key, FsError> {
        let (directory, listed_under) = &entry.parent;
        if *directory == Inode::ROOT {
            return Ok(key.clone());
        }
        self.names.checked_key(&listed_under.moved(key.as_str(), &self.names.directories.get(*directory)?.path))
    }

    /// Finds the file under `name`, trying the key with the same text first and then the unescaped key. Also returns
    /// the blob if it was fetched because an open is likely to follow.
    async fn find(&self, name: &Key) -> Result<(Option<FoundFile>, Option<Arc<dyn Blob>>), FsError> {
        let committed = |key: &Key, stamped| FoundFile::Committed(key.clone(), stamped);
        if !self.options.directories && self.store.known_stamped_entry(name).is_none() {
            self.names.fetch_listed(name).await;
        }
        let is_unknown = || self.store.known_stamped_entry(name).is_none();
        let is_missing = !self.options.directories && is_unknown() && self.store.is_known_missing(name).await;
        if is_missing {
            tracing::trace!(%name, "a lease shows that the key is missing");
        } else if self.kernel.is_watched()
            && is_unknown()
            && self.recent.predicts_open()
            && self.store.check_rights(name, &[Right::Read]).await.is_ok()
        {
            if let Some(blob) = self.store.open(name).await? {
                return Ok((Some(committed(name, blob.stamped_entry())), Some(blob)));
            }
        } else if let Some(entry) = self.names.entry(name).await? {
            return Ok((Some(committed(name, entry)), None));
        }
        let Some(key) = self.names.escaped_key(name) else { return Ok((None, None)) };
        if let Some(session) = self.sessions.bound(&key) {
            return Ok((Some(FoundFile::Session(session)), None));
        }
        Ok((self.names.entry(&key).await?.map(|entry| committed(&key, entry)), None))
    }
}
