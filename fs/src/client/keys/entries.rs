//! What keys point at: looked up, listed and changed.

use std::sync::Arc;

use cairn_proto::ids::BlobId;
use cairn_proto::records::{Attributes, Key, KeyEntry, Precondition, StampedEntry};
use cairn_proto::wire;
use cairn_proto::wire::metadata_client::MetadataClient;

use crate::client::error::ClientError;
use crate::client::shared::{Client, Connection};

/// The peer named in protocol errors.
const PEER: &str = "master";

/// One page of a listing, in key order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListPage {
    /// Keys and what they point at.
    pub keys: Vec<(Key, KeyEntry)>,
    /// Where the next page starts; `None` at the end.
    pub continue_after: Option<Key>,
}

/// A [`ListPage`] with the change time of each file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StampedPage {
    /// Keys and their entries.
    pub keys: Vec<(Key, StampedEntry)>,
    /// Where the next page starts; `None` at the end.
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
    /// What `key` points at now.
    pub async fn entry(&self, key: &Key) -> Result<Option<KeyEntry>, ClientError> {
        Ok(self.stamped_entry(key).await?.map(|stamped| stamped.entry))
    }

    /// Returns [`Client::entry`] with the file's change time.
    pub async fn stamped_entry(&self, key: &Key) -> Result<Option<StampedEntry>, ClientError> {
        let request = wire::LookUpRequest {
            target: Some(wire::look_up_request::Target::Key(key.as_str().to_owned())),
            min_applied_index: self.connection.open_segments.applied_index(),
            entry_only: true,
        };
        let answer = self.connection.ask("look up the key", MetadataClient::LOOK_UP, request);
        let Some(answer) = none_if_not_found(answer.await)? else {
            self.connection.key_cache.invalidate(key);
            return Ok(None);
        };
        self.connection.open_segments.observe_index(answer.applied_index);
        self.connection.cache_entry(key, answer.applied_index, answer.entry).map(Some)
    }

    /// What `key` points at, if this client knows without asking: a master said so to it, and a
    /// [`crate::client::KeyWatch`] of all keys has told of no change since and goes on. Never older than what that
    /// watch was told.
    pub fn known_entry(&self, key: &Key) -> Option<KeyEntry> {
        self.known_stamped_entry(key).map(|stamped| stamped.entry)
    }

    /// Returns [`Client::known_entry`] with the file's change time.
    pub fn known_stamped_entry(&self, key: &Key) -> Option<StampedEntry> {
        self.connection.key_cache.get(key)
    }

    /// Keys that match the shell pattern (empty: all), in order.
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
        let request = wire::ListRequest {
            pattern: pattern.to_owned(),
            start_after: start_after.map(|key| key.as_str().to_owned()).unwrap_or_default(),
            limit,
            min_applied_index: self.connection.open_segments.applied_index(),
        };
        let answer = self.connection.overview("list keys", MetadataClient::LIST, request);
        let answer = answer.await?;
        self.connection.open_segments.observe_index(answer.applied_index);
        let mut keys = Vec::with_capacity(answer.keys.len());
        for listed in answer.keys {
            keys.push(checked_entry(&listed.key, listed.entry)?);
        }
        let more = (!answer.continue_after.is_empty()).then_some(answer.continue_after);
        let more = more.map(Key::try_from).transpose().map_err(|error| ClientError::protocol(PEER, error))?;
        if more.is_some() {
            // The request for the next page must not wait for the cache, which takes answers in any order.
            let (connection, keys) = (Arc::clone(&self.connection), keys.clone());
            tokio::spawn(async move { connection.key_cache.insert_listed(answer.applied_index, &keys) });
        } else {
            self.connection.key_cache.insert_listed(answer.applied_index, &keys);
        }
        Ok(StampedPage { keys, continue_after: more })
    }

    /// Returns the highest log index in any response so far. No page that this client has listed is newer.
    pub(crate) fn observed_index(&self) -> u64 {
        self.connection.open_segments.applied_index()
    }

    /// Deletes a key.
    pub async fn delete(&self, key: &Key, precondition: Precondition) -> Result<(), ClientError> {
        let request =
            wire::DeleteRequest { request: None, key: key.as_str().to_owned(), precondition: precondition.to_wire() };
        let answer = self.connection.mutate("delete the key", MetadataClient::DELETE, |id| wire::DeleteRequest {
            request: Some(id),
            ..request.clone()
        });
        let applied_index = self.connection.invalidate_on_error(&[key], answer.await)?.applied_index;
        self.connection.changed(applied_index);
        self.connection.key_cache.mark_changed(key, applied_index);
        Ok(())
    }

    /// Renames a key, atomically replacing `to` unless `no_replace`.
    pub async fn rename(&self, from: &Key, to: &Key, no_replace: bool) -> Result<(), ClientError> {
        let keys = [from, to];
        let (from, to) = (from.as_str().to_owned(), to.as_str().to_owned());
        let request = wire::RenameRequest { request: None, from, to, no_replace };
        let answer = self.connection.mutate("rename the key", MetadataClient::RENAME, |id| wire::RenameRequest {
            request: Some(id),
            ..request.clone()
        });
        let wire::RenameResponse { applied_index, entry } = self.connection.invalidate_on_error(&keys, answer.await)?;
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

    /// Sets the attributes of a key that must still point at `blob`.
    pub async fn set_attributes(
        &self,
        key: &Key,
        blob: BlobId,
        attributes: Attributes,
    ) -> Result<KeyEntry, ClientError> {
        Ok(self.set_attributes_stamped(key, blob, attributes).await?.entry)
    }

    /// As [`Client::set_attributes`], and returns the file's new change time too.
    pub async fn set_attributes_stamped(
        &self,
        key: &Key,
        blob: BlobId,
        attributes: Attributes,
    ) -> Result<StampedEntry, ClientError> {
        let request = wire::SetAttributesRequest {
            request: None,
            key: key.as_str().to_owned(),
            blob: blob.to_wire(),
            attributes: Some(attributes.into()),
        };
        let answer = self.connection.mutate("set the attributes", MetadataClient::SET_ATTRIBUTES, |id| {
            wire::SetAttributesRequest { request: Some(id), ..request.clone() }
        });
        let answer = self.connection.invalidate_on_error(&[key], answer.await)?;
        self.connection.changed(answer.applied_index);
        self.connection.cache_entry(key, answer.applied_index, answer.entry)
    }
}

