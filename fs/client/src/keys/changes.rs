//! Deletes and renames single keys, and changes their attributes.

use cairn_proto::ids::BlobId;
use cairn_proto::records::{
    AttributeMask, Attributes, Key, KeyEntry, Precondition, StampedEntry, USER_ATTRIBUTES_LIMIT_BYTES,
    UserAttributeChange, UserAttributeFault, VersionId,
};
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::wire::object_versions_client::ObjectVersionsClient;
use cairn_proto::wire::{self, UserAttributeOutcome};

use crate::client::Client;
use crate::error::ClientError;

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
    /// Deletes a key if `precondition` holds. Fails with [`ClientError::KeyNotFound`] if the key does not exist.
    pub async fn delete(&self, key: &Key, precondition: Precondition) -> Result<(), ClientError> {
        let request =
            |id| wire::DeleteRequest { request: Some(id), key: key.to_string(), precondition: precondition.to_wire() };
        let response = self.connection.mutate("delete the key", MetadataClient::DELETE, request);
        let applied_index = self.connection.invalidate_on_error(&[key], response.await)?.applied_index;
        self.connection.changed_keys(&[key], applied_index);
        self.connection.key_cache.mark_missing(key, applied_index);
        Ok(())
    }

    /// Calls [`Client::rename_into`] without a condition on the parent directory.
    pub async fn rename(&self, from: &Key, to: &Key, no_replace: bool) -> Result<(), ClientError> {
        self.rename_into(from, to, no_replace, None).await
    }

    /// Renames a key atomically. An existing `to` is replaced; with `no_replace`, the call fails with
    /// [`ClientError::KeyExists`] instead.
    ///
    /// With `parent_file`, fails with [`ClientError::KeyChanged`] unless the marker of the directory that contains `to`
    /// has that file number.
    pub async fn rename_into(
        &self,
        from: &Key,
        to: &Key,
        no_replace: bool,
        parent_file: Option<u64>,
    ) -> Result<(), ClientError> {
        self.send_rename((from, to), no_replace, parent_file, None).await
    }

    /// Works like [`Client::rename_into`], once changes that are in flight have given the file the attributes of
    /// `awaited`. Returns false, without a rename, if the caller must wait for those changes itself.
    #[doc(hidden)]
    pub async fn rename_after(
        &self,
        keys: (&Key, &Key),
        no_replace: bool,
        parent_file: Option<u64>,
        awaited: &StampedEntry,
    ) -> Result<bool, ClientError> {
        let awaited = wire::AwaitedAttributes {
            file: awaited.entry.file,
            attributes: Some(awaited.entry.attributes.into()),
            changed_at_ns: awaited.changed.0,
        };
        match self.send_rename(keys, no_replace, parent_file, Some(awaited)).await {
            Err(ClientError::KeyChanged { .. } | ClientError::KeyNotFound { .. }) => Ok(false),
            renamed => renamed.map(|()| true),
        }
    }

    async fn send_rename(
        &self,
        (from, to): (&Key, &Key),
        no_replace: bool,
        parent_file: Option<u64>,
        awaited: Option<wire::AwaitedAttributes>,
    ) -> Result<(), ClientError> {
        let request = |id| wire::RenameRequest {
            request: Some(id),
            from: from.to_string(),
            to: to.to_string(),
            no_replace,
            parent_file: parent_file.unwrap_or(0),
            awaited,
        };
        let response = self.connection.mutate("rename the key", MetadataClient::RENAME, request).await;
        let response = response.inspect_err(|_| self.connection.key_cache.invalidate_parent(to));
        let wire::RenameResponse { applied_index, entry } =
            self.connection.invalidate_on_error(&[from, to], response)?;
        self.connection.changed_keys(&[from], applied_index);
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

    /// Sets the attributes in `mask`. Fails with [`ClientError::KeyChanged`] unless the key still points to `blob`.
    pub async fn set_masked_attributes(
        &self,
        key: &Key,
        blob: BlobId,
        attributes: Attributes,
        mask: AttributeMask,
    ) -> Result<StampedEntry, ClientError> {
        let request = |id| wire::SetAttributesRequest {
            request: Some(id),
            key: key.as_str().to_owned(),
            blob: blob.to_wire(),
            attributes: Some(attributes.into()),
            mask: Some(mask.to_wire()),
        };
        let response = self.connection.mutate("set the attributes", MetadataClient::SET_ATTRIBUTES, request);
        let response = self.connection.invalidate_on_error(&[key], response.await)?;
        self.connection.changed_to(key, response.applied_index, response.entry)
    }

    /// Changes the extended attributes of `key` atomically, and returns its new entry. Fails with
    /// [`ClientError::KeyChanged`] unless the key has the file number `file`; 0 matches any file.
    pub async fn change_user_attributes(
        &self,
        key: &Key,
        file: u64,
        change: &UserAttributeChange,
    ) -> Result<StampedEntry, UserAttributeError> {
        let response = self.send_attribute_change(key, None, file, change).await?;
        Ok(self.connection.changed_to(key, response.applied_index, response.entry)?)
    }

    /// Like [`Self::change_user_attributes`], for `version` or the current one. Returns the version's id, if its bucket
    /// has versioning.
    #[doc(hidden)]
    pub async fn change_version_attributes(
        &self,
        key: &Key,
        version: Option<VersionId>,
        file: u64,
        change: &UserAttributeChange,
    ) -> Result<Option<VersionId>, UserAttributeError> {
        let response = self.send_attribute_change(key, version, file, change).await?;
        self.connection.changed_keys(&[key], response.applied_index);
        Ok(VersionId::from_wire(response.version_id))
    }

    async fn send_attribute_change(
        &self,
        key: &Key,
        version: Option<VersionId>,
        file: u64,
        change: &UserAttributeChange,
    ) -> Result<wire::ChangeUserAttributesResponse, UserAttributeError> {
        const OPERATION: &str = "change the extended attributes";
        use UserAttributeChange::{Create, Replace, Set};
        // A request over the message limit could never be sent, and would be retried until the deadline.
        if matches!(change, Set(_, value) | Create(_, value) | Replace(_, value) if value.len() > USER_ATTRIBUTES_LIMIT_BYTES)
        {
            return Err(UserAttributeFault::TooLarge.into());
        }
        let connection = &self.connection;
        let request = |id| wire::ChangeUserAttributesRequest {
            request: Some(id),
            key: key.to_string(),
            file,
            change: Some(change.into()),
            version_id: version.map_or(0, VersionId::to_wire),
        };
        let method = match version {
            Some(_) => ObjectVersionsClient::CHANGE_VERSION_ATTRIBUTES,
            None => MetadataClient::CHANGE_USER_ATTRIBUTES,
        };
        let response = connection.mutate(OPERATION, method, request).await;
        let response = connection.invalidate_on_error(&[key], response)?;
        let fault = match response.outcome() {
            UserAttributeOutcome::Applied => return Ok(response),
            UserAttributeOutcome::Exists => UserAttributeFault::Exists,
            UserAttributeOutcome::Missing => UserAttributeFault::Missing,
            UserAttributeOutcome::TooLarge => UserAttributeFault::TooLarge,
            UserAttributeOutcome::Unspecified => {
                return Err(ClientError::invalid_response("the response has no outcome").into());
            }
        };
        // The fault may come from a change that the watch has not reported yet.
        connection.key_cache.invalidate(key);
        Err(fault.into())
    }
}
