//! Renaming a directory, together with the files that are open below it.

use std::ffi::OsStr;
use std::sync::Arc;

use cairn_client::{ClientError, DirectoryChange};
use cairn_proto::records::Key;

use super::FileSystem;
use crate::filesystem::kernel::Invalidation;
use crate::filesystem::names::DirectoryPath;
use crate::filesystem::posix::{FsError, Inode, check_caller, while_caller_waits};
use crate::filesystem::store::BlobStore;
use crate::filesystem::writing::{SessionGuard, SessionName, WriteSession};

/// The position of a directory in its parent, which a rename of an ancestor does not change.
struct Subdirectory {
    parent: Inode,
    /// The directory's component, followed by `/`.
    rest: String,
}

impl<S: BlobStore> FileSystem<S> {
    /// Renames the directory `from`, replacing an empty directory `to` unless `no_replace`. Returns `None` if `from` is
    /// not a directory.
    pub(super) async fn rename_directory(
        &self,
        from: (Inode, &OsStr),
        to: (Inode, &OsStr),
        no_replace: bool,
    ) -> Result<Option<DirectoryChange>, FsError> {
        if !self.features.directories {
            return Ok(None);
        }
        let held = self.hold_names(&[from, to]).await?;
        // The kernel has looked the name up, so the table knows whether it is a directory.
        let marker = self.keys_of(from.0, from.1).await?.marker;
        let Some((marker, inode)) =
            marker.and_then(|key| self.directories.inode_at(key.as_str()).map(|inode| (key, inode)))
        else {
            return Ok(None);
        };
        let source = self.subdirectory(from.0, &marker)?;
        let target = self.subdirectory(to.0, &self.keys_of(to.0, to.1).await?.marker()?)?;
        drop(held);
        let markers = || Ok([self.marker_of(&source)?, self.marker_of(&target)?]);
        let paths = || markers().map(|markers| markers.iter().map(Key::to_string).collect());
        let _excluded = while_caller_waits(async { Ok(self.subtrees.exclude(paths).await) }).await??;
        let [old, new] = markers()?;
        if old == new {
            return if no_replace { Err(FsError::Exists) } else { Ok(Some(DirectoryChange::Done)) };
        }
        if from.0 != to.0 {
            self.keep_directory(from.0).await?;
        }
        let renamed = self.move_subtree(inode, &old, &new, no_replace).await?;
        if renamed == DirectoryChange::Done {
            self.touch(from.0);
            self.touch(to.0);
        }
        Ok(Some(renamed))
    }

    fn subdirectory(&self, parent: Inode, marker: &Key) -> Result<Subdirectory, FsError> {
        let rest = marker.as_str().strip_prefix(self.directories.path(parent)?.as_str()).ok_or(FsError::LookAgain)?;
        Ok(Subdirectory { parent, rest: rest.to_owned() })
    }

    fn marker_of(&self, directory: &Subdirectory) -> Result<Key, FsError> {
        self.checked_key(&format!("{}{}", self.directories.path(directory.parent)?, directory.rest))
    }

    /// Moves the keys, the sessions and the inodes below `from`. No other request may be using them.
    async fn move_subtree(
        &self,
        inode: Inode,
        from: &Key,
        to: &Key,
        no_replace: bool,
    ) -> Result<DirectoryChange, FsError> {
        if !self.sessions.below(to).is_empty() {
            return Ok(DirectoryChange::NotEmpty);
        }
        let (old, new) = (DirectoryPath::of_marker(from), DirectoryPath::of_marker(to));
        let moved = |key: &Key| self.checked_key(&old.moved(key.as_str(), &new));
        let mut sessions = self.sessions.below(from);
        // The same order as in the rename of a file.
        sessions.sort_by_key(|session| session.number());
        let mut locked = Vec::with_capacity(sessions.len());
        for session in &sessions {
            let state = session.lock().await;
            let SessionName { key, is_displaced } = session.name();
            if !session.has_ended() && !session.has_failed() && !is_displaced && key.as_str().starts_with(from.as_str())
            {
                locked.push((session, state, moved(&key)?));
            }
        }
        for (session, state, _) in &mut locked {
            self.commit_reserved(session, state).await?;
        }
        let renamed = self.rename_keys(inode, from, to, no_replace).await;
        // Also after a failure: the response may have been lost.
        self.kernel.names_changed();
        if renamed != Ok(DirectoryChange::Done) {
            return renamed;
        }
        for (session, _, key) in &locked {
            self.sessions.rebind(key, session);
        }
        let files = self.inodes.rename_below(from, |key| moved(key).ok());
        let directories = self.directories.rename(&old, &new);
        self.revalidate_moved(files, directories);
        renamed
    }

    /// Commits a file that was created with `O_EXCL`, because the reservation of its key cannot move.
    async fn commit_reserved(
        &self,
        session: &Arc<WriteSession<S>>,
        state: &mut SessionGuard<'_, S>,
    ) -> Result<(), FsError> {
        if !state.reserves_key() {
            return Ok(());
        }
        check_caller()?;
        let committed = state.commit(0).await;
        self.publish(session, state, None);
        committed
    }

    async fn rename_keys(
        &self,
        inode: Inode,
        from: &Key,
        to: &Key,
        no_replace: bool,
    ) -> Result<DirectoryChange, FsError> {
        let target = DirectoryPath::of_marker(to);
        let parent = target.split().map_or("", |(parent, _)| parent);
        let parent_file = self.directories.at(parent).and_then(|(_, record)| Some(record.marker?.entry.file));
        let rename = || while_caller_waits(self.store.rename_directory(from, to, no_replace, parent_file));
        let mut renamed = rename().await;
        let is_missing = matches!(renamed, Err(FsError::Store(ClientError::KeyNotFound { .. })));
        if is_missing && self.directories.get(inode)?.marker.is_none() && !self.sessions.below(from).is_empty() {
            // The directory has only files that are not committed yet.
            self.ensure_marker(inode).await?;
            renamed = rename().await;
        }
        renamed.map_err(|error| match error {
            FsError::Store(ClientError::KeyNotFound { .. }) => FsError::NotFound,
            FsError::Store(ClientError::KeyExists { .. }) => FsError::Exists,
            FsError::Store(ClientError::KeyChanged { .. }) => {
                self.directories.outdate(parent, |_| true);
                FsError::LookAgain
            }
            FsError::Store(ClientError::InvalidKey { .. }) => {
                let limit_bytes = self.store.key_limit_bytes();
                FsError::NameTooLong { length_bytes: limit_bytes + 1, limit_bytes }
            }
            other => other,
        })
    }

    /// Makes the kernel request the moved entries again. The watch may still report earlier changes under their old
    /// keys, which no longer lead to them. This runs in the background, because the kernel holds the directories' locks
    /// until the rename returns.
    fn revalidate_moved(&self, files: Vec<(Key, Inode, bool)>, directories: Vec<Inode>) {
        let of_file = |(key, inode, is_open): (Key, Inode, bool)| {
            // An open file without its name would appear as deleted in `/proc`.
            let name = if is_open { None } else { self.name_invalidation(&key) };
            name.unwrap_or(Invalidation::Attributes(inode))
        };
        let outdated: Vec<_> =
            directories.into_iter().map(Invalidation::Attributes).chain(files.into_iter().map(of_file)).collect();
        self.invalidate_later(outdated);
    }
}
