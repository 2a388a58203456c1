//! The versions that commits and imports add.

use std::borrow::Cow;

use cairn_proto::ids::BlobId;
use cairn_proto::records::{Key, Precondition, StampedEntry, UserAttributes, VersionId};
use cairn_proto::security::Right;
use cairn_proto::{Refusal, wire};

use crate::metadata::access::{RemovalCause, check_manages_versions, manages_versions, permits};
use crate::metadata::blobs::{CommitRequest, KeyChanges};
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::objects::{ObjectVersion, check_future, check_retention};
use crate::store::StoreSession;

/// Imported numbers are below this, so that later versions always find a higher one.
const IMPORTED_NUMBER_LIMIT: u64 = 1 << 62;
/// Maximum number of a key's newest versions among which a repeated commit seeks its own.
const SEARCHED_VERSIONS_LIMIT: usize = 1024;

/// Validates the lock and the import of a commit, and makes an import independent of the key's present contents.
pub(crate) fn normalize_commit(request: &mut wire::CommitBlobRequest) -> Result<(), Refusal> {
    request.lock.and_then(|lock| lock.retention).map(check_retention).transpose()?;
    if (request.lock.is_some() || request.imports.is_some())
        && (request.recodes || request.keeps_refused || request.saves_unfinished)
    {
        return Err(Refusal::invalid("cannot combine a lock or an import with a recoding or an uncommitted version"));
    }
    if let Some(import) = &request.imports {
        check_import(import)?;
        request.user_attributes.get_or_insert_default();
        (request.attribute_merge, request.appends) = (None, false);
        if !import.is_latest {
            request.precondition = None;
        }
    }
    Ok(())
}

fn check_import(import: &wire::VersionImport) -> Result<(), Refusal> {
    if (1..IMPORTED_NUMBER_LIMIT).contains(&import.number) {
        return Ok(());
    }
    Err(Refusal::invalid(format!("cannot import version number {}: it must be from 1 to 2^62 - 1", import.number)))
}

fn lacks_versioning(key: &Key) -> Refusal {
    let why = format!("cannot import a version of {:?}; first run cairn versioning BUCKET --enable", key.as_str());
    Refusal::GroupRefused { why }
}

/// Checks a client's commit for what adoption must not check: the sender's `rights`, and the date of its retention.
/// Also sets its `may_replace_version`, and the date of its import.
pub(crate) fn check_version_request(
    session: &StoreSession,
    request: &mut Cow<'_, CommitRequest>,
    rights: Option<&wire::Rights>,
    key_changes: &KeyChanges,
) -> Result<(), Failure> {
    // An append or a recoding could put any bytes in the place of a version.
    if request.appends && key_changes.has_versions(session, &request.key)? {
        let may_replace = request.on_behalf_of.is_none() && manages_versions(rights, request.key.as_str());
        request.to_mut().may_replace_version = may_replace;
    }
    if let Some(import) = request.import.clone() {
        let created_at_ms = State(session).date_of_import(&request.key, &import, &key_changes.time(session)?)?;
        request.to_mut().import = Some(wire::VersionImport { created_at_ms, ..import });
    }
    let key = request.key.as_str();
    let recodes_version = request.recodes && key_changes.has_versions(session, &request.key)?;
    if recodes_version || request.lock.legal_hold() || request.import.is_some() {
        check_manages_versions(&State(session), rights, request.on_behalf_of.as_ref(), key)?;
    }
    match (&request.import, request.lock.retention) {
        (Some(import), _) if !import.replaces.is_empty() && !permits(rights, Right::Delete, key) => {
            Err(Refusal::KeyExists { key: key.to_owned() }.into())
        }
        (None, Some(retention)) => Ok(check_future(retention, &key_changes.time(session)?)?),
        _ => Ok(()),
    }
}

/// Fails if a commit to a key without versioning has a lock or an import.
pub(crate) fn check_needs_no_versioning(state: &State<'_>, request: &CommitRequest) -> Result<(), Failure> {
    if request.import.is_some() {
        return Err(lacks_versioning(&request.key).into());
    }
    if request.lock == wire::ObjectLock::default() { Ok(()) } else { state.check_lockable(request.key.as_str()) }
}

/// Plans the version and the key's entry for the `new` blob of a commit. Returns the response's `version_id`.
pub(crate) fn plan_committed_version(
    session: &mut StoreSession,
    request: &CommitRequest,
    new: StampedEntry,
    user_attributes: &UserAttributes,
    cause: RemovalCause,
    key_changes: &mut KeyChanges,
) -> Result<u64, Failure> {
    let (state, mut edit) = (State(session), key_changes.edit(session, &request.key)?);
    let old = edit.latest().and_then(|latest| latest.entry);
    let replaces_old = request.may_replace_version
        && matches!(request.precondition, Precondition::Blob(_))
        && old.is_some_and(|old| old.entry.size_bytes <= request.size_bytes);
    match &request.import {
        Some(import) => edit.import(&state, import, Some(new), user_attributes, &request.lock)?,
        None if request.recodes => edit.recode(&state, new, user_attributes)?,
        None if replaces_old => edit.append(&state, new, user_attributes, &request.lock)?,
        None => edit.push(&state, Some(new), user_attributes, &request.lock)?,
    }
    key_changes.apply_edit(session, &edit, cause)?;
    if !request.changes_key() {
        key_changes.mark_noncurrent(session, &request.key, request.blob)?;
    }
    Ok(match &request.import {
        Some(import) if import.is_null => VersionId::Null.to_wire(),
        Some(import) => import.number,
        None => edit.latest().map_or(0, |latest| latest.version_id().to_wire()),
    })
}

/// Returns the `version_id` of the recent version of `key` that has `blob`, or 0.
pub(crate) fn version_id_of_blob(state: &State<'_>, key: &Key, blob: BlobId) -> Result<u64, StateError> {
    let versions = state.object_versions(key.as_str(), u64::MAX, SEARCHED_VERSIONS_LIMIT)?;
    let found = versions.iter().find(|version| version.entry.is_some_and(|found| found.entry.blob == blob));
    Ok(found.map(ObjectVersion::version_id).map_or(0, VersionId::to_wire))
}

/// Plans the import of a delete marker.
pub(super) fn plan_import_marker(
    session: &mut StoreSession,
    request: &wire::ImportDeleteMarkerRequest,
    rights: Option<&wire::Rights>,
    key_changes: &mut KeyChanges,
) -> Result<wire::BucketChangeResponse, Failure> {
    let (state, key) = (State(session), &Key::try_from(request.key.as_str()).map_err(Refusal::from)?);
    let import = request.imports.clone().unwrap_or_default();
    check_manages_versions(&state, rights, None, key.as_str())?;
    check_import(&import)?;
    if !key_changes.has_versions(session, key)? {
        return Err(lacks_versioning(key).into());
    }
    if import.is_latest {
        let entry = state.entry(key)?.map(|found| found.record);
        let precondition = Precondition::try_from(request.precondition.clone())?;
        state.through_recoding(precondition, entry.as_ref())?.check(key, entry.as_ref())?;
    }
    let created_at_ms = state.date_of_import(key, &import, &key_changes.time(session)?)?;
    let (mut edit, import) = (key_changes.edit(session, key)?, wire::VersionImport { created_at_ms, ..import });
    edit.import(&state, &import, None, &UserAttributes::default(), &wire::ObjectLock::default())?;
    key_changes.apply_edit(session, &edit, RemovalCause::Delete)?;
    Ok(wire::BucketChangeResponse::default())
}
