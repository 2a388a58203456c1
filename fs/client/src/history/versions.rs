use cairn_proto::records::{Key, KeyEntry, Precondition, StampedEntry, UserAttributes};
use cairn_proto::wire::history_client::HistoryClient;
use cairn_proto::wire::{self, UnfinishedSelection};

use crate::client::Client;
use crate::error::ClientError;
use crate::key_filter::KeyFilter;
use crate::reading::FoundBlob;
use crate::responses::{checked_entry, optional_key};

/// Number of keys in one page of [`Client::former_keys`].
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
    /// The origin of the change that began the version. Set only by [`Client::all_versions`].
    #[doc(hidden)]
    pub begun_by: Option<wire::Origin>,
    /// The origin of the change that ended it. Set only by [`Client::all_versions`].
    #[doc(hidden)]
    pub ended_by: Option<wire::Origin>,
    /// Present in an unfinished version.
    #[doc(hidden)]
    pub unfinished: Option<Box<UnfinishedDetails>>,
}

/// The facts that only an unfinished version has.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(hidden)]
pub struct UnfinishedDetails {
    /// The log index since which the version has had its key.
    pub named_index: u64,
    /// Whether the version was replaced or deleted, so that only the history or a snapshot keeps it.
    pub is_former: bool,
    /// The key's current entry. Set only by [`FormerKeys::Abandoned`].
    pub file: Option<StampedEntry>,
    /// Set only by [`FormerKeys::OpenAt`].
    pub user_attributes: UserAttributes,
}

/// The keys that [`Client::former_keys`] lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum FormerKeys {
    /// Keys that were deleted after this log index and do not exist now. A renamed key does not count as deleted.
    DeletedAfter(u64),
    /// Keys that have former versions.
    WithVersions,
    /// Keys that have refused versions, each with the oldest of them.
    WithRefusedVersions,
    /// Keys that have unfinished versions, each with one of them.
    WithUnfinishedVersions,
    /// Keys that have unfinished versions whose writers have left, each with the newest of them.
    Abandoned,
    /// Like [`Self::Abandoned`], for the keys that do not exist. Includes the unfinished versions that were deleted,
    /// and omits those that were saved or deleted up to this log index.
    UnfinishedWithoutFile(u64),
    /// All unfinished versions that the snapshot with this log index holds. A key may have several.
    OpenAt(u64),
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

impl UnfinishedDetails {
    fn from_wire(key: &Key, details: wire::UnfinishedDetails) -> Result<Box<Self>, ClientError> {
        let wire::UnfinishedDetails { named_index, is_former, file, user_attributes } = details;
        let file = file.map(|file| checked_entry(key.as_str(), Some(file))).transpose()?.map(|(_, file)| file);
        let user_attributes = UserAttributes::try_from(user_attributes.unwrap_or_default())
            .map_err(|refusal| ClientError::from_refusal("list the history", refusal))?;
        Ok(Box::new(Self { named_index, is_former, file, user_attributes }))
    }
}

impl KeyVersion {
    /// Returns whether this is an unfinished version that only the history or a snapshot keeps.
    #[doc(hidden)]
    #[must_use]
    pub fn is_former_unfinished(&self) -> bool {
        self.unfinished.as_ref().is_some_and(|details| details.is_former)
    }

    /// Returns the log indexes whose directories protected a refused or unfinished version. They are never empty.
    #[doc(hidden)]
    #[must_use]
    pub fn uncommitted_span(&self) -> std::ops::Range<u64> {
        let start = self.unfinished.as_ref().map_or(self.since_index, |details| details.named_index);
        start..self.until_index.unwrap_or_default().max(start + 1)
    }

    fn all_from_wire(versions: Vec<wire::KeyVersion>) -> Result<Vec<Self>, ClientError> {
        let checked = |version: wire::KeyVersion| {
            let end = version.end();
            let (key, entry) = checked_entry(&version.key, version.entry)?;
            let ended_at_ms = (version.until_index != 0).then_some(version.ended_at_ms);
            Ok(Self {
                unfinished: version
                    .unfinished
                    .map(|details| UnfinishedDetails::from_wire(&key, details))
                    .transpose()?,
                key,
                entry,
                since_index: version.since_index,
                until_index: Some(version.until_index).filter(|index| *index != 0),
                end,
                ended_at_ms,
                snapshots: version.snapshots,
                renamed_to: optional_key(version.renamed_to)?,
                begun_by: version.begun_by,
                ended_by: version.ended_by,
            })
        };
        versions.into_iter().map(checked).collect()
    }
}

