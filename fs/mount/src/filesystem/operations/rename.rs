//! Renaming files, and directories together with the files that are open below them.

use std::ffi::OsStr;
use std::sync::Arc;

use cairn_client::{Anchoring, ClientError, DirectoryChange};
use cairn_proto::records::Key;
use cairn_proto::security::Right;

use super::FileSystem;
use crate::filesystem::kernel::Invalidation;
use crate::filesystem::names::{DirectoryPath, Turn, split_key};
use crate::filesystem::posix::{FsError, Inode, map_key_error, while_caller_waits};
use crate::filesystem::writing::{SessionGuard, SessionName, WriteSession};

/// The position of a directory in its parent, which a rename of an ancestor does not change.
struct Subdirectory {
    parent: Inode,
    /// The directory's component, followed by `/`.
    rest: String,
}

impl FileSystem {
    /// Renames a file or a directory, atomically replacing what is under `to` unless `no_replace`. Returns once the
    /// masters have applied it. A file that is being written is committed first, and its later commits use the new name.
    pub(crate) async fn rename_in(
        &self,
        from: (Inode, &OsStr),
        to: (Inode, &OsStr),
        no_replace: bool,
    ) -> Result<DirectoryChange, FsError> {
        let paths = || [from.0, to.0].map(|parent| self.names.directories.path(parent).ok());
        let known = paths();
        let renamed = self.rename_at_known_paths(from, to, no_replace).await;
        if !matches!(renamed, Err(FsError::NotFound | FsError::LookAgain)) {
            return renamed;
        }
        for parent in [from.0, to.0] {
            let _held = self.names.hold_inode(parent, Turn::AfterRenames).await?;
            self.names.follow_directory(parent).await?;
        }
        if paths() == known { renamed } else { self.rename_at_known_paths(from, to, no_replace).await }
    }

    async fn rename_at_known_paths(
        &self,
        from: (Inode, &OsStr),
        to: (Inode, &OsStr),
        no_replace: bool,
    ) -> Result<DirectoryChange, FsError> {
        match self.rename_directory(from, to, no_replace).await? {
            Some(renamed) => Ok(renamed),
            None => self.rename_file(from, to, no_replace).await.map(|()| DirectoryChange::Done),
        }
    }

    async fn rename_file(&self, from: (Inode, &OsStr), to: (Inode, &OsStr), no_replace: bool) -> Result<(), FsError> {
        Box::pin(self.commit_source(from, to, no_replace)).await?;
        let _held = self.names.hold_names(&[from, to]).await?;
        let (source, target) = (self.names.keys_of(from.0, from.1).await?, self.names.keys_of(to.0, to.1).await?);
        let (old, new) = (self.names.existing_key(&source).await?, self.names.existing_key(&target).await?);
        if from.0 != to.0 {
            self.names.keep_directory(from.0).await?;
        }
        // The kernel has looked the target up, so an existing one has an inode.
        let replaces = self.inodes.inode_for_key(&new).is_some() || self.sessions.bound(&new).is_some();
        self.rename_key(old, (to.0, new), no_replace).await?;
        self.names.added.record_rename(from, to, replaces);
        self.names.touch(to.0);
        self.names.file_removed(from.0, &source).await
    }

