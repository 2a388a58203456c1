use cairn_proto::records::{Key, KeyEntry, Precondition, StampedEntry};
use cairn_proto::wire;
use cairn_proto::wire::history_client::HistoryClient;

use crate::error::ClientError;
use crate::keys::{checked_cursor, checked_entry};
use crate::reading::FoundBlob;
use crate::shared::Client;

/// Number of keys in one page of [`Client::deleted`].
const KEYS_PER_PAGE: u32 = 1000;

/// The current or a former entry of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyVersion {
    /// The key.
    pub key: Key,
    /// The file's blob, size and attributes.
    pub entry: StampedEntry,
    /// The log index at which the entry became current, which identifies the version.
    pub since_index: u64,
    /// The log index of the change that ended the version; `None` for the current entry.
    pub until_index: Option<u64>,
    /// The change that ended the version.
    pub end: wire::VersionEnd,
    /// The time of that change in milliseconds since 1970; `None` for the current entry.
    pub ended_at_ms: Option<u64>,
    /// The first eight named snapshots that include the version. Set only by [`Client::versions`].
    pub snapshots: Vec<String>,
    /// If the version ended with a rename: the key that its file has now or had last, if this client may list that key.
    /// Set only by [`Client::versions`].
    pub renamed_to: Option<Key>,
}

/// One page of keys, each with its newest former version.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct VersionPage {
    /// The versions, in key order.
    pub versions: Vec<KeyVersion>,
    /// Cursor to pass as `start_after` for the next page; `None` on the last page.
    pub continue_after: Option<Key>,
}

impl KeyVersion {
    fn all_from_wire(versions: Vec<wire::KeyVersion>) -> Result<Vec<Self>, ClientError> {
        let checked = |version: wire::KeyVersion| {
            let end = version.end();
            let (key, entry) = checked_entry(&version.key, version.entry)?;
            let ended_at_ms = (version.until_index != 0).then_some(version.ended_at_ms);
            let renamed_to = Some(version.renamed_to).filter(|key| !key.is_empty()).map(Key::try_from);
            let renamed_to = renamed_to.transpose().map_err(|error| ClientError::protocol("master", error))?;
            Ok(Self {
                key,
                entry,
                since_index: version.since_index,
                until_index: Some(version.until_index).filter(|index| *index != 0),
                end,
                ended_at_ms,
                snapshots: version.snapshots,
                renamed_to,
            })
        };
        versions.into_iter().map(checked).collect()
    }
}

impl Client {
    /// Lists the versions of `key`, newest first, beginning with its current entry if it has one.
    pub async fn versions(&self, key: &Key) -> Result<Vec<KeyVersion>, ClientError> {
        const OPERATION: &str = "list the versions";
        self.connection.require_history(OPERATION).await?;
        let (mut versions, mut before_index) = (Vec::new(), 0);
        loop {
            let request = wire::ListVersionsRequest {
                key: key.to_string(),
                before_index,
                refused: false,
                min_applied_index: self.observed_index(),
            };
            let page = self.connection.overview(OPERATION, HistoryClient::LIST_VERSIONS, request).await?;
            versions.extend(KeyVersion::all_from_wire(page.versions)?);
            before_index = page.continue_before;
            if before_index == 0 {
                return Ok(versions);
            }
        }
    }

    /// Lists one page of the matching keys that were deleted after log index `after_index` and do not exist now. A key
    /// that was renamed does not count as deleted.
    pub async fn deleted(
        &self,
        pattern: &str,
        start_after: Option<&Key>,
        after_index: u64,
    ) -> Result<VersionPage, ClientError> {
        let list = Some(self.connection.list_request(pattern, start_after, KEYS_PER_PAGE));
        self.former_keys(wire::ListDeletedRequest { list, after_index, all_keys: false, refused: false }).await
    }

    /// Lists one page of all keys that have former versions.
    pub async fn keys_with_history(&self, start_after: Option<&Key>) -> Result<VersionPage, ClientError> {
        self.keys_with_versions("", start_after, false).await
    }

