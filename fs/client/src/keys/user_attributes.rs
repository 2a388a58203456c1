//! Reading and changing the extended attributes of a key.

use cairn_proto::records::{
    Key, StampedEntry, USER_ATTRIBUTES_LIMIT_BYTES, UserAttributeChange, UserAttributeFault, UserAttributes,
};
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::wire::{self, UserAttributeOutcome};

use super::{checked_entry, none_if_not_found};
use crate::error::ClientError;
use crate::shared::{Client, Connection};

/// Error of [`Client::change_user_attributes`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UserAttributeError {
    /// The request failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The change does not apply to the file's attributes, which are unchanged.
    #[error(transparent)]
    Fault(#[from] UserAttributeFault),
}

impl Client {
    /// Returns whether all masters support symbolic links and extended attributes.
    pub async fn allows_links_and_user_attributes(&self) -> Result<bool, ClientError> {
        self.connection.allows_file_tree().await
    }

    /// Returns the entry of `key` with its extended attributes, or `None` if the key does not exist. Needs the read
    /// right.
    pub async fn user_attributes(&self, key: &Key) -> Result<Option<(StampedEntry, UserAttributes)>, ClientError> {
        self.connection.user_attributes(key, 0).await
    }

    /// Changes the extended attributes of `key` atomically, and returns its new entry. Fails with
    /// [`ClientError::KeyChanged`] unless the key has the file number `file`; 0 matches any file.
    pub async fn change_user_attributes(
        &self,
        key: &Key,
        file: u64,
        change: &UserAttributeChange,
    ) -> Result<StampedEntry, UserAttributeError> {
        const OPERATION: &str = "change the extended attributes";
        use UserAttributeChange::{Create, Replace, Set};
        // A request over the message limit could never be sent, and would be retried until the deadline.
        if matches!(change, Set(_, value) | Create(_, value) | Replace(_, value) if value.len() > USER_ATTRIBUTES_LIMIT_BYTES)
        {
            return Err(UserAttributeFault::TooLarge.into());
        }
        let connection = &self.connection;
        connection.require_support_for(OPERATION, "extended attributes").await?;
        let request = |id| wire::ChangeUserAttributesRequest {
            request: Some(id),
            key: key.to_string(),
            file,
            change: Some(change.into()),
        };
        let response = connection.mutate(OPERATION, MetadataClient::CHANGE_USER_ATTRIBUTES, request).await;
        let response = connection.invalidate_on_error(&[key], response)?;
        let fault = match response.outcome() {
            UserAttributeOutcome::Applied => {
                connection.changed(response.applied_index);
                return Ok(connection.cache_entry(key, response.applied_index, response.entry)?);
            }
            UserAttributeOutcome::Exists => UserAttributeFault::Exists,
            UserAttributeOutcome::Missing => UserAttributeFault::Missing,
            UserAttributeOutcome::TooLarge => UserAttributeFault::TooLarge,
            UserAttributeOutcome::Unspecified => {
                return Err(ClientError::protocol("master", "the response has no outcome").into());
            }
        };
        // The fault may come from a change that the watch has not reported yet.
        connection.key_cache.invalidate(key);
        Err(fault.into())
    }
}

impl Connection {
    /// Fails unless all masters support `feature`, a plural noun. An older master would ignore it in a commit.
    pub(crate) async fn require_support_for(&self, what: &'static str, feature: &str) -> Result<(), ClientError> {
        if self.allows_file_tree().await? {
            return Ok(());
        }
        Err(ClientError::Refused {
            what,
            why: format!("{feature} need support from all masters; start and upgrade them"),
        })
    }

    /// Requests the entry and the extended attributes that `key` had at log index `at_index`, or has now if that is 0.
    pub(crate) async fn user_attributes(
        &self,
        key: &Key,
        at_index: u64,
    ) -> Result<Option<(StampedEntry, UserAttributes)>, ClientError> {
        let request = wire::LookUpRequest {
            target: Some(wire::look_up_request::Target::Key(key.to_string())),
            min_applied_index: self.open_segments.applied_index(),
            entry_only: true,
            with_user_attributes: true,
            at_index,
            ..Default::default()
        };
        let response = self.send_idempotent("read the extended attributes", MetadataClient::LOOK_UP, request).await;
        let Some(mut response) = none_if_not_found(response)? else { return Ok(None) };
        self.open_segments.observe_index(response.applied_index);
        let attributes = response.entry.as_mut().map(UserAttributes::take_from).transpose();
        let attributes = attributes.map_err(|error| ClientError::protocol("master", error))?.unwrap_or_default();
        Ok(Some((checked_entry(key.as_str(), response.entry)?.1, attributes)))
    }
}
