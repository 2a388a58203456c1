//! Batches of deletions, renames and attribute changes. Those that a mount has already acknowledged are applied at most
//! once, even across a long outage of the masters.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::BlobId;
use cairn_proto::records::{AttributeMask, Attributes, ChangeTime, Key, Precondition};
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::wire::name_change::Change;
use cairn_proto::{Refusal, wire};
use tokio::time::sleep;

use crate::client::Client;
use crate::connection::Connection;
use crate::error::ClientError;
use crate::master_calls::{CallError, CallKind, decode};
use crate::request_context::RequestContext;
use crate::responses::refusal_in_batch;
use crate::retry::RetryLog;

/// Maximum number of name changes that the masters apply in one command.
pub const NAME_CHANGES_LIMIT: usize = 256;

/// Pause after a call that ended without a response.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
const OPERATION: &str = "apply deletions, renames or attribute changes";

/// A deletion, rename or attribute change of a committed file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameChange {
    /// The operation and its keys.
    pub kind: NameChangeKind,
    /// Precondition: the file number that the key (for a rename, the source) must still have. 0 matches any file.
    pub file: u64,
    /// Precondition: the change is refused if the file was overwritten after the blob with this serial. 0 matches any
    /// version.
    pub serial: u64,
}

/// The operation of a [`NameChange`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NameChangeKind {
    /// Deletes the key.
    Delete(Key),
    /// Renames the first key to the second, replacing any file there.
    Rename(Key, Key),
    /// Replaces all attributes of the key.
    Attributes(Key, Attributes),
}

/// A name change together with the change time that the mount already reports for the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StampedChange {
    /// The change to apply.
    pub change: NameChange,
    /// The masters raise the file's change time to at least this. Zero selects their own clock.
    pub changed: ChangeTime,
}

impl NameChange {
    /// Returns the keys that the change affects.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        let (first, second) = match &self.kind {
            NameChangeKind::Delete(key) | NameChangeKind::Attributes(key, _) => (key, None),
            NameChangeKind::Rename(from, to) => (from, Some(to)),
        };
        std::iter::once(first).chain(second)
    }

    /// Returns a copy of the change with each key mapped through `other`.
    pub fn with_keys<E>(&self, other: impl Fn(&Key) -> Result<Key, E>) -> Result<Self, E> {
        let kind = match &self.kind {
            NameChangeKind::Delete(key) => NameChangeKind::Delete(other(key)?),
            NameChangeKind::Rename(from, to) => NameChangeKind::Rename(other(from)?, other(to)?),
            NameChangeKind::Attributes(key, attributes) => NameChangeKind::Attributes(other(key)?, *attributes),
        };
        Ok(Self { kind, ..*self })
    }

    pub(crate) fn to_wire(&self) -> wire::NameChange {
        let text = |key: &Key| key.as_str().to_owned();
        let change = match &self.kind {
            NameChangeKind::Delete(key) => {
                Change::Delete(wire::DeleteRequest { key: text(key), ..wire::DeleteRequest::default() })
            }
            NameChangeKind::Rename(from, to) => {
                let (from, to) = (text(from), text(to));
                Change::Rename(wire::RenameRequest { from, to, ..wire::RenameRequest::default() })
            }
            NameChangeKind::Attributes(key, attributes) => {
                let (key, attributes) = (text(key), Some((*attributes).into()));
                Change::Attributes(wire::SetAttributesRequest {
                    key,
                    attributes,
                    ..wire::SetAttributesRequest::default()
                })
            }
        };
        wire::NameChange { change: Some(change), file: self.file, serial: self.serial, changed_at_ns: 0, origin: None }
    }
}

impl Client {
    /// Applies name changes in order, batched where possible, and returns the result of each. A failed change does not
    /// stop the others.
    ///
    /// On return, the successful changes are on stable storage at a majority of the masters.
    pub async fn change_names(&self, changes: &[NameChange]) -> Vec<Result<(), ClientError>> {
        let mut results = Vec::with_capacity(changes.len());
        for batch in changes.chunks(NAME_CHANGES_LIMIT) {
            let keys: Vec<&Key> = batch.iter().flat_map(NameChange::keys).collect();
            if self.owns(&keys).await {
                results.extend(self.connection.change_as_batch(batch).await);
            } else {
                for change in batch {
                    results.push(self.change_individually(change).await);
                }
            }
        }
        results
    }

    /// Sends one change as a separate request. Such requests identify a blob and not a file, so the file number is
    /// checked here.
    async fn change_individually(&self, change: &NameChange) -> Result<(), ClientError> {
        match &change.kind {
            NameChangeKind::Delete(key) if change.file == 0 => self.delete(key, Precondition::None).await,
            NameChangeKind::Delete(key) => {
                self.delete(key, Precondition::Blob(self.target_of(key, change).await?)).await
            }
            NameChangeKind::Rename(from, to) => {
                if change.file != 0 {
                    self.target_of(from, change).await?;
                }
                self.rename_into(from, to, false, None).await
            }
            NameChangeKind::Attributes(key, attributes) => {
                let blob = self.target_of(key, change).await?;
                self.set_masked_attributes(key, blob, *attributes, AttributeMask::ALL).await.map(drop)
            }
        }
    }

    /// Returns the blob of `key`. Fails if the file does not meet the preconditions of `change`.
    async fn target_of(&self, key: &Key, change: &NameChange) -> Result<BlobId, ClientError> {
        let entry =
            self.view().entry(key).await?.ok_or_else(|| ClientError::KeyNotFound { key: key.to_string() })?.entry;
        let is_overwritten = change.serial != 0 && entry.grown_since > change.serial;
        if change.file != 0 && (entry.file != change.file || is_overwritten) {
            return Err(ClientError::KeyChanged { key: key.to_string() });
        }
        Ok(entry.blob)
    }