    /// Lists the contents of `key` that lost a conflict on a mount, newest first. They belong to no past state, so read
    /// them with [`Client::look_up_version`].
    pub async fn refused_versions(&self, key: &Key) -> Result<Vec<KeyVersion>, ClientError> {
        const OPERATION: &str = "list the versions";
        self.connection.require_history(OPERATION).await?;
        let (key, min_applied_index) = (key.to_string(), self.observed_index());
        let request = wire::ListVersionsRequest { key, before_index: 0, min_applied_index, refused: true };
        let mut page = self.connection.overview(OPERATION, HistoryClient::LIST_VERSIONS, request).await?;
        // An older master lists the other versions.
        page.versions.retain(|version| version.end() == wire::VersionEnd::Refused);
        KeyVersion::all_from_wire(page.versions)
    }

    /// Lists [`Client::versions`] and [`Client::refused_versions`] together: the current entry, then the newest first.
    pub async fn all_versions(&self, key: &Key) -> Result<Vec<KeyVersion>, ClientError> {
        let mut versions = self.versions(key).await?;
        versions.extend(self.refused_versions(key).await?);
        versions.sort_by_key(|version| std::cmp::Reverse((version.ended_at_ms.is_none(), version.since_index)));
        Ok(versions)
    }

    /// Looks up the blob of a listed version. Returns `None` once it has been collected.
    pub async fn look_up_version(&self, version: &KeyVersion) -> Result<Option<FoundBlob>, ClientError> {
        self.look_up_blob(version.entry.entry).await
    }

    /// Lists one page of all keys that have refused versions, each with the oldest of them.
    pub async fn keys_with_refused_versions(&self, start_after: Option<&Key>) -> Result<VersionPage, ClientError> {
        self.keys_with_versions("", start_after, true).await
    }

    /// Lists one page of the matching keys that have former versions or, with `refused`, refused ones.
    #[doc(hidden)]
    pub async fn keys_with_versions(
        &self,
        pattern: &str,
        start_after: Option<&Key>,
        refused: bool,
    ) -> Result<VersionPage, ClientError> {
        let list = Some(self.connection.list_request(pattern, start_after, KEYS_PER_PAGE));
        // With the highest index, an older master that ignores `refused` lists nothing.
        let after_index = if refused { u64::MAX } else { 0 };
        self.former_keys(wire::ListDeletedRequest { list, after_index, all_keys: true, refused }).await
    }

    async fn former_keys(&self, request: wire::ListDeletedRequest) -> Result<VersionPage, ClientError> {
        const OPERATION: &str = "list the history";
        self.connection.require_history(OPERATION).await?;
        let page = self.connection.overview(OPERATION, HistoryClient::LIST_DELETED, request).await?;
        Ok(VersionPage {
            versions: KeyVersion::all_from_wire(page.versions)?,
            continue_after: checked_cursor(page.continue_after)?,
        })
    }

    /// Makes the contents and attributes that `key` had at log index `at_index` current again, if `precondition` holds.
    /// No data is copied. Fails with [`ClientError::KeyNotFound`] if the key did not exist then.
    pub async fn restore(&self, key: &Key, at_index: u64, precondition: Precondition) -> Result<KeyEntry, ClientError> {
        const OPERATION: &str = "restore the version";
        let connection = &self.connection;
        connection.require_history(OPERATION).await?;
        let request = |id| wire::RestoreVersionRequest {
            request: Some(id),
            key: key.to_string(),
            at_index,
            precondition: precondition.to_wire(),
        };
        let response = connection.mutate(OPERATION, HistoryClient::RESTORE_VERSION, request).await;
        let response = connection.invalidate_on_error(&[key], response)?;
        connection.changed_to(key, response.applied_index, response.entry)
    }

    /// Permanently deletes `key` and its former versions, except those that snapshots hold. Needs an administrator.
    pub async fn purge(&self, key: &Key) -> Result<wire::PurgeResponse, ClientError> {
        const OPERATION: &str = "purge the key";
        let connection = &self.connection;
        connection.require_history(OPERATION).await?;
        let request = |id| wire::PurgeRequest { request: Some(id), key: key.to_string() };
        let response = connection
            .invalidate_on_error(&[key], connection.mutate(OPERATION, HistoryClient::PURGE, request).await)?;
        connection.open_segments.observe_index(response.applied_index);
        connection.key_cache.mark_changed(key, response.applied_index);
        Ok(response)
    }
}
