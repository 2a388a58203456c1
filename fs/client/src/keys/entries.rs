//! Looking up, listing, deleting and renaming keys, and setting their attributes.

use std::sync::Arc;

use cairn_proto::ids::BlobId;
use cairn_proto::records::{AttributeMask, Attributes, Key, KeyEntry, Precondition, StampedEntry};
use cairn_proto::wire;
use cairn_proto::wire::metadata_client::MetadataClient;

use crate::error::ClientError;
use crate::shared::{Client, Connection};

/// The peer named in protocol errors.
const PEER: &str = "master";

/// One page of a listing, in key order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListPage {
    /// The listed keys and their entries.
    pub keys: Vec<(Key, KeyEntry)>,
    /// Cursor to pass as `start_after` for the next page; `None` on the last page.
    pub continue_after: Option<Key>,
}

/// A [`ListPage`] with the change time of each file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StampedPage {
    /// The listed keys and their entries.
    pub keys: Vec<(Key, StampedEntry)>,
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

    /// Returns [`Client::entry`] with the file's change time.
    pub async fn stamped_entry(&self, key: &Key) -> Result<Option<StampedEntry>, ClientError> {
        let Some(response) = self.connection.look_up_entry(key, 0).await? else {
            self.connection.key_cache.invalidate(key);
            return Ok(None);
        };
        self.connection.cache_entry(key, response.applied_index, response.entry).map(Some)
    }

    /// Returns the cached entry of `key` without sending a request. The cache is active only while a
    /// [`crate::KeyWatch`] of all keys is connected, and an entry is never older than that watch's last event.
    pub fn known_entry(&self, key: &Key) -> Option<KeyEntry> {
        self.known_stamped_entry(key).map(|stamped| stamped.entry)
    }

    /// Returns [`Client::known_entry`] with the file's change time.
    pub fn known_stamped_entry(&self, key: &Key) -> Option<StampedEntry> {
        self.connection.key_cache.get(key)
    }

    /// Lists one page of at most `limit` keys after `start_after`, in key order. `pattern` is a shell pattern; an empty
    /// pattern matches all keys. [`Blobs::list`](crate::Blobs::list) returns all pages as a stream.
    pub async fn list(&self, pattern: &str, start_after: Option<&Key>, limit: u32) -> Result<ListPage, ClientError> {
        Ok(self.list_stamped(pattern, start_after, limit).await?.into())
    }

    /// Returns [`Client::list`] with the change time of each file.
    pub async fn list_stamped(
        &self,
        pattern: &str,
        start_after: Option<&Key>,
        limit: u32,
    ) -> Result<StampedPage, ClientError> {
        let (page, applied_index) =
            self.connection.list_page(self.connection.list_request(pattern, start_after, limit)).await?;
        if page.continue_after.is_some() {
            // Fill the cache in the background, so that the next page is not delayed. The cache accepts responses in
            // any order.
            let (connection, keys) = (Arc::clone(&self.connection), page.keys.clone());
            tokio::spawn(async move { connection.key_cache.insert_listed(applied_index, &keys) });
        } else {
            self.connection.key_cache.insert_listed(applied_index, &page.keys);
        }
        Ok(page)
    }

    /// Returns the highest log index in any response so far. No page that this client has listed is newer.
    #[doc(hidden)]
    pub fn observed_index(&self) -> u64 {
        self.connection.open_segments.applied_index()
    }

    /// Deletes a key if `precondition` holds. Fails with [`ClientError::KeyNotFound`] if the key does not exist.
    pub async fn delete(&self, key: &Key, precondition: Precondition) -> Result<(), ClientError> {
        let request =
            wire::DeleteRequest { request: None, key: key.as_str().to_owned(), precondition: precondition.to_wire() };
        let response = self.connection.mutate("delete the key", MetadataClient::DELETE, |id| wire::DeleteRequest {
            request: Some(id),
            ..request.clone()
        });
        let applied_index = self.connection.invalidate_on_error(&[key], response.await)?.applied_index;
        self.connection.changed(applied_index);
        self.connection.key_cache.mark_changed(key, applied_index);
        Ok(())
    }

    /// Renames a key atomically. An existing `to` is replaced; with `no_replace`, the call fails with
    /// [`ClientError::KeyExists`] instead.
    pub async fn rename(&self, from: &Key, to: &Key, no_replace: bool) -> Result<(), ClientError> {
        self.rename_into(from, to, no_replace, None).await
    }

    /// Works like [`Client::rename`]. With `parent_file`, fails with [`ClientError::KeyChanged`] unless the marker of
    /// the directory that contains `to` has that file number. Masters before state format 6 do not check that.
    pub async fn rename_into(
        &self,
        from: &Key,
        to: &Key,
        no_replace: bool,
        parent_file: Option<u64>,
    ) -> Result<(), ClientError> {
        let keys = [from, to];
        let (from, to) = (from.as_str().to_owned(), to.as_str().to_owned());
        let request =
            wire::RenameRequest { request: None, from, to, no_replace, parent_file: parent_file.unwrap_or(0) };
        let response = self.connection.mutate("rename the key", MetadataClient::RENAME, |id| wire::RenameRequest {
            request: Some(id),
            ..request.clone()
        });
        let wire::RenameResponse { applied_index, entry } =
            self.connection.invalidate_on_error(&keys, response.await)?;
        self.connection.changed(applied_index);
        let [from, to] = keys;
        self.connection.key_cache.mark_changed(from, applied_index);
        if entry.is_some() {
            self.connection.key_cache.invalidate(to);
            self.connection.cache_entry(to, applied_index, entry)?;
        } else {
            self.connection.key_cache.mark_changed(to, applied_index);
        }
        Ok(())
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

    /// Like [`Client::set_attributes_stamped`], for the attributes in `mask`. Masters before state format 6 set all.
    pub async fn set_masked_attributes(
        &self,
        key: &Key,
        blob: BlobId,
        attributes: Attributes,
        mask: AttributeMask,
    ) -> Result<StampedEntry, ClientError> {
        let request = wire::SetAttributesRequest {
            request: None,
            key: key.as_str().to_owned(),
            blob: blob.to_wire(),
            attributes: Some(attributes.into()),
            mask: Some(mask.to_wire()),
        };
        let response = self.connection.mutate("set the attributes", MetadataClient::SET_ATTRIBUTES, |id| {
            wire::SetAttributesRequest { request: Some(id), ..request.clone() }
        });
        let response = self.connection.invalidate_on_error(&[key], response.await)?;
        self.connection.changed(response.applied_index);
        self.connection.cache_entry(key, response.applied_index, response.entry)
    }
}