impl Connection {
    /// This client changed a key by the command at `applied_index`.
    pub(crate) fn changed(&self, applied_index: u64) {
        self.own_changes.add(applied_index);
        self.open_segments.observe_index(applied_index);
    }

    /// This client has `key` point at `entry` by the command at `applied_index`.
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
    fn cache_entry(
        &self,
        key: &Key,
        applied_index: u64,
        entry: Option<wire::KeyEntry>,
    ) -> Result<StampedEntry, ClientError> {
        let (_, entry) = checked_entry(key.as_str(), entry)?;
        self.key_cache.insert(key, applied_index, entry);
        Ok(entry)
    }

    /// Passes on the answer to a mutation of `keys`. On an error, their cached entries are dropped: the mutation may
    /// have been applied.
    pub(crate) fn invalidate_on_error<T>(
        &self,
        keys: &[&Key],
        answer: Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        if answer.is_err() {
            for key in keys {
                self.key_cache.invalidate(key);
            }
        }
        answer
    }
}

/// Checks the key and entry of a listing or look-up.
pub(crate) fn checked_entry(key: &str, entry: Option<wire::KeyEntry>) -> Result<(Key, StampedEntry), ClientError> {
    let key = Key::try_from(key).map_err(|error| ClientError::protocol(PEER, error))?;
    let entry = entry.ok_or_else(|| ClientError::protocol(PEER, "a key without an entry"))?;
    Ok((key, StampedEntry::try_from(entry).map_err(|error| ClientError::protocol(PEER, error))?))
}

/// Turns `KeyNotFound` into `None`.
pub(crate) fn none_if_not_found<T>(answer: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match answer {
        Ok(found) => Ok(Some(found)),
        Err(ClientError::KeyNotFound { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
