//! Applies the changes of many keys in one command. Each is planned as its own call would plan it, and is omitted if
//! that fails, so that the client sends it alone.

use std::collections::HashSet;
use std::sync::Arc;

use cairn_proto::ids::{BlobId, SessionId};
use cairn_proto::records::{AttributeMask, Attributes, ChangeTime, DELIMITER, Key, Precondition};
use cairn_proto::security::Right;
use cairn_proto::wire::batched_change::Call;
use cairn_proto::wire::batched_change_result::Response;
use cairn_proto::{Refusal, wire};
use parking_lot::Mutex;

use super::change_names::required_attributes;
use super::purge::{plan_purged_key, purge_versions};
use super::restore::RestoreRequest;
use super::{
    Blobs, CommitContext, CommitPermissions, CommitRequest, KeyChanges, NameChange, RenameRequest, border,
    plan_change_names, plan_commit, plan_delete, plan_rename, plan_set_attributes,
};
use crate::clock::WallClock;
use crate::metadata::access::{log_removals, permits};
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::format::is_usable;
use crate::state::keys;
use crate::state::ledger::RequestId;
use crate::store::StoreSession;

/// The state format of the masters that serve batches. A retry must not reach a master that cannot replay it.
const BATCHES_FORMAT: u8 = 11;
/// Size of the planned writes from which the remaining changes are omitted.
const WRITES_LIMIT_BYTES: usize = 1 << 20;
/// Size above which a command is refused whole. Its history and its queues are known only at the end.
const COMMAND_BUDGET_BYTES: usize = 4 << 20;

/// Plans the deletion of a directory's marker. Returns `None` if the directory is not empty.
pub(crate) type PlanRemoval =
    fn(&mut StoreSession, &Key, &mut KeyChanges) -> Result<Option<wire::DirectoryChangeResponse>, Failure>;

/// A purged key with the number of its file, and its result.
type Purge<'a> = ((Key, Option<u64>), &'a mut wire::BatchedChangeResult);

/// A validated change.
struct Change {
    key: Key,
    kind: Kind,
}

enum Kind {
    Delete(Precondition),
    RemoveDirectory,
    Restore(RestoreRequest, CommitContext),
    Copy(Box<CommitRequest>, CommitContext),
    Attributes(BlobId, (Attributes, AttributeMask)),
    Rename(RenameRequest),
    Names(Vec<NameChange>),
    /// Has the number of the key's file.
    Purge(Option<u64>),
}

impl Change {
    fn keys(&self) -> impl Iterator<Item = &Key> {
        let source = if let Kind::Rename(rename) = &self.kind { Some(&rename.from) } else { None };
        std::iter::once(&self.key).chain(source)
    }
}

/// The changes of one request. `None` stands for one that a batch cannot apply.
struct Batch {
    blobs: Blobs,
    client: SessionId,
    now: ChangeTime,
    changes: Vec<Option<Change>>,
    plan_removal: PlanRemoval,
}

impl Blobs {
    /// Applies a batch. `requires_source` is that of the sender's [`CommitPermissions`].
    pub(crate) async fn apply_batch(
        &self,
        request: wire::ChangeKeysRequest,
        requires_source: bool,
        plan_removal: PlanRemoval,
    ) -> Result<wire::ChangeKeysResponse, Failure> {
        let (id, ledger) = (RequestId::try_from(request.request)?, &self.context.ledger);
        let mut changes = Vec::with_capacity(request.changes.len());
        for wire::BatchedChange { call } in request.changes {
            changes.push(match self.parse_change(id, call, requires_source).await {
                Err(Failure::Refused(_)) => None,
                parsed => parsed?,
            });
        }
        let now = ChangeTime::at(self.context.clock.unix_ms());
        let batch = Arc::new(Batch { blobs: self.clone(), client: id.client, now, changes, plan_removal });
        let removals = Arc::new(Mutex::new(Vec::new()));
        let (planned, planned_removals) = (Arc::clone(&batch), Arc::clone(&removals));
        let plan = move |session: &mut StoreSession| {
            planned_removals.lock().clear();
            // Only a new request gets here, so a master that cannot use batches still replays an applied one.
            if !is_usable(State(session.view()), BATCHES_FORMAT, &planned.blobs.context.ledger.member_formats())? {
                return Err(Refusal::GroupRefused { why: "a batch needs support from all masters".to_owned() }.into());
            }
            let collected = KeyChanges::collect(session, &planned.blobs.context.clock, |session, key_changes| {
                Ok((planned.plan(session, key_changes)?, key_changes.removals().to_vec()))
            });
            let (results, removed) = match collected {
                Ok(_) | Err(Failure::Refused(_) | Failure::State(StateError::Read(_))) => collected,
                // The single calls show which key has a damaged record, or too many.
                Err(failure) => Err(Refusal::invalid(failure.to_string()).into()),
            }?;
            if session.excess_factor(COMMAND_BUDGET_BYTES) > 1 {
                return Err(Refusal::invalid("the changes do not fit in one command").into());
            }
            *planned_removals.lock() = removed;
            Ok(wire::ChangeKeysResponse { results })
        };
        let reply = ledger.transact_once_scanning(id, Vec::new(), plan).await;
        log_removals(ledger, &self.requester, &removals.lock(), reply.is_ok());
        let mut reply = reply?;
        batch.finish(&mut reply.results).await.map(|()| reply)
    }