impl Connection {
    /// Requests the entry that `key` had at log index `at_index`, or has now if that is 0.
    pub(crate) async fn look_up_entry(
        &self,
        key: &Key,
        at_index: u64,
    ) -> Result<Option<wire::LookUpResponse>, ClientError> {
        let request = wire::LookUpRequest {
            target: Some(wire::look_up_request::Target::Key(key.as_str().to_owned())),
            min_applied_index: self.open_segments.applied_index(),
            entry_only: true,
            at_index,
            ..Default::default()
        };
        let response =
            none_if_not_found(self.send_idempotent("look up the key", MetadataClient::LOOK_UP, request).await)?;
        Ok(response.inspect(|response| self.open_segments.observe_index(response.applied_index)))
    }

    /// Returns the request for one page of the current keys.
    pub(crate) fn list_request(&self, pattern: &str, start_after: Option<&Key>, limit: u32) -> wire::ListRequest {
        wire::ListRequest {
            pattern: pattern.to_owned(),
            start_after: start_after.map(|key| key.as_str().to_owned()).unwrap_or_default(),
            limit,
            min_applied_index: self.open_segments.applied_index(),
            at_index: 0,
        }
    }

    /// Lists one page, and returns it with the log index of the response.
    pub(crate) async fn list_page(&self, request: wire::ListRequest) -> Result<(StampedPage, u64), ClientError> {
        let response = self.overview("list keys", MetadataClient::LIST, request).await?;
        self.open_segments.observe_index(response.applied_index);
        let mut keys = Vec::with_capacity(response.keys.len());
        for listed in response.keys {
            keys.push(checked_entry(&listed.key, listed.entry)?);
        }
        Ok((StampedPage { keys, continue_after: checked_cursor(response.continue_after)? }, response.applied_index))
    }

    /// Records that this client's command at `applied_index` changed a key.
    pub(crate) fn changed(&self, applied_index: u64) {
        self.own_changes.add(applied_index);
        self.open_segments.observe_index(applied_index);
    }

    /// Records that this client's command at `applied_index` set `key` to `entry`, and returns the validated entry.
    pub(crate) fn changed_to(
        &self,
        key: &Key,
        applied_index: u64,
        entry: Option<wire::KeyEntry>,
    ) -> Result<KeyEntry, ClientError> {
        self.changed(applied_index);
        Ok(self.cache_entry(key, applied_index, entry)?.entry)
    }

    /// Checks and caches the entry of `key` in a response.
    pub(crate) fn cache_entry(
        &self,
        key: &Key,
        applied_index: u64,
        entry: Option<wire::KeyEntry>,
    ) -> Result<StampedEntry, ClientError> {
        let (_, entry) = checked_entry(key.as_str(), entry)?;
        self.key_cache.insert(key, applied_index, entry);
        Ok(entry)
    }

    /// Returns the result of a mutation unchanged. On an error, drops the cached entries of `keys`, because the
    /// mutation may have been applied.
    pub(crate) fn invalidate_on_error<T>(
        &self,
        keys: &[&Key],
        response: Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        if response.is_err() {
            for key in keys {
                self.key_cache.invalidate(key);
            }
        }
        response
    }
}

/// Validates a key and its entry from a listing or lookup.
pub(crate) fn checked_entry(key: &str, entry: Option<wire::KeyEntry>) -> Result<(Key, StampedEntry), ClientError> {
    let key = Key::try_from(key).map_err(|error| ClientError::protocol(PEER, error))?;
    let entry = entry.ok_or_else(|| ClientError::protocol(PEER, "a key has no entry"))?;
    Ok((key, StampedEntry::try_from(entry).map_err(|error| ClientError::protocol(PEER, error))?))
}

/// Validates the cursor of a listing. Returns `None` after the last page.
pub(crate) fn checked_cursor(continue_after: String) -> Result<Option<Key>, ClientError> {
    let cursor = Some(continue_after).filter(|key| !key.is_empty());
    cursor.map(Key::try_from).transpose().map_err(|error| ClientError::protocol(PEER, error))
}

/// Turns `KeyNotFound` into `None`.
pub(crate) fn none_if_not_found<T>(response: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match response {
        Ok(found) => Ok(Some(found)),
        Err(ClientError::KeyNotFound { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
