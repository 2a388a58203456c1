use std::collections::HashMap;

use cairn_proto::ids::BlobId;
use cairn_proto::records::{Attributes, Key, Precondition};
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::wire::name_change::Change;
use cairn_proto::{Refusal, wire};

use crate::client::error::ClientError;
use crate::client::shared::{Client, Connection};

/// Changes that the masters make by one command.
pub const NAME_CHANGES_LIMIT: usize = 256;

pub(super) const WHAT: &str = "change names";

/// A change of the name of a committed file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameChange {
    /// What is changed.
    pub kind: NameChangeKind,
    /// Number of the file that the key, or the old one of two, must still stand for, whatever was written to it; 0: any.
    pub file: u64,
    /// Serial of the blob that it is known by; what was written over it since stays as it is, under its key. 0: any.
    pub serial: u64,
}

/// What is changed of a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NameChangeKind {
    /// The key is deleted.
    Delete(Key),
    /// The first key is renamed to the second, and replaces what that points at.
    Rename(Key, Key),
    /// All attributes of the key are set.
    Attributes(Key, Attributes),
}

impl NameChange {
    /// The keys that it touches.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        let (first, second) = match &self.kind {
            NameChangeKind::Delete(key) | NameChangeKind::Attributes(key, _) => (key, None),
            NameChangeKind::Rename(from, to) => (from, Some(to)),
        };
        std::iter::once(first).chain(second)
    }

    /// The same change of other keys.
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
        wire::NameChange { change: Some(change), file: self.file, serial: self.serial, changed_at_ns: 0 }
    }
}

impl Client {
    /// Whether this client may do everything with these keys, and the masters make several changes by one command.
    pub async fn owns(&self, keys: &[&Key]) -> bool {
        let session = self.connection.sessions.current(self.connection.deadline()).await;
        session.is_ok_and(|session| keys.iter().all(|key| session.owns(key)))
    }

    /// Makes changes of names, one after the other, many by one command. One that fails does not keep the others from being
    /// made.
    ///
    /// What succeeded is on stable storage at a majority of masters when this returns.
    pub async fn change_names(&self, changes: &[NameChange]) -> Vec<Result<(), ClientError>> {
        let mut results = Vec::with_capacity(changes.len());
        for batch in changes.chunks(NAME_CHANGES_LIMIT) {
            let keys: Vec<&Key> = batch.iter().flat_map(NameChange::keys).collect();
            if self.owns(&keys).await {
                results.extend(self.connection.change_together(batch).await);
            } else {
                for change in batch {
                    results.push(self.change_alone(change).await);
                }
            }
        }
        results
    }

    /// Sends a change as a request of its own. Those name a blob instead of a file, so the file is compared here.
    async fn change_alone(&self, change: &NameChange) -> Result<(), ClientError> {
        match &change.kind {
            NameChangeKind::Delete(key) if change.file == 0 => self.delete(key, Precondition::None).await,
            NameChangeKind::Delete(key) => {
                self.delete(key, Precondition::Blob(self.target_of(key, change).await?)).await
            }
            NameChangeKind::Rename(from, to) => {
                if change.file != 0 {
                    self.target_of(from, change).await?;
                }
                self.rename(from, to, false).await
            }
            NameChangeKind::Attributes(key, attributes) => {
                self.set_attributes(key, self.target_of(key, change).await?, *attributes).await.map(drop)
            }
        }
    }

    /// Returns the blob of `key`. Fails if the key does not have the file that `change` is meant for.
    async fn target_of(&self, key: &Key, change: &NameChange) -> Result<BlobId, ClientError> {
        let entry = self.entry(key).await?.ok_or_else(|| ClientError::KeyNotFound { key: key.to_string() })?;
        let is_overwritten = change.serial != 0 && entry.grown_since > change.serial;
        if change.file != 0 && (entry.file != change.file || is_overwritten) {
            return Err(ClientError::KeyChanged { key: key.to_string() });
        }
        Ok(entry.blob)
    }
}

impl Connection {
    async fn change_together(&self, changes: &[NameChange]) -> Vec<Result<(), ClientError>> {
        let wanted: Vec<wire::NameChange> = changes.iter().map(NameChange::to_wire).collect();
        let request = |id| wire::ChangeNamesRequest { request: Some(id), changes: wanted.clone() };
        self.batch_results(changes, self.mutate(WHAT, MetadataClient::CHANGE_NAMES, request).await)
    }

    /// Returns the result of each change of a batch, and updates the key cache.
    pub(super) fn batch_results(
        &self,
        changes: &[NameChange],
        answer: Result<wire::ChangeNamesResponse, ClientError>,
    ) -> Vec<Result<(), ClientError>> {
        let keys: Vec<&Key> = changes.iter().flat_map(NameChange::keys).collect();
        let answer = match self.invalidate_on_error(&keys, answer) {
            Ok(answer) => answer,
            Err(error) => return vec![Err(error); changes.len()],
        };
        let index = answer.applied_index;
        self.changed_names(changes, Some(answer), index)
    }

    /// What became of each change, by the answer to all of them.
    pub(crate) fn changed_names(
        &self,
        changes: &[NameChange],
        answer: Option<wire::ChangeNamesResponse>,
        applied_index: u64,
    ) -> Vec<Result<(), ClientError>> {
        let Some(answer) = answer else {
            let why = || "the elected master is of an earlier version".to_owned();
            return changes.iter().map(|_| Err(ClientError::Unavailable { what: WHAT, why: why() })).collect();
        };
        self.changed(applied_index);
        for key in changes.iter().flat_map(NameChange::keys) {
            self.key_cache.mark_changed(key, applied_index);
        }
        let mut refused: HashMap<u32, ClientError> =
            answer.refused.into_iter().map(|refused| (refused.position, reason(refused))).collect();
        (0..).zip(changes).map(|(position, _)| refused.remove(&position).map_or(Ok(()), Err)).collect()
    }
}

fn reason(refused: wire::RefusedChange) -> ClientError {
    match Refusal::from_details(refused.details) {
        Some(refusal) => ClientError::from_refusal(WHAT, refusal),
        None => ClientError::protocol("master", "a refusal without a reason"),
    }
}