    /// Returns `None` for a call with options that a batch does not apply.
    async fn parse_change(
        &self,
        id: RequestId,
        call: Option<Call>,
        requires_source: bool,
    ) -> Result<Option<Change>, Failure> {
        let key_of = |key: &str| Key::try_from(key).map_err(Refusal::from);
        let permissions = |key: &Key| CommitPermissions {
            requires_source,
            may_replace: permits(self.rights.as_ref(), Right::Delete, key.as_str()),
        };
        let (key, kind) = match call {
            Some(Call::Delete(delete)) => (key_of(&delete.key)?, Kind::Delete(delete.precondition.try_into()?)),
            Some(Call::RemoveDirectory(remove)) => (key_of(&remove.marker)?, Kind::RemoveDirectory),
            Some(Call::RestoreVersion(restore)) if !restore.unfinished => {
                let key = key_of(&restore.key)?;
                let context = self.commit_context(id, permissions(&key), Vec::new()).await?;
                (key, Kind::Restore(restore.try_into()?, context))
            }
            Some(Call::CommitBlob(commit)) if is_copy(&commit) => {
                let commit = Box::new(CommitRequest::try_from(commit)?);
                let context = self.commit_context(id, permissions(&commit.key), Vec::new()).await?;
                (commit.key.clone(), Kind::Copy(commit, context))
            }
            Some(Call::SetAttributes(set)) => {
                let attributes = (required_attributes(set.attributes)?, AttributeMask::from_wire(set.mask)?);
                (key_of(&set.key)?, Kind::Attributes(BlobId::from_wire(&set.blob).map_err(Refusal::from)?, attributes))
            }
            Some(Call::Rename(rename)) if is_plain_rename(&rename) => {
                (key_of(&rename.to)?, Kind::Rename(rename.try_into()?))
            }
            Some(Call::ChangeNames(wire::ChangeNamesRequest { changes, .. })) => match changes.as_slice() {
                [wire::NameChange { change: Some(wire::name_change::Change::Attributes(set)), .. }] => {
                    (key_of(&set.key)?, Kind::Names(NameChange::parse_all(changes)?))
                }
                _ => return Ok(None),
            },
            Some(Call::Purge(purge)) => {
                let key = key_of(&purge.key)?;
                let file = self.file_of(&key)?;
                (key, Kind::Purge(file))
            }
            _ => return Ok(None),
        };
        Ok(Some(Change { key, kind }))
    }
}

impl Batch {
    fn plan(
        &self,
        session: &mut StoreSession,
        key_changes: &mut KeyChanges,
    ) -> Result<Vec<wire::BatchedChangeResult>, Failure> {
        key_changes.set_client(self.client, self.blobs.requester.origin().cloned());
        // The history records only the last state that a command gives to a key.
        let mut changed = HashSet::new();
        let mut results = vec![wire::BatchedChangeResult::default(); self.changes.len()];
        for (change, result) in self.changes.iter().zip(&mut results) {
            let Some(change) = change.as_ref().filter(|it| it.keys().all(|key| changed.insert(key))) else { continue };
            if session.written_bytes() >= WRITES_LIMIT_BYTES {
                break;
            }
            result.response = match session.attempt(|session| self.plan_change(session, change, key_changes)) {
                Err(Failure::Refused(_)) => None,
                planned => planned?,
            };
        }
        Ok(results)
    }

