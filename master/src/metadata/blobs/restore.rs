use cairn_proto::ids::{BlobId, SessionId};
use cairn_proto::records::{
    AttributeMask, AttributeMerge, Key, Precondition, SHARED_BITS, StampedEntry, parent_markers,
};
use cairn_proto::security::Right;
use cairn_proto::{Refusal, wire};

use super::key_changes::private_parents;
use super::{CommitContext, CommitRequest, KeyChanges, check_no_namesake, plan_commit};
use crate::metadata::access::permits;
use crate::state::blob_record::BlobRecord;
use crate::state::failure::{Failure, StateError};
use crate::state::history::Version;
use crate::state::overwrite::Overwrite;
use crate::state::{State, damaged, keys};
use crate::store::StoreSession;

/// A request to make a former or unfinished version of a key current again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RestoreRequest {
    key: Key,
    at_index: u64,
    precondition: Precondition,
    /// The id of the new blob.
    blob: BlobId,
    /// Whether `at_index` is the number of an unfinished version.
    is_unfinished: bool,
}

impl TryFrom<wire::RestoreVersionRequest> for RestoreRequest {
    type Error = Refusal;

    fn try_from(request: wire::RestoreVersionRequest) -> Result<Self, Refusal> {
        let (key, precondition) = (request.key.try_into()?, request.precondition.try_into()?);
        Ok(Self {
            key,
            at_index: request.at_index,
            precondition,
            blob: BlobId::generate(),
            is_unfinished: request.unfinished,
        })
    }
}

/// Fails with `KeyNotFound` for a missing marker that may have protected the version, if a sender with `rights` cannot
/// restore that marker. The sender restores the other markers itself.
pub(super) fn check_parents(
    state: &State<'_>,
    request: &RestoreRequest,
    rights: Option<&wire::Rights>,
) -> Result<(), Failure> {
    let (key, start) = (request.key.as_str(), request.at_index);
    // The index at which a version began stands for its whole span.
    let version = state.version_at(key, start)?.filter(|version| version.since == start);
    let last = version.map_or(start, |version| version.until - 1);
    for marker in parent_markers(key) {
        if state.exists(&[keys::KEYS, marker.as_bytes()].concat())? {
            continue;
        }
        let gap = state.gap_after(marker, start.min(state.0.applied_index()))?.filter(|gap| gap.since <= last);
        let newest = state.versions(marker, last, 1)?.pop().filter(|version| version.until > start);
        let would_open = if [Right::Read, Right::Write].into_iter().all(|right| permits(rights, right, marker)) {
            gap.is_some() && newest.is_none()
        } else {
            gap.is_some() || newest.is_some_and(|version| version.is_private())
        };
        if would_open {
            return Err(Refusal::KeyNotFound { key: marker.to_owned() }.into());
        }
    }
    Ok(())
}

/// Plans the commit of a new blob that shares all data with the former version.
///
/// The old blob cannot be reused: a renamed file may still point at it, and mounts rely on serials that only grow.
pub(super) fn plan_restore(
    session: &mut StoreSession,
    request: &RestoreRequest,
    context: &CommitContext,
    is_lost: impl FnOnce(&BlobRecord) -> Result<bool, StateError>,
    key_changes: &mut KeyChanges,
) -> Result<wire::CommitBlobResponse, Failure> {
    let (state, key) = (State(session), &request.key);
    if state.cluster_settings()?.overwrite == Overwrite::Worm && state.exists(&keys::key(key))? {
        return Err(Refusal::KeyExists { key: key.to_string() }.into());
    }
    let absent = || Refusal::KeyNotFound { key: key.to_string() };
    let saved = if request.is_unfinished {
        let former = keys::uncommitted_version(keys::FORMER_UNFINISHED, key.as_str(), request.at_index);
        let found = match state.unfinished_version(key.as_str(), request.at_index)? {
            None => state.stored_version(&former)?,
            found => found,
        };
        Some(found.ok_or_else(absent)?)
    } else {
        None
    };
    let (entry @ StampedEntry { entry: old, .. }, user_attributes) = match &saved {
        Some(saved) => (saved.entry, saved.user_attributes.clone()),
        None => (
            state.entry_at(key, request.at_index)?.ok_or_else(absent)?,
            state.user_attributes_at(key, request.at_index)?,
        ),
    };
    let missing = || damaged(&keys::key(key), &format!("a version points at blob {}, which is missing", old.blob));
    let source = state.blob(old.blob)?.ok_or_else(|| Failure::State(missing().into()))?.record;
    if is_lost(&source)? {
        let why = "the data of that version is lost; choose another one (see cairn versions), or restore a backup";
        return Err(Refusal::NodeRefused { why: why.to_owned() }.into());
    }
    let copy = CommitRequest::copy_of(key, source, &entry, user_attributes);
    let mut commit =
        CommitRequest { precondition: request.precondition, blob: request.blob, restored_file: Some(old.file), ..copy };
    let is_missing = !State(session).exists(&keys::key(key))?;
    if let Some(saved) = &saved {
        keep_protection(&State(session), saved, &mut commit)?;
        key_changes.drop_unfinished(session, saved)?;
    }
    // Under `worm`, the session that committed a blob may replace it. A restore must not grant that.
    let reply = plan_commit(session, &commit, &CommitContext { client: SessionId(0), ..context.clone() }, key_changes)?;
    if is_missing && saved.is_none() {
        key_changes.note_restore(key, request.at_index);
    }
    Ok(reply)
}

/// Keeps the `commit` of an unfinished version from opening the file to more users. An existing file gets the saved
/// owner and the permissions that both have, and keeps its extended attributes. A new one becomes private if a private directory no longer protects it.
fn keep_protection(state: &State<'_>, saved: &Version, commit: &mut CommitRequest) -> Result<(), Failure> {
    if let Some(current) = state.stamped_entry(&saved.key)?.filter(|found| found.entry.attributes.is_regular()) {
        let mask =
            AttributeMask::MTIME.with(AttributeMask::PRIVILEGES).with(AttributeMask::UID).with(AttributeMask::GID);
        let mut merge = AttributeMerge::new(current.entry.file, mask, None);
        merge.narrows_mode = true;
        commit.attribute_merge = Some(merge);
        commit.user_attributes = None;
        return Ok(());
    }
    check_no_namesake(state, &saved.key)?;
    if private_parents(state, &saved.key)? < saved.save.map_or(0, |save| save.private_parents) {
        commit.attributes.mode &= !SHARED_BITS;
    }
    Ok(())
}
