//! Prepares a session for a lock that other mounts see.

use std::sync::Arc;

use cairn_client::{Anchor, ClientError, Precondition};
use cairn_proto::records::{AttributeMask, KeyEntry};

use super::{SessionState, WriteSession};
use crate::filesystem::posix::FsError;
use crate::filesystem::store::{BlobStore, OpenBlob};

/// The maximum number of attempts to create a key. An attempt fails only if another client creates and deletes it.
const CREATE_ATTEMPTS: usize = 16;

impl<S: BlobStore> WriteSession<S> {
    /// Returns the last commit, or the entry that the session found at open.
    pub(crate) fn stored(&self) -> Option<KeyEntry> {
        self.snapshot.lock().stored
    }
}

impl<S: BlobStore> SessionState<S> {
    /// Commits a new file, so that it has one number on all mounts. Never replaces a file that another client has
    /// created in the meantime: an empty session continues with that file, and appends are reapplied on it.
    pub(crate) async fn establish(&mut self) -> Result<(), FsError> {
        if self.stored.is_some() || self.is_unlinked {
            return Ok(());
        }
        self.check()?;
        if self.contents.size_bytes() == 0 && self.target.precondition != Precondition::Absent {
            (self.target.precondition, self.is_changing) = (Precondition::Absent, true);
            let created = self.create_or_join().await;
            return self.finish_operation(created).await;
        }
        if !self.target.only_appends {
            self.target.precondition = Precondition::Absent;
        }
        self.commit(0).await
    }

    async fn create_or_join(&mut self) -> Result<(), FsError> {
        for _ in 0..CREATE_ATTEMPTS {
            match self.try_commit(0).await {
                Err(FsError::Store(ClientError::KeyExists { .. })) => {}
                committed => return committed,
            }
            if let Some(blob) = self.target.open(&*self.store).await? {
                if !blob.entry().attributes.is_regular() {
                    break;
                }
                self.own_attributes = AttributeMask::NONE;
                self.reset_to_blob(Arc::new(blob));
                self.is_dirty = false;
                return self.store_pending_user_attributes().await;
            }
        }
        Err(FsError::Replaced { key: self.target.key.to_string() })
    }

    /// Continues with the current version of the file, unless there are uncommitted changes. Returns false if the file
    /// is deleted, or was renamed in a store that cannot follow it. The session can then never commit.
    pub(crate) async fn follow_key(&mut self) -> Result<bool, FsError> {
        let Some(stored) = self.stored.filter(|_| self.check().is_ok() && !self.is_unlinked) else { return Ok(true) };
        let exists = match self.store.cluster().follow_key(&self.target.key, Anchor::File(stored.file)).await? {
            Some(followed) => followed.exists,
            None => self.store.stamped_entry(&self.target.key).await?.is_some_and(|now| now.entry.file == stored.file),
        };
        if exists {
            return self.reload().await.map(|()| true);
        }
        if self.is_dirty && self.contents.size_bytes() == 0 {
            // Only a truncation is pending, and the file that it applied to is gone.
            (self.is_dirty, self.has_overwritten) = (false, true);
        }
        (self.target.precondition, self.target.only_appends) = (Precondition::Blob(stored.blob), false);
        Ok(false)
    }
}
