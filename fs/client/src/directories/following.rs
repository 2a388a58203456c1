//! Finds the key that renames have made of a key.

use cairn_proto::records::Key;
use cairn_proto::wire::directories_client::DirectoriesClient;
use cairn_proto::wire::{self, key_anchor};

use crate::client::Client;
use crate::error::ClientError;
use crate::responses::optional_key;

/// The file whose renames a key follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Anchor {
    /// The number of the key's own file.
    File(u64),
    /// The number of the marker of the directory that contains the key.
    Directory(u64),
}

/// The current form of a key with an [`Anchor`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FollowedKey {
    /// The key, or `None` if the caller cannot see it.
    pub key: Option<Key>,
    /// False if the anchor has been deleted. The key is then the last known one.
    pub exists: bool,
}

impl FollowedKey {
    /// Creates the value from its fields.
    pub const fn new(key: Option<Key>, exists: bool) -> Self {
        Self { key, exists }
    }
}

impl From<Anchor> for wire::KeyAnchor {
    fn from(anchor: Anchor) -> Self {
        let number = match anchor {
            Anchor::File(number) => key_anchor::Number::File(number),
            Anchor::Directory(number) => key_anchor::Number::Directory(number),
        };
        Self { number: Some(number) }
    }
}

impl Client {
    /// Returns what renames of `anchor` have made of `key`. The result is never `None`.
    pub async fn follow_key(&self, key: &Key, anchor: Anchor) -> Result<Option<FollowedKey>, ClientError> {
        let connection = &self.connection;
        let min_applied_index = connection.open_segments.applied_index();
        let request = wire::FollowKeyRequest { key: key.to_string(), anchor: Some(anchor.into()), min_applied_index };
        let response = connection.send_idempotent("find the file", DirectoriesClient::FOLLOW_KEY, request).await?;
        connection.open_segments.observe_index(response.applied_index);
        if !response.exists || response.key != key.as_str() {
            connection.key_cache.invalidate(key);
        }
        Ok(Some(FollowedKey { key: optional_key(response.key)?, exists: response.exists }))
    }
}