    /// Like [`Client::change_names_once`], but each attribute change sets only the attributes in its mask.
    #[doc(hidden)]
    pub async fn change_names_masked(
        &self,
        changes: &[(StampedChange, AttributeMask)],
    ) -> Vec<Result<(), ClientError>> {
        let origins = RequestContext::read(|context| context.other_origins.clone()).flatten().unwrap_or_default();
        let to_wire = |(stamped, mask): &(StampedChange, AttributeMask)| {
            let origin = origins.get(&stamped.change.file).map(|origin| origin.fields().clone());
            let mut sent = wire::NameChange { changed_at_ns: stamped.changed.0, origin, ..stamped.change.to_wire() };
            if let Some(Change::Attributes(request)) = &mut sent.change {
                request.mask = Some(mask.to_wire());
            }
            sent
        };
        let response = self.connection.send_batch(changes.iter().map(to_wire).collect()).await;
        let changes: Vec<NameChange> = changes.iter().map(|(stamped, _)| stamped.change.clone()).collect();
        self.connection.batch_results(&changes, response)
    }

    /// Applies up to [`NAME_CHANGES_LIMIT`] changes by one command, and returns the result of each. The
    /// client must [own](Client::owns) their keys.
    ///
    /// The request is repeated under one request id, without a deadline, until the masters respond. If the client
    /// session expires after an attempt without a response, every result is [`ClientError::OutcomeUnknown`]: the
    /// command may have been applied, but cannot be applied later.
    pub async fn change_names_once(&self, changes: &[StampedChange]) -> Vec<Result<(), ClientError>> {
        let masked: Vec<_> = changes.iter().map(|stamped| (stamped.clone(), AttributeMask::ALL)).collect();
        self.change_names_masked(&masked).await
    }
}

impl Connection {
    async fn change_as_batch(&self, changes: &[NameChange]) -> Vec<Result<(), ClientError>> {
        let wanted: Vec<wire::NameChange> = changes.iter().map(NameChange::to_wire).collect();
        let request = |id| wire::ChangeNamesRequest { request: Some(id), changes: wanted.clone() };
        self.batch_results(changes, self.mutate(OPERATION, MetadataClient::CHANGE_NAMES, request).await)
    }

    /// Returns the result of each change of a batch, and updates the key cache.
    fn batch_results(
        &self,
        changes: &[NameChange],
        response: Result<wire::ChangeNamesResponse, ClientError>,
    ) -> Vec<Result<(), ClientError>> {
        let keys: Vec<&Key> = changes.iter().flat_map(NameChange::keys).collect();
        let response = match self.invalidate_on_error(&keys, response) {
            Ok(response) => response,
            Err(error) => return vec![Err(error); changes.len()],
        };
        let index = response.applied_index;
        self.changed_names(changes, Some(response), index)
    }

    /// Returns the result of each change from the response to their batch.
    pub(crate) fn changed_names(
        &self,
        changes: &[NameChange],
        response: Option<wire::ChangeNamesResponse>,
        applied_index: u64,
    ) -> Vec<Result<(), ClientError>> {
        let Some(response) = response else {
            return vec![Err(ClientError::invalid_response("the results of the changes are missing")); changes.len()];
        };
        self.changed(applied_index);
        self.own_trees.lock().note(changes.iter().flat_map(NameChange::keys));
        for key in changes.iter().flat_map(NameChange::keys) {
            self.key_cache.mark_changed(key, applied_index);
        }
        let mut refused: HashMap<u32, ClientError> = response
            .refused
            .into_iter()
            .map(|refused| (refused.position, refusal_in_batch(OPERATION, refused.details)))
            .collect();
        (0..).zip(changes).map(|(position, _)| refused.remove(&position).map_or(Ok(()), Err)).collect()
    }

    /// Sends a batch in the current client session, and again in a new one if no attempt can have been applied.
    async fn send_batch(&self, changes: Vec<wire::NameChange>) -> Result<wire::ChangeNamesResponse, ClientError> {
        let without_id = || Arc::new(wire::ChangeNamesRequest { request: None, changes: changes.clone() }) as _;
        let path = MetadataClient::CHANGE_NAMES.path();
        if let Some(joined) = self.join_batch(CallKind::Mutation, OPERATION, path, without_id).await {
            return decode(joined?);
        }
        loop {
            let session = self.sessions.current_for_change(OPERATION, self.deadline()).await?;
            let slot = session.requests.take().await;
            let mut log = RetryLog::default();
            let mut may_be_applied = false;
            loop {
                let call = self.call(CallKind::Mutation, OPERATION);
                let request = wire::ChangeNamesRequest { request: Some(slot.id()), changes: changes.clone() };
                let error = match self.masters.call(call, MetadataClient::CHANGE_NAMES, request).await {
                    Ok(response) => return Ok(response),
                    Err(CallError::Refused { refusal: refusal @ Refusal::SessionExpired { .. }, maybe_ran }) => {
                        session.mark_expired();
                        if may_be_applied || maybe_ran {
                            return Err(CallError::Refused { refusal, maybe_ran: true }.into_client_error(OPERATION));
                        }
                        break;
                    }
                    Err(error) => error.into_client_error(OPERATION),
                };
                if !error.is_no_answer() {
                    return Err(error);
                }
                may_be_applied |= matches!(error, ClientError::OutcomeUnknown { .. });
                log.record_failure("cannot send deferred changes to the masters", &error);
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}
