//! The steps that bring keys back, and their order. Each step has a precondition, so it never replaces later work.

use std::sync::Arc;

use cairn_client::{
    Client, ClientError, CommitOptions, CommitTarget, Composition, DirectoryChange, NameChange, NameChangeKind,
    StampedChange,
};
use cairn_proto::records::{
    AttributeMask, Attributes, CLOSED_MODE, ChangeTime, Key, KeyEntry, Precondition, StampedEntry, parent_markers,
};
use cairn_proto::security::Right;
use cairn_proto::wire::change_query::Change;
use cairn_proto::{RefusalCause, wire};
use cairn_report::Reporter;

use crate::journals::database_of;
use crate::key_streams::is_marker;
use crate::parents::{Span, restore_key};

/// The order of actions. Quota is freed before it is used, and no file is ever in a directory that is more open than
/// in the state to which the file belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Delete,
    /// Restores the missing markers, and restricts the others, outermost first.
    Protect,
    Move,
    /// A database must not appear before its journals.
    Journals,
    Shrink,
    Grow,
    /// Replaces or deletes keys whose files have returned elsewhere as copies.
    Vacate,
    /// Removes or opens directories.
    Finish,
}

impl Phase {
    /// Returns the first phase in which `key` changes from `current` to `wanted`.
    pub(crate) fn of(key: &Key, wanted: Option<StampedEntry>, current: Option<StampedEntry>) -> Self {
        let Some(wanted) = wanted else { return Self::Delete };
        match current {
            Some(current) if is_marker(key) => {
                let old = current.entry.attributes;
                if common_access(old, wanted.entry.attributes) == old { Self::Finish } else { Self::Protect }
            }
            None if is_marker(key) => Self::Protect,
            _ if database_of(key).is_some() => Self::Journals,
            Some(current) if wanted.stored_bytes() <= current.stored_bytes() => Self::Shrink,
            _ => Self::Grow,
        }
    }
}

/// Returns `current` without the access that `wanted` does not allow.
pub(crate) fn common_access(current: Attributes, wanted: Attributes) -> Attributes {
    let shared = if (current.uid, current.gid) == (wanted.uid, wanted.gid) { wanted.mode } else { 0 };
    let uid = if current.uid == wanted.uid { current.uid } else { 0 };
    Attributes { mode: current.mode & (shared | CLOSED_MODE), uid, ..current }
}

pub(crate) fn access(file: &StampedEntry) -> [u32; 3] {
    [file.entry.attributes.mode, file.entry.attributes.uid, file.entry.attributes.gid]
}

#[derive(Debug, Clone)]
pub(crate) enum Operation {
    /// Restores the former version over this entry, if any.
    Restore(Option<KeyEntry>),
    /// Renames this file or directory to the action's key.
    Move(Key),
    /// Sets attributes of the file with this number, whatever its contents are by then.
    Attributes(u64, Attributes, AttributeMask),
    /// Sets all attributes, if the key still has the contents of this entry.
    AllAttributes(KeyEntry, Attributes),
    Delete(KeyEntry),
    /// Deletes the marker of a directory, if that is empty.
    RemoveDirectory,
}

/// The result of an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done {
        /// The new entry, if the action restored a version.
        restored: Option<KeyEntry>,
    },
    /// An optional action found its key taken, or its directory in use.
    Skipped,
    Failed,
}

/// One change of one key.
#[derive(Debug, Clone)]
pub(crate) struct Action {
    pub(crate) key: Key,
    /// The log indexes of the state that the key gets back.
    pub(crate) span: Span,
    pub(crate) phase: Phase,
    pub(crate) operation: Operation,
    /// The blob and the attributes that a restore uses in place of those in `span`. They are from a refused version.
    pub(crate) refused: Option<Box<KeyEntry>>,
    /// The number of the unfinished version that a restore commits in place of the state in `span`.
    pub(crate) unfinished: Option<u64>,
    /// The keys whose earlier actions must have succeeded, apart from this key and its directories.
    pub(crate) requires: Vec<Key>,
    /// Whether the action may end as [`Outcome::Skipped`].
    pub(crate) is_optional: bool,
    /// Whether the key has its wanted state afterwards.
    pub(crate) is_final: bool,
    /// Whether it may let more users into a directory.
    pub(crate) opens_directory: bool,
}