impl Client {
    /// Lists the versions of `key`, newest first, beginning with its current entry if it has one.
    pub async fn versions(&self, key: &Key) -> Result<Vec<KeyVersion>, ClientError> {
        self.list_versions(key, false).await
    }

    async fn list_versions(&self, key: &Key, with_origins: bool) -> Result<Vec<KeyVersion>, ClientError> {
        let (mut versions, mut before_index) = (Vec::new(), 0);
        loop {
            let request = wire::ListVersionsRequest { before_index, with_origins, ..Default::default() };
            let page = self.version_page(key, request).await?;
            versions.extend(KeyVersion::all_from_wire(page.versions)?);
            before_index = page.continue_before;
            if before_index == 0 {
                return Ok(versions);
            }
        }
    }

    async fn version_page(
        &self,
        key: &Key,
        selection: wire::ListVersionsRequest,
    ) -> Result<wire::ListVersionsResponse, ClientError> {
        const OPERATION: &str = "list the versions";
        let (key, min_applied_index) = (key.to_string(), self.observed_index());
        let request = wire::ListVersionsRequest { key, min_applied_index, ..selection };
        self.connection.overview(OPERATION, HistoryClient::LIST_VERSIONS, request).await
    }

    /// Lists the contents of `key` that lost a conflict on a mount, newest first. They belong to no past state, so read
    /// them with [`Client::look_up_version`].
    pub async fn refused_versions(&self, key: &Key) -> Result<Vec<KeyVersion>, ClientError> {
        let page = self.version_page(key, wire::ListVersionsRequest { refused: true, ..Default::default() }).await?;
        KeyVersion::all_from_wire(page.versions)
    }

    /// Lists the unfinished versions of `key`, which mounts have saved while the file was open, and then its
    /// [refused versions](Client::refused_versions).
    pub async fn uncommitted_versions(&self, key: &Key) -> Result<Vec<KeyVersion>, ClientError> {
        let request = wire::ListVersionsRequest { refused: true, with_unfinished: true, ..Default::default() };
        KeyVersion::all_from_wire(self.version_page(key, request).await?.versions)
    }

    /// Lists [`Client::versions`] and [`Client::uncommitted_versions`] together: the current entry, then the newest first.
    pub async fn all_versions(&self, key: &Key) -> Result<Vec<KeyVersion>, ClientError> {
        let mut versions = self.list_versions(key, true).await?;
        versions.extend(self.uncommitted_versions(key).await?);
        versions.sort_by_key(|version| std::cmp::Reverse((version.ended_at_ms.is_none(), version.since_index)));
        Ok(versions)
    }

    /// Looks up the blob of a listed version. Returns `None` once it has been collected.
    pub async fn look_up_version(&self, version: &KeyVersion) -> Result<Option<FoundBlob>, ClientError> {
        let user_attributes = version.unfinished.as_ref().map_or_default(|details| details.user_attributes.clone());
        Ok(self.look_up_blob(version.entry.entry).await?.map(|found| found.replacing_user_attributes(user_attributes)))
    }

    /// Lists one page of the keys in `selection` that match `pattern`.
    pub async fn former_keys(
        &self,
        selection: FormerKeys,
        pattern: &str,
        start_after: Option<&Key>,
    ) -> Result<VersionPage, ClientError> {
        const OPERATION: &str = "list the history";
        let mut list = self.connection.list_request(pattern, start_after, KEYS_PER_PAGE);
        let filter = KeyFilter::widen(&mut list.pattern)?;
        let refused = wire::ListDeletedRequest { all_keys: true, refused: true, ..Default::default() };
        let unfinished = |selection: UnfinishedSelection, after_index| wire::ListDeletedRequest {
            unfinished: true,
            selection: selection.into(),
            after_index,
            ..refused.clone()
        };
        let request = match selection {
            FormerKeys::DeletedAfter(after_index) => wire::ListDeletedRequest { after_index, ..Default::default() },
            FormerKeys::WithVersions => wire::ListDeletedRequest { all_keys: true, ..Default::default() },
            FormerKeys::WithRefusedVersions => refused,
            FormerKeys::WithUnfinishedVersions => unfinished(UnfinishedSelection::Any, 0),
            FormerKeys::Abandoned => unfinished(UnfinishedSelection::Abandoned, 0),
            FormerKeys::UnfinishedWithoutFile(after_index) => unfinished(UnfinishedSelection::WithoutFile, after_index),
            FormerKeys::OpenAt(index) => {
                list.at_index = index;
                unfinished(UnfinishedSelection::Held, 0)
            }
        };
        let request = wire::ListDeletedRequest { list: Some(list), ..request };
        let mut page = self.connection.overview(OPERATION, HistoryClient::LIST_DELETED, request).await?;
        // A master that sends no details has ignored the selection, and also lists the versions of running writers.
        let needs_details = matches!(selection, FormerKeys::Abandoned | FormerKeys::UnfinishedWithoutFile(_));
        page.versions
            .retain(|version| filter.accepts(&version.key) && (version.unfinished.is_some() || !needs_details));
        Ok(VersionPage {
            versions: KeyVersion::all_from_wire(page.versions)?,
            continue_after: optional_key(page.continue_after)?,
        })
    }

