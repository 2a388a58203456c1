//! Released calls that are special cases of a more general one. Each only converts its arguments and its result.

use cairn_proto::ids::{BlobId, SegmentId};
use cairn_proto::records::{AttributeMask, Attributes, Key, KeyEntry, StampedEntry, UserAttributes};
use cairn_proto::wire;

use crate::client::Client;
use crate::commit::{BlobCommit, CommitOptions, FileChange};
use crate::directories::DirectoryChange;
use crate::error::ClientError;
use crate::history::{FormerKeys, VersionPage};
use crate::keys::{NameChange, StampedChange, StampedPage};

/// One page of a listing, in key order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListPage {
    /// The listed keys and their entries.
    pub keys: Vec<(Key, KeyEntry)>,
    /// Cursor to pass as `start_after` for the next page; `None` on the last page.
    pub continue_after: Option<Key>,
}

impl From<StampedPage> for ListPage {
    fn from(page: StampedPage) -> Self {
        let keys = page.keys.into_iter().map(|(key, stamped)| (key, stamped.entry)).collect();
        Self { keys, continue_after: page.continue_after }
    }
}

impl From<ListPage> for StampedPage {
    fn from(page: ListPage) -> Self {
        let keys = page.keys.into_iter().map(|(key, entry)| (key, entry.into())).collect();
        Self { keys, continue_after: page.continue_after }
    }
}

impl Client {
    /// Returns the current entry of `key` (blob id, size and attributes), or `None` if the key does not exist.
    pub async fn entry(&self, key: &Key) -> Result<Option<KeyEntry>, ClientError> {
        Ok(self.stamped_entry(key).await?.map(|stamped| stamped.entry))
    }

    /// Calls [`KeyView::entry`](crate::KeyView::entry) for the present.
    pub async fn stamped_entry(&self, key: &Key) -> Result<Option<StampedEntry>, ClientError> {
        self.view().entry(key).await
    }

    /// Like [`Client::known_stamped_entry`], without the change time.
    pub fn known_entry(&self, key: &Key) -> Option<KeyEntry> {
        self.known_stamped_entry(key).map(|stamped| stamped.entry)
    }

    /// Calls [`KeyView::known_entry`](crate::KeyView::known_entry) for the present.
    pub fn known_stamped_entry(&self, key: &Key) -> Option<StampedEntry> {
        self.view().known_entry(key)
    }

    /// Like [`Client::list_stamped`], without the change times.
    pub async fn list(&self, pattern: &str, start_after: Option<&Key>, limit: u32) -> Result<ListPage, ClientError> {
        Ok(self.list_stamped(pattern, start_after, limit).await?.into())
    }

    /// Calls [`KeyView::list`](crate::KeyView::list) for the present.
    pub async fn list_stamped(
        &self,
        pattern: &str,
        start_after: Option<&Key>,
        limit: u32,
    ) -> Result<StampedPage, ClientError> {
        self.view().list(pattern, start_after, limit).await
    }

    /// Calls [`KeyView::user_attributes`](crate::KeyView::user_attributes) for the present.
    pub async fn user_attributes(&self, key: &Key) -> Result<Option<(StampedEntry, UserAttributes)>, ClientError> {
        self.view().user_attributes(key).await
    }

    /// Sets the attributes of a key. Fails with [`ClientError::KeyChanged`] unless the key still points to `blob`.
    pub async fn set_attributes(
        &self,
        key: &Key,
        blob: BlobId,
        attributes: Attributes,
    ) -> Result<KeyEntry, ClientError> {
        Ok(self.set_attributes_stamped(key, blob, attributes).await?.entry)
    }

    /// Like [`Client::set_attributes`], but also returns the file's new change time.
    pub async fn set_attributes_stamped(
        &self,
        key: &Key,
        blob: BlobId,
        attributes: Attributes,
    ) -> Result<StampedEntry, ClientError> {
        self.set_masked_attributes(key, blob, attributes, AttributeMask::ALL).await
    }

    /// Calls [`Client::rename_into`] without a condition on the parent directory.
    pub async fn rename(&self, from: &Key, to: &Key, no_replace: bool) -> Result<(), ClientError> {
        self.rename_into(from, to, no_replace, None).await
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

    /// Applies up to [`crate::NAME_CHANGES_LIMIT`] changes by one command, and returns the result of each. The
    /// client must [own](Client::owns) their keys.
    ///
    /// The request is repeated under one request id, without a deadline, until the masters respond. If the client
    /// session expires after an attempt without a response, every result is [`ClientError::OutcomeUnknown`]: the
    /// command may have been applied, but cannot be applied later.
    pub async fn change_names_once(&self, changes: &[StampedChange]) -> Vec<Result<(), ClientError>> {
        let masked: Vec<_> = changes.iter().map(|stamped| (stamped.clone(), AttributeMask::ALL)).collect();
        self.change_names_masked(&masked).await
    }

    /// Lists one page of all keys that have former versions.
    pub async fn keys_with_history(&self, start_after: Option<&Key>) -> Result<VersionPage, ClientError> {
        self.former_keys(FormerKeys::WithVersions, "", start_after).await
    }

    /// Makes a blob visible under its key. The transaction of `commit.sealed` ends, whether or not the commit succeeds.
    pub async fn commit(&self, commit: BlobCommit) -> Result<KeyEntry, ClientError> {
        self.commit_file(commit, FileChange::default()).await
    }

    /// Like [`Client::commit`], but also states how the blob relates to the file's previous contents.
    pub async fn commit_file(&self, commit: BlobCommit, file: FileChange) -> Result<KeyEntry, ClientError> {
        Ok(self.commit_after(&[], commit, file).await?.0)
    }

    /// Like [`Client::commit_file`], but first applies `changes` in the same command, and returns the result of each.
    /// If the commit fails, no change is applied.
    pub async fn commit_after(
        &self,
        changes: &[NameChange],
        commit: BlobCommit,
        file: FileChange,
    ) -> Result<(KeyEntry, Vec<Result<(), ClientError>>), ClientError> {
        let options = CommitOptions { before: changes.to_vec(), ..CommitOptions::default() };
        self.commit_with(commit, file, &options).await
    }

    /// Like [`Client::commit_file`], and replaces the file's extended attributes in the same command.
    pub async fn commit_with_user_attributes(
        &self,
        commit: BlobCommit,
        file: FileChange,
        user_attributes: &UserAttributes,
    ) -> Result<KeyEntry, ClientError> {
        let options = CommitOptions { user_attributes: Some(user_attributes.clone()), ..CommitOptions::default() };
        Ok(self.commit_with(commit, file, &options).await?.0)
    }

    /// Lists one page of orphans after `start_after`, and returns the next cursor. A page may be empty before the end.
    pub async fn orphans(
        &self,
        start_after: Option<SegmentId>,
    ) -> Result<(Vec<wire::Orphan>, Option<SegmentId>), ClientError> {
        let page = self.orphans_page(start_after).await?;
        let next = SegmentId::from_wire_opt(&page.continue_after);
        Ok((page.orphans, next.map_err(ClientError::invalid_response)?))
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
}