impl Action {
    pub(crate) const fn new(key: Key, span: Span, phase: Phase, operation: Operation) -> Self {
        Self {
            key,
            span,
            phase,
            operation,
            refused: None,
            unfinished: None,
            requires: Vec::new(),
            is_optional: false,
            is_final: true,
            opens_directory: false,
        }
    }

    pub(crate) fn verb(&self) -> &'static str {
        match self.operation {
            Operation::Restore(None) => "restore",
            Operation::Restore(Some(_)) => "replace",
            Operation::Move(_) => "move",
            Operation::Attributes(..) | Operation::AllAttributes(..) => "reset",
            Operation::Delete(_) | Operation::RemoveDirectory => "delete",
        }
    }

    pub(crate) fn source(&self) -> Option<&Key> {
        if let Operation::Move(source) = &self.operation { Some(source) } else { None }
    }

    /// Returns whether the key is missing before the action.
    pub(crate) fn arrives(&self) -> bool {
        matches!(self.operation, Operation::Restore(None) | Operation::Move(_))
    }

    pub(crate) fn deletes(&self) -> bool {
        matches!(self.operation, Operation::Delete(_) | Operation::RemoveDirectory)
    }

    pub(crate) fn changes_contents(&self) -> bool {
        matches!(self.operation, Operation::Restore(_) | Operation::Delete(_))
    }

    /// Returns the state that a restore expects of its key.
    pub(crate) fn precondition(&self) -> Precondition {
        match self.operation {
            Operation::Restore(Some(old)) => Precondition::Blob(old.blob),
            _ => Precondition::Absent,
        }
    }

    pub(crate) fn removes_contents(&self) -> bool {
        matches!(self.operation, Operation::Restore(Some(old)) | Operation::Delete(old) if old.size_bytes > 0)
    }

    /// Returns the position in the order of actions. Those with the same rank may run concurrently.
    pub(crate) fn rank(&self) -> (Phase, usize) {
        let depth = || parent_markers(self.key.as_str()).count();
        match self.phase {
            Phase::Protect => (self.phase, depth()),
            Phase::Finish => (self.phase, usize::MAX - depth()),
            phase => (phase, 0),
        }
    }

    /// Fails if a right or `worm` forbids the action, which is a part of `what`.
    pub(crate) async fn check(&self, client: &Client, what: &'static str) -> Result<(), ClientError> {
        if let Some(source) = self.source() {
            client.check_rights(source, &[Right::Delete]).await?;
        }
        match self.operation {
            Operation::Restore(Some(_)) => client.check_replace(&self.key, what).await,
            _ if self.deletes() => client.check_rights(&self.key, &[Right::Delete]).await,
            _ => client.check_rights(&self.key, &[Right::Write]).await,
        }
    }

    /// Fails if the mount through which `client` works forbids the action to its user.
    pub(crate) async fn check_modes(&self, client: &Client, what: &'static str) -> Result<(), ClientError> {
        let sets = |attributes: Attributes, mask: AttributeMask| {
            let (attributes, mask) = (Some(attributes.into()), Some(mask.to_wire()));
            Change::Attributes(wire::SetAttributesRequest { attributes, mask, ..Default::default() })
        };
        let change = match &self.operation {
            Operation::Restore(_) => Some(Change::RestoredIndex(self.span.start)),
            Operation::Move(source) => Some(Change::MovedFrom(source.to_string())),
            Operation::Attributes(_, attributes, mask) => Some(sets(*attributes, *mask)),
            Operation::AllAttributes(_, attributes) => Some(sets(*attributes, AttributeMask::ALL)),
            Operation::Delete(_) | Operation::RemoveDirectory => None,
        };
        client.check_modes(what, wire::ChangeQuery { key: self.key.to_string(), change }).await
    }

    /// Runs an action whose operation is a restore, and returns the new entry.
    pub(crate) async fn restore(&self, client: &Client, reporter: &dyn Reporter) -> Result<KeyEntry, ClientError> {
        let (key, precondition) = (&self.key, self.precondition());
        if let Some(number) = self.unfinished {
            return client.restore_unfinished(key, number, precondition).await;
        }
        let Some(refused) = self.refused.as_deref() else {
            return restore_key(client, reporter, key, self.span.start, precondition).await;
        };
        let expired = || ClientError::Refused { what: "restore the key", why: "its version has expired".to_owned() };
        let source = client.look_up_blob(*refused).await?.ok_or_else(expired)?;
        // A refused version has no extended attributes.
        let former = client.view_at_index(self.span.start).user_attributes(key).await?;
        let options = CommitOptions { user_attributes: former.map(|(_, all)| all), ..CommitOptions::default() };
        let target = CommitTarget { key: key.clone(), precondition, attributes: refused.attributes, options };
        Ok(Box::pin(client.commit_composition(Composition::of_blob(Arc::new(source)), target)).await?.entry)
    }

    pub(crate) async fn run(&self, client: &Client, reporter: &dyn Reporter) -> Result<Outcome, ClientError> {
        let (key, done) = (&self.key, Outcome::Done { restored: None });
        let of_directory = |change, why: &str| match change {
            DirectoryChange::Done => Ok(done),
            _ if self.is_optional => Ok(Outcome::Skipped),
            _ => Err(ClientError::Refused { what: "change the directory", why: why.to_owned() }),
        };
        match &self.operation {
            Operation::Restore(_) => match self.restore(client, reporter).await {
                Err(ClientError::KeyExists { .. }) if self.is_optional => Ok(Outcome::Skipped),
                restored => Ok(Outcome::Done { restored: Some(restored?) }),
            },
            Operation::Move(source) if is_marker(key) => of_directory(
                client.rename_directory_into(source, key, true, None).await?,
                "it is too large for one rename",
            ),
            Operation::Move(source) => client.rename_into(source, key, true, None).await.map(|()| done),
            &Operation::Attributes(file, attributes, mask) => {
                let change = NameChange { kind: NameChangeKind::Attributes(key.clone(), attributes), file, serial: 0 };
                let changes = [(StampedChange { change, changed: ChangeTime::default() }, mask)];
                client.change_names_masked(&changes).await.into_iter().collect::<Result<(), _>>().map(|()| done)
            }
            Operation::AllAttributes(old, attributes) => {
                client.set_attributes(key, old.blob, *attributes).await.map(|_| done)
            }
            Operation::RemoveDirectory => match client.remove_directory(key).await {
                Err(ClientError::KeyNotFound { .. }) if self.is_optional => Ok(Outcome::Skipped),
                removed => of_directory(removed?, "it has other files, and stays"),
            },
            Operation::Delete(old) => delete(client, key, old).await.map(|()| done),
        }
    }
}

/// Deletes a key that still has the contents `old`. If it is the marker of a directory whose files are from a time
/// without one, the directory first gets the mode and owner of that time, because the masters protect any others.
async fn delete(client: &Client, key: &Key, old: &KeyEntry) -> Result<(), ClientError> {
    match client.delete(key, Precondition::Blob(old.blob)).await {
        Err(error) if error.has_cause(RefusalCause::DirectoryNotEmpty) => {
            client.set_attributes(key, old.blob, old.attributes.without_marker()).await?;
            client.delete(key, Precondition::Blob(old.blob)).await
        }
        deleted => deleted,
    }
}