    async fn rename_key(&self, from: Key, (parent, to): (Inode, Key), no_replace: bool) -> Result<(), FsError> {
        if from == to {
            return if no_replace { Err(FsError::Exists) } else { Ok(()) };
        }
        let no_replace = no_replace || self.store.is_write_once().await?;
        self.check_rights_to_rename(&from, &to).await?;
        let _names = self.names.name_locks.lock_both(&from, &to).await;
        self.names.release_vacated_key(&from).await?;
        // The target's session is discarded below, so the target must still be its file.
        if let Some(session) = self.sessions.bound(&to) {
            self.names.follow_session(&session).await?;
        }
        let (moved, replaced) = (self.sessions.bound(&from), self.sessions.bound(&to));
        if moved.as_ref().zip(replaced.as_ref()).is_some_and(|(moved, replaced)| Arc::ptr_eq(moved, replaced)) {
            // Another client has just made the same rename.
            return Err(FsError::NotFound);
        }
        if no_replace && replaced.is_some() {
            return Err(FsError::Exists);
        }
        let (mut moved_state, mut replaced_state) = self.lock_both(moved.as_deref(), replaced.as_deref()).await?;
        if let (Some(session), Some(state)) = (&moved, &mut moved_state)
            && !session.was_opened()
            && !state.is_clean()
        {
            // It waits for an open with `O_TRUNC` that may now go to another file, so its emptiness must not be
            // committed.
            state.fail(FsError::LookAgain).await;
        }
        // If the session ended or failed during the wait, the name refers to a committed file.
        let moved = moved.as_ref().filter(|session| !session.has_ended() && !session.has_failed());
        let mut moved_state = moved_state.filter(|_| moved.is_some());
        if let (Some(session), Some(state)) = (moved, &mut moved_state) {
            // The masters can only rename what is committed, and the new name must never show older bytes.
            self.commit_unless_stalled(session, state).await?;
        }
        if let (Some(session), Some(state)) = (&replaced, &mut replaced_state) {
            self.prepare_removal(session, state).await?;
        }
        let renamed = self.store.rename_into(&from, &to, no_replace, self.names.marker_number(parent));
        let renamed = while_caller_waits(renamed).await.map_err(map_key_error);
        if let Err(FsError::Store(ClientError::KeyChanged { .. })) = renamed {
            self.names.directories.outdate(split_key(to.as_str()).0, |_| true);
            return Err(FsError::LookAgain);
        }
        // Also after a failure: the response may have been lost.
        self.kernel.names_changed();
        if renamed == Err(FsError::Exists) && !no_replace {
            // The masters refuse with "exists" if the right to replace is missing.
            self.store.check_rights(&to, &[Right::Delete]).await?;
        }
        renamed?;
        self.inodes.rename(&from, &to);
        if let (Some(session), Some(state)) = (&replaced, &mut replaced_state) {
            self.unlink_locally(session, state);
        }
        if let Some(session) = &moved {
            self.sessions.rebind(&to, session);
        }
        self.forget_if_other_file(&to);
        if let Some(state) = &mut moved_state {
            // The client has usually cached the entry from the rename's response.
            match while_caller_waits(self.names.entry(&to)).await {
                Ok(renamed) => state.note_rename(renamed),
                Err(error) => tracing::debug!(key = %to, %error, "cannot look up the change time of a renamed file"),
            }
        }
        Ok(())
    }

    async fn check_rights_to_rename(&self, from: &Key, to: &Key) -> Result<(), ClientError> {
        self.store.check_rights(from, &[Right::Read, Right::Delete]).await?;
        self.store.check_rights(to, &[Right::Write]).await
    }

    /// Commits the source of a rename while nothing of the target is locked, because the commit may outlast the request.
    async fn commit_source(&self, from: (Inode, &OsStr), to: (Inode, &OsStr), no_replace: bool) -> Result<(), FsError> {
        let _held = self.names.hold_names(&[from]).await?;
        let key = &self.names.existing_key(&self.names.keys_of(from.0, from.1).await?).await?;
        if self.sessions.bound(key).is_none_or(|session| session.clean_commit().is_some()) {
            return Ok(());
        }
        // Nothing is committed for a rename that cannot succeed.
        let target = self.names.existing_key(&self.names.keys_of(to.0, to.1).await?).await?;
        let no_replace = no_replace || self.store.is_write_once().await?;
        if target == *key || (no_replace && self.sessions.bound(&target).is_some()) {
            return Ok(());
        }
        self.check_rights_to_rename(key, &target).await?;
        self.names.release_vacated_key(key).await?;
        let Some(session) = self.sessions.bound(key).filter(|session| session.was_opened()) else { return Ok(()) };
        let mut state = self.lock_unless_stalled(&session).await?;
        if session.has_ended() || session.has_failed() {
            return Ok(());
        }
        self.commit_unless_stalled(&session, &mut state).await
    }