    /// Lists one page of all keys that have former versions.
    pub async fn keys_with_history(&self, start_after: Option<&Key>) -> Result<VersionPage, ClientError> {
        self.former_keys(FormerKeys::WithVersions, "", start_after).await
    }

    /// Lists one page of [`FormerKeys::DeletedAfter`].
    pub async fn deleted(
        &self,
        pattern: &str,
        start_after: Option<&Key>,
        after_index: u64,
    ) -> Result<VersionPage, ClientError> {
        self.former_keys(FormerKeys::DeletedAfter(after_index), pattern, start_after).await
    }

    /// Makes the contents and attributes that `key` had at log index `at_index` current again, if `precondition` holds.
    /// No data is copied. Fails with [`ClientError::KeyNotFound`] if the key did not exist then.
    pub async fn restore(&self, key: &Key, at_index: u64, precondition: Precondition) -> Result<KeyEntry, ClientError> {
        self.restore_version(key, at_index, false, precondition).await
    }

    /// Commits the unfinished version `number` of `key` if `precondition` holds, and drops that version. An existing
    /// file gets the saved owner, and the permissions that both have. Fails with [`ClientError::KeyNotFound`] if there
    /// is no such version.
    pub async fn restore_unfinished(
        &self,
        key: &Key,
        number: u64,
        precondition: Precondition,
    ) -> Result<KeyEntry, ClientError> {
        self.restore_version(key, number, true, precondition).await
    }

    /// Permanently drops the unfinished version `number` of `key`. Returns false if there is no such version.
    pub async fn discard_unfinished(&self, key: &Key, number: u64) -> Result<bool, ClientError> {
        self.release_unfinished(wire::UnfinishedId { key: key.to_string(), number, ..Default::default() }, false).await
    }

    /// Discards an unfinished version, or with `only_abandons` leaves it to the administrators.
    #[doc(hidden)]
    pub async fn release_unfinished(
        &self,
        version: wire::UnfinishedId,
        only_abandons: bool,
    ) -> Result<bool, ClientError> {
        const OPERATION: &str = "discard the unfinished version";
        let request =
            |id| wire::DiscardUnfinishedRequest { request: Some(id), version: Some(version.clone()), only_abandons };
        let response = self.connection.mutate(OPERATION, HistoryClient::DISCARD_UNFINISHED, request).await?;
        self.connection.open_segments.observe_index(response.applied_index);
        Ok(response.existed)
    }

    async fn restore_version(
        &self,
        key: &Key,
        at_index: u64,
        unfinished: bool,
        precondition: Precondition,
    ) -> Result<KeyEntry, ClientError> {
        const OPERATION: &str = "restore the version";
        let connection = &self.connection;
        let request = |id| wire::RestoreVersionRequest {
            request: Some(id),
            key: key.to_string(),
            at_index,
            precondition: precondition.to_wire(),
            unfinished,
        };
        let response = connection.mutate(OPERATION, HistoryClient::RESTORE_VERSION, request).await;
        let response = connection.invalidate_on_error(&[key], response)?;
        Ok(connection.changed_to(key, response.applied_index, response.entry)?.entry)
    }

    /// Permanently deletes `key` and its former versions, except those that snapshots hold. Needs an administrator.
    pub async fn purge(&self, key: &Key) -> Result<wire::PurgeResponse, ClientError> {
        const OPERATION: &str = "purge the key";
        let connection = &self.connection;
        let request = |id| wire::PurgeRequest { request: Some(id), key: key.to_string() };
        let response = connection
            .invalidate_on_error(&[key], connection.mutate(OPERATION, HistoryClient::PURGE, request).await)?;
        connection.open_segments.observe_index(response.applied_index);
        connection.key_cache.mark_changed(key, response.applied_index);
        Ok(response)
    }
}