    /// Returns `None` if the change has no effect, and its call would say so without an error.
    fn plan_change(
        &self,
        session: &mut StoreSession,
        Change { key, kind }: &Change,
        key_changes: &mut KeyChanges,
    ) -> Result<Option<Response>, Failure> {
        let (blobs, ledger, now) = (&self.blobs, &self.blobs.context.ledger, self.now);
        if matches!(kind, Kind::Restore(..) | Kind::Copy(..) | Kind::Rename(_)) {
            // The ledger would make the whole command wait for the reservation.
            ledger.check_not_reserved(self.client, key.as_str())?;
        }
        Ok(Some(match kind {
            Kind::Delete(precondition) => Response::Delete(plan_delete(session, key, *precondition, key_changes)?),
            Kind::RemoveDirectory => {
                // The removal scans the view, which lacks the keys that this batch has created.
                let contents = keys::key(key);
                if session.written_keys().any(|written| written.starts_with(&contents)) {
                    return Ok(None);
                }
                return Ok((self.plan_removal)(session, key, key_changes)?.map(Response::Directory));
            }
            Kind::Restore(restore, context) => {
                Response::Commit(blobs.plan_restore(session, restore, context, blobs.rights.as_ref(), key_changes)?)
            }
            Kind::Copy(commit, context) => {
                ledger.check_free_space()?;
                border::check_commit(session, commit, |_| self.client.0)?;
                if !commit.attributes.is_regular() {
                    blobs.check_not_locked(self.client, key)?;
                }
                Response::Commit(plan_commit(session, commit, context, key_changes)?)
            }
            Kind::Attributes(blob, attributes) => {
                let blob = Precondition::Blob(*blob);
                Response::Attributes(plan_set_attributes(session, key, blob, *attributes, now, key_changes)?)
            }
            Kind::Rename(rename) => {
                if rename.grows(session, key_changes)? {
                    ledger.check_free_space()?;
                }
                Response::Rename(plan_rename(session, rename, now, key_changes)?)
            }
            Kind::Names(changes) => {
                let response = plan_change_names(session, changes, &Ok(()), now, key_changes)?;
                return Ok(response.refused.is_empty().then_some(Response::Names(response)));
            }
            Kind::Purge(_) => Response::Purge(plan_purged_key(session, key, key_changes)?),
        }))
    }

    /// Does what the applied calls do after their commands.
    async fn finish(&self, results: &mut [wire::BatchedChangeResult]) -> Result<(), Failure> {
        let mut purges = Vec::new();
        for (change, result) in self.changes.iter().zip(results) {
            match change.as_ref().filter(|_| result.response.is_some()) {
                Some(Change { kind: Kind::Copy(commit, _), .. }) => self.blobs.close_transactions(self.client, commit),
                Some(Change { key, kind: Kind::Purge(file) }) => purges.push(((key.clone(), *file), result)),
                _ => {}
            }
        }
        if purges.is_empty() || self.purge(&mut purges).await? {
            return Ok(());
        }
        // One key must not keep the versions of the others. Its own call reports the reason.
        for purge in purges.chunks_mut(1) {
            if !self.purge(purge).await? {
                purge[0].1.response = None;
            }
        }
        Ok(())
    }

    /// Drops the versions of purged keys, and completes their results. Returns false if one of them prevents that.
    async fn purge(&self, purges: &mut [Purge<'_>]) -> Result<bool, Failure> {
        let (mut keys, mut responses) = (Vec::new(), Vec::new());
        for (key, result) in purges {
            if let Some(Response::Purge(response)) = &mut result.response {
                keys.push(key.clone());
                responses.push(response);
            }
        }
        match purge_versions(&self.blobs.context, &self.blobs.requester, keys, responses).await {
            Ok(()) => Ok(true),
            Err(
                failure @ (Failure::Refused(Refusal::NotReady { .. })
                | Failure::State(StateError::Read(_))
                | Failure::Commit(_)),
            ) => Err(failure),
            // After any other refusal, the client would assume that no key is deleted.
            Err(Failure::Refused(refusal)) => Err(Refusal::OutcomeUnknown { why: refusal.to_string() }.into()),
            Err(_) => Ok(false),
        }
    }
}

/// Returns whether a commit only has fields that [`plan_commit`] applies by itself.
fn is_copy(commit: &wire::CommitBlobRequest) -> bool {
    let sent = commit.clone();
    *commit
        == wire::CommitBlobRequest {
            request: sent.request,
            key: sent.key,
            precondition: sent.precondition,
            blob: sent.blob,
            extents: sent.extents,
            pages: sent.pages,
            parts: sent.parts,
            size_bytes: sent.size_bytes,
            digest: sent.digest,
            attributes: sent.attributes,
            user_attributes: sent.user_attributes,
            attribute_merge: sent.attribute_merge,
            etag: sent.etag,
            ..Default::default()
        }
}

/// Returns whether a rename needs no right to replace, waits for nothing and moves no reservations.
fn is_plain_rename(rename: &wire::RenameRequest) -> bool {
    let is_of_file = !rename.from.ends_with(DELIMITER) && !rename.to.ends_with(DELIMITER);
    is_of_file && rename.no_replace && rename.parent_file == 0 && rename.awaited.is_none()
}