    /// Waits for the files below `marker` before the subtree is locked, so that one of them cannot block the others.
    async fn prepare_subtree(&self, marker: &Key) -> Result<(), FsError> {
        for session in self.sessions.below(marker) {
            let mut state = self.lock_unless_stalled(&session).await?;
            if state.reserves_key() && !session.has_ended() && !session.has_failed() {
                self.commit_unless_stalled(&session, &mut state).await?;
            }
        }
        Ok(())
    }

    /// Locks both sessions in the order of their numbers, so that two renames cannot deadlock.
    async fn lock_both<'a>(
        &self,
        first: Option<&'a WriteSession>,
        second: Option<&'a WriteSession>,
    ) -> Result<(Option<SessionGuard<'a>>, Option<SessionGuard<'a>>), FsError> {
        let lock = |session: Option<&'a WriteSession>| async move {
            match session {
                Some(session) => self.lock_unless_stalled(session).await.map(Some),
                None => Ok(None),
            }
        };
        if first.map(WriteSession::number) < second.map(WriteSession::number) {
            return Ok((lock(first).await?, lock(second).await?));
        }
        let second = lock(second).await?;
        Ok((lock(first).await?, second))
    }

    /// Invalidates the target of a rename if the masters moved a different file than the kernel did. That happens if
    /// another client had just replaced the source, because the watch does not report this mount's own rename.
    fn forget_if_other_file(&self, key: &Key) {
        let moved = self.store.known_stamped_entry(key).and_then(|known| Inode::of_file(known.entry.file).ok());
        let shown = self.inodes.inode_for_key(key).and_then(|inode| self.inodes.get(inode));
        if moved.zip(shown).is_some_and(|(moved, shown)| !shown.is_of(moved)) {
            self.names.forget_name(key);
        }
    }

    /// Renames the directory `from`, replacing an empty directory `to` unless `no_replace`. Returns `None` if `from` is
    /// not a directory.
    async fn rename_directory(
        &self,
        from: (Inode, &OsStr),
        to: (Inode, &OsStr),
        no_replace: bool,
    ) -> Result<Option<DirectoryChange>, FsError> {
        if !self.options.directories {
            return Ok(None);
        }
        let held = self.names.hold_names(&[from, to]).await?;
        // The kernel has looked the name up, so the table knows whether it is a directory.
        let marker = self.names.keys_of(from.0, from.1).await?.marker;
        let Some((marker, inode)) =
            marker.and_then(|key| self.names.directories.inode_at(key.as_str()).map(|inode| (key, inode)))
        else {
            return Ok(None);
        };
        let source = self.subdirectory(from.0, &marker)?;
        let target = self.subdirectory(to.0, &self.names.keys_of(to.0, to.1).await?.marker()?)?;
        drop(held);
        let markers = || Ok([self.marker_of(&source)?, self.marker_of(&target)?]);
        let paths = || markers().map(|markers| markers.iter().map(Key::to_string).collect());
        // A target with open files is not empty, so nothing must be committed for it.
        if self.sessions.below(&self.marker_of(&target)?).is_empty() {
            Box::pin(self.prepare_subtree(&marker)).await?;
        }
        let _excluded = while_caller_waits(async { Ok(self.names.hold_for_rename(paths).await) }).await??;
        let [old, new] = markers()?;
        if old == new {
            return if no_replace { Err(FsError::Exists) } else { Ok(Some(DirectoryChange::Done)) };
        }
        if from.0 != to.0 {
            self.names.keep_directory(from.0).await?;
        }
        let replaces = self.names.directories.inode_at(new.as_str()).is_some();
        let renamed = self.move_subtree(inode, &old, &new, no_replace).await?;
        if renamed == DirectoryChange::Done {
            self.names.added.record_rename(from, to, replaces);
            self.names.touch(from.0);
            self.names.touch(to.0);
        }
        Ok(Some(renamed))
    }

    fn subdirectory(&self, parent: Inode, marker: &Key) -> Result<Subdirectory, FsError> {
        let rest =
            marker.as_str().strip_prefix(self.names.directories.path(parent)?.as_str()).ok_or(FsError::LookAgain)?;
        Ok(Subdirectory { parent, rest: rest.to_owned() })
    }

    fn marker_of(&self, directory: &Subdirectory) -> Result<Key, FsError> {
        self.names.checked_key(&format!("{}{}", self.names.directories.path(directory.parent)?, directory.rest))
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
        let moved = |key: &Key| self.names.checked_key(&old.moved(key.as_str(), &new));
        let mut sessions = self.sessions.below(from);
        // The same order as in the rename of a file.
        sessions.sort_by_key(|session| session.number());
        let mut locked = Vec::with_capacity(sessions.len());
        for session in &sessions {
            let state = self.lock_unless_stalled(session).await?;
            let SessionName { key, is_displaced } = session.name();
            if !session.has_ended() && !session.has_failed() && !is_displaced && key.as_str().starts_with(from.as_str())
            {
                locked.push((session, state, moved(&key)?));
            }
        }
        for (session, state, _) in &mut locked {
            // The reservation of an exclusive create cannot move.
            if state.reserves_key() {
                self.commit_unless_stalled(session, state).await?;
            }
        }
        let renamed = self.rename_keys(inode, from, to, no_replace).await;
        // Also after a failure: the response may have been lost.
        self.kernel.names_changed();
        if renamed != Ok(DirectoryChange::Done) {
            return renamed;
        }
        for (session, state, key) in &locked {
            state.note_own_move(key);
            self.sessions.rebind(key, session);
        }
        let files = self.inodes.rename_below(from, |key| moved(key).ok());
        let directories = self.names.directories.rename(&old, &new);
        self.revalidate_moved(files, directories);
        renamed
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
        let parent_file = self.names.directories.at(parent).and_then(|(_, record)| Some(record.marker?.entry.file));
        let rename = || while_caller_waits(self.store.rename_directory(from, to, no_replace, parent_file));
        let mut renamed = rename().await;
        let is_missing = matches!(renamed, Err(FsError::Store(ClientError::KeyNotFound { .. })));
        if is_missing && self.names.directories.get(inode)?.marker.is_none() && !self.sessions.below(from).is_empty() {
            // The directory has only files that are not committed yet.
            self.names.ensure_marker(inode, Anchoring::default()).await?;
            renamed = rename().await;
        }
        renamed.map_err(|error| match error {
            FsError::Store(ClientError::KeyChanged { .. }) => {
                self.names.directories.outdate(parent, |_| true);
                FsError::LookAgain
            }
            FsError::Store(ClientError::InvalidKey { .. }) => {
                let limit_bytes = self.store.key_limit_bytes();
                FsError::NameTooLong { length_bytes: limit_bytes + 1, limit_bytes }
            }
            other => map_key_error(other),
        })
    }

    /// Makes the kernel request the moved entries again. The watch may still report earlier changes under their old
    /// keys, which no longer lead to them. This runs in the background, because the kernel holds the directories' locks
    /// until the rename returns.
    fn revalidate_moved(&self, files: Vec<(Key, Inode, bool)>, directories: Vec<Inode>) {
        let of_file = |(key, inode, is_open): (Key, Inode, bool)| {
            // An open file without its name would appear as deleted in `/proc`.
            let name = if is_open { None } else { self.names.name_invalidation(&key) };
            name.unwrap_or(Invalidation::Attributes(inode))
        };
        let outdated: Vec<_> =
            directories.into_iter().map(Invalidation::Attributes).chain(files.into_iter().map(of_file)).collect();
        self.kernel.expire_later(outdated);
    }
}
