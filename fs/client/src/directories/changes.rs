use cairn_proto::records::{ChangeTime, Key};
use cairn_proto::wire::directories_client::DirectoriesClient;
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::wire::{self, DirectoryOutcome};

use crate::client::Client;
use crate::connection::Connection;
use crate::error::ClientError;

/// The outcome of removing or renaming a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum DirectoryChange {
    /// The change is committed.
    Done,
    /// Nothing changed: the directory to remove or replace has other keys, or its marker has data.
    NotEmpty,
    /// Nothing changed: the directory has more than [`DIRECTORY_RENAME_LIMIT`](crate::DIRECTORY_RENAME_LIMIT)
    /// keys, or their records do not fit in one command, and it is under `.s3/`, where nothing moves in batches.
    TooLarge,
}

/// A new time for the marker of a directory in which names were created or deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryTouch {
    /// The key of the marker.
    pub marker: Key,
    /// The file number that the marker must still have.
    pub file: u64,
    /// The new mtime and ctime.
    pub time: ChangeTime,
}

impl Client {
    /// Deletes the marker of a directory if, in the same command, the directory is empty. Fails with
    /// [`ClientError::KeyNotFound`] if no key has the prefix.
    pub async fn remove_directory(&self, marker: &Key) -> Result<DirectoryChange, ClientError> {
        let connection = &self.connection;
        let request = |id| wire::RemoveDirectoryRequest { request: Some(id), marker: marker.to_string() };
        let remove = connection.mutate("remove the directory", DirectoriesClient::REMOVE_DIRECTORY, request);
        let response = connection.invalidate_on_error(&[marker], remove.await)?;
        connection.key_cache.mark_changed(marker, response.applied_index);
        connection.record_outcome(response)
    }

    /// Calls [`Client::rename_directory_into`] without a condition on the parent directory.
    pub async fn rename_directory(
        &self,
        from: &Key,
        to: &Key,
        no_replace: bool,
    ) -> Result<DirectoryChange, ClientError> {
        self.rename_directory_into(from, to, no_replace, None).await
    }

    /// Renames all keys that begin with `from` atomically. Both names must end in `/`, and `to` must not be inside
    /// `from`. The entries stay the same, except that the change time of the marker rises.
    ///
    /// An empty directory at `to` is replaced. A large directory moves in batches; the client's deadline then limits
    /// only the time without progress.
    ///
    /// # Errors
    /// - [`ClientError::KeyNotFound`] if no key begins with `from`.
    /// - [`ClientError::KeyExists`] if a file has the name of `to`. Also if the directory `to` exists, and `no_replace`
    ///   is set, the access key may not delete its marker, or the cluster forbids overwriting.
    /// - [`ClientError::Refused`] if the rename would drop a quota or the settings of a bucket.
    /// - [`ClientError::InvalidKey`] if a new key would be too long.
    /// - [`ClientError::KeyChanged`] if `parent_file` is set and is not the file number of the marker above `to`.
    pub async fn rename_directory_into(
        &self,
        from: &Key,
        to: &Key,
        no_replace: bool,
        parent_file: Option<u64>,
    ) -> Result<DirectoryChange, ClientError> {
        let connection = &self.connection;
        let request = |id| wire::RenameDirectoryRequest {
            request: Some(id),
            from: from.to_string(),
            to: to.to_string(),
            no_replace,
            parent_file: parent_file.unwrap_or_default(),
            allows_batches: true,
        };
        let rename = connection.mutate("rename the directory", DirectoriesClient::RENAME_DIRECTORY, request);
        let response = rename.await;
        // After an error, the command may still have been applied.
        let index = response.as_ref().ok().map(|response| response.applied_index);
        connection.own_trees.lock().forget(to);
        connection.key_cache.mark_prefixes_changed(&[from.as_str(), to.as_str()], index);
        let response = response.inspect_err(|_| connection.key_cache.invalidate_parent(to))?;
        let outcome = connection.record_outcome(response)?;
        if response.is_moving {
            connection.wait_for_last_batch(from, response.applied_index).await;
        }
        Ok(outcome)
    }

    /// Sets the mtime and ctime of up to [`DIRECTORY_TOUCHES_LIMIT`](crate::DIRECTORY_TOUCHES_LIMIT) markers in
    /// one command. Skips a marker that is missing, has another file number, or whose ctime is not older.
    pub async fn touch_directories(&self, touches: &[DirectoryTouch]) -> Result<(), ClientError> {
        if touches.is_empty() {
            return Ok(());
        }
        let connection = &self.connection;
        let to_wire = |touch: &DirectoryTouch| wire::DirectoryTouch {
            marker: touch.marker.to_string(),
            file: touch.file,
            time_ns: touch.time.0,
        };
        let request =
            |id| wire::TouchDirectoriesRequest { request: Some(id), touches: touches.iter().map(to_wire).collect() };
        let touch = connection.mutate("set the times of directories", DirectoriesClient::TOUCH_DIRECTORIES, request);
        let markers: Vec<&Key> = touches.iter().map(|touch| &touch.marker).collect();
        let response = connection.invalidate_on_error(&markers, touch.await)?;
        connection.changed(response.applied_index);
        for marker in markers {
            connection.key_cache.mark_changed(marker, response.applied_index);
        }
        Ok(())
    }
}

impl Connection {
    /// Waits until the masters serve requests under `from` again, after its rename at `min_applied_index`. That rename
    /// is committed and the masters will complete it, so an error here must not fail it.
    async fn wait_for_last_batch(&self, from: &Key, min_applied_index: u64) {
        // Unlike a lookup of only the entry, this needs no other right than the rename did.
        let target = Some(wire::look_up_request::Target::Key(from.to_string()));
        let request = wire::LookUpRequest { target, min_applied_index, ..Default::default() };
        match self.send_idempotent("wait for the rename", MetadataClient::LOOK_UP, request).await {
            Ok(_) | Err(ClientError::KeyNotFound { .. }) => {}
            Err(error) => tracing::warn!(%error, "the rename is committed, but its keys may not be readable yet"),
        }
    }

    /// Records that this client sent the command of `response`, and returns its outcome.
    fn record_outcome(&self, response: wire::DirectoryChangeResponse) -> Result<DirectoryChange, ClientError> {
        self.changed(response.applied_index);
        match response.outcome() {
            DirectoryOutcome::Done => Ok(DirectoryChange::Done),
            DirectoryOutcome::NotEmpty => Ok(DirectoryChange::NotEmpty),
            DirectoryOutcome::TooLarge => Ok(DirectoryChange::TooLarge),
            DirectoryOutcome::Unspecified => {
                Err(ClientError::invalid_response("unknown outcome of a directory change"))
            }
        }
    }
}
