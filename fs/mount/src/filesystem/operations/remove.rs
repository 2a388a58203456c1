//! Deleting files and directories.

use std::ffi::OsStr;
use std::sync::Arc;

use cairn_client::{ClientError, DirectoryChange};
use cairn_proto::records::Key;

use super::FileSystem;
use crate::filesystem::names::{DirectoryPath, DirectoryState, NameChange};
use crate::filesystem::posix::{FsError, Inode, map_key_error, while_caller_waits};
use crate::filesystem::writing::{SessionGuard, WriteSession};

impl FileSystem {
    /// Deletes a file. If the file is being written, its handles keep working, but commit nothing afterwards.
    pub(crate) async fn unlink_in(&self, parent: Inode, name: &OsStr) -> Result<(), FsError> {
        let _held = self.names.hold_names(&[(parent, name)]).await?;
        let keys = self.names.keys_of(parent, name).await?;
        let key = self.names.existing_key(&keys).await?;
        self.names.keep_directory(parent).await?;
        let inode = self.inodes.inode_for_key(&key);
        let session = self.sessions.bound(&key);
        self.unlink_key(&key).await?;
        self.inodes.mark_nameless(&key);
        self.names.added.record((parent, name), NameChange::Removed);
        if let Some(inode) = inode.filter(|_| session.is_none_or(|session| !session.has_writers())) {
            self.leave_group(inode);
        }
        self.names.file_removed(parent, &keys).await
    }

    async fn unlink_key(&self, key: &Key) -> Result<(), FsError> {
        let _name = self.names.name_locks.lock(key).await;
        self.names.release_vacated_key(key).await?;
        if let Some(session) = self.sessions.bound(key) {
            return self.unlink_session(key, &session).await;
        }
        let deleted = while_caller_waits(self.store.delete(key)).await.map_err(map_key_error);
        // Also after a failure: the response may have been lost.
        self.kernel.names_changed();
        deleted
    }

    async fn unlink_session(&self, key: &Key, session: &Arc<WriteSession>) -> Result<(), FsError> {
        let mut state = self.lock_unless_stalled(session).await?;
        if session.key() != *key {
            return Err(FsError::LookAgain);
        }
        self.prepare_removal(session, &mut state).await?;
        if state.is_in_store() {
            match while_caller_waits(self.store.delete(key)).await {
                // Another client deleted the key first, which has the same result.
                Ok(()) | Err(FsError::Store(ClientError::KeyNotFound { .. })) => {}
                Err(error) => return Err(error),
            }
        }
        self.unlink_locally(session, &mut state);
        Ok(())
    }

    pub(super) fn unlink_locally(&self, session: &WriteSession, state: &mut SessionGuard<'_>) {
        state.mark_unlinked();
        self.sessions.unbind(session);
    }

    /// Removes the directory `name` from `parent` if it is empty.
    pub(crate) async fn remove_directory(&self, parent: Inode, name: &OsStr) -> Result<DirectoryChange, FsError> {
        let _held = self.names.hold_names(&[(parent, name)]).await?;
        let marker = self.names.keys_of(parent, name).await?.marker.ok_or(FsError::NotDirectory)?;
        if !self.sessions.below(&marker).is_empty() {
            return Ok(DirectoryChange::NotEmpty);
        }
        self.names.keep_directory(parent).await?;
        let is_local = self.names.directories.at(marker.as_str()).is_some_and(|(_, record)| record.marker.is_none());
        let removed = while_caller_waits(self.store.remove_directory(&marker)).await;
        self.kernel.names_changed();
        let removed = match removed {
            Err(FsError::Store(ClientError::KeyNotFound { .. })) if is_local => DirectoryChange::Done,
            Err(FsError::Store(ClientError::KeyNotFound { .. })) => return Err(FsError::NotFound),
            removed => removed?,
        };
        if removed == DirectoryChange::Done {
            self.names.directories.unlink(&DirectoryPath::of_marker(&marker), DirectoryState::Removed);
            self.names.added.record((parent, name), NameChange::Removed);
            self.names.touch(parent);
        }
        Ok(removed)
    }
}
