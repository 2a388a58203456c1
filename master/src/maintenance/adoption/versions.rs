//! Adopts an orphan as an object version.
//!
//! The orphan is imported, so it replaces no version even while versioning is suspended, and can be older than others.

use cairn_proto::records::{ChangeTime, Precondition, UploadKey, VersionId, bucket_of};
use cairn_proto::wire;

use super::recovery_key::recovery_key;
use crate::metadata::blobs::{CommitContext, CommitRequest, KeyChanges, plan_adopted_version};
use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::{Failure, StateError};
use crate::state::objects::{FIRST_ID, ObjectVersion};
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Maximum number of newer versions below which an orphan is inserted.
const NEWER_VERSIONS_LIMIT: usize = 1024;
/// Maximum distance from an inserted id to the next. A restore skips far more ids, so no lost version had this one.
const INSERTION_RANGE: u64 = 1 << 20;
/// Distance between successively inserted ids, which leaves some for orphans that arrive out of order.
const INSERTION_STEP: u64 = 32;

/// Returns the lock with which `commit` is adopted: its own, or the default of its bucket, counted from `now`. A bucket
/// may have got object lock after the backup, so a lock that still applies is returned even without that setting.
pub(super) fn lock_of(
    state: &State<'_>,
    commit: &CommitRequest,
    now: &ClusterTime,
) -> Result<wire::ObjectLock, Failure> {
    let key = commit.key.as_str();
    let is_object = bucket_of(key).is_some_and(|marker| marker != key && marker != UploadKey::ROOT);
    match state.lock_of_new_version(key, &commit.lock, now) {
        Ok(_) if commit.import.is_some() => Ok(commit.lock),
        Ok(lock) => Ok(lock.to_wire().unwrap_or_default()),
        Err(Failure::Refused(_)) if is_object && is_active(commit.lock, now) => Ok(commit.lock),
        Err(Failure::Refused(_)) => Ok(wire::ObjectLock::default()),
        Err(failure) => Err(failure),
    }
}

/// Returns whether a version that gets `lock` is protected.
pub(super) fn is_active(lock: wire::ObjectLock, now: &ClusterTime) -> bool {
    lock.legal_hold() || lock.retention.is_some_and(|retention| retention.until_ms > now.confirmed_date_ms())
}

/// Plans `commit` as a version of its key. Gives it a recovery key if no id is free at its position.
pub(super) fn plan_version(
    session: &mut StoreSession,
    commit: &mut CommitRequest,
    context: &CommitContext,
    key_changes: &mut KeyChanges,
) -> Result<(), Failure> {
    let state = State(session);
    let mut import = repeated_import(&state, commit, &key_changes.time(session)?)?;
    if import.is_none() {
        let next_id = key_changes.edit(session, &commit.key)?.next_id(&state);
        let inserted = free_id(&state, commit, next_id)?;
        if inserted.is_none() {
            commit.key = recovery_key(&commit.key, commit.blob)?;
        }
        let (number, created_at_ms) = (inserted.unwrap_or(next_id), created_at_ms(commit));
        import =
            Some(wire::VersionImport { number, created_at_ms, is_latest: number == next_id, ..Default::default() });
    }
    (commit.import, commit.appends, commit.recodes) = (import, false, false);
    plan_adopted_version(session, commit, context, key_changes)
}

/// Returns the import that gives a version from a file backup its id again, unless another version must keep that id.
fn repeated_import(
    state: &State<'_>,
    commit: &CommitRequest,
    now: &ClusterTime,
) -> Result<Option<wire::VersionImport>, StateError> {
    let Some(import) = commit.import.clone() else { return Ok(None) };
    let id = if import.is_null { VersionId::Null } else { VersionId::Numbered(import.number) };
    if let Some(found) = state.find_object_version(&commit.key, Some(id))? {
        let is_named = found.entry.is_some_and(|stamped| stamped.entry.blob.to_wire() == import.replaces);
        return Ok(
            (is_named && !found.is_locked(now)).then(|| wire::VersionImport { is_latest: found.is_latest(), ..import })
        );
    }
    let latest_id = state.find_object_version(&commit.key, None)?.map_or(0, |latest| latest.id.max(FIRST_ID));
    let is_free = import.number != latest_id && state.object_version(commit.key.as_str(), import.number)?.is_none();
    Ok(is_free.then_some(wire::VersionImport { is_latest: import.number > latest_id, ..import }))
}

/// Returns a free id below the versions that are newer than `commit`, or `next_id` if there are none.
fn free_id(state: &State<'_>, commit: &CommitRequest, next_id: u64) -> Result<Option<u64>, StateError> {
    let (mut next, mut gap) = (state.find_object_version(&commit.key, None)?, None);
    for _ in 0..NEWER_VERSIONS_LIMIT {
        // A marker that is not known to be newer may still be above a newer version.
        let Some(version) = next.take().filter(|version| version.entry.is_none() || is_newer(version, commit)) else {
            return Ok(gap.map_or(Some(next_id), |(below, above)| id_between(below, above)));
        };
        next = state.object_versions(commit.key.as_str(), version.id.saturating_sub(1), 1)?.pop();
        if version.entry.is_some() || is_newer_marker(state, &version, commit)? {
            gap = Some((next.as_ref().map_or(FIRST_ID, |below| below.id), version.id));
        }
    }
    Ok(gap.is_none().then_some(next_id))
}

fn id_between(below: u64, above: u64) -> Option<u64> {
    let start = below.max(above.saturating_sub(INSERTION_RANGE));
    let step = (above.saturating_sub(start) / 2).min(INSERTION_STEP);
    (step > 0).then_some(start + step)
}

/// Compares by the writers' clocks. A wrong one can only change the order of the versions.
fn is_newer(version: &ObjectVersion, commit: &CommitRequest) -> bool {
    let Some(blob) = version.entry.map(|stamped| stamped.entry.blob) else { return false };
    commit.precondition != Precondition::Blob(blob)
        && version.created_at_ms >= created_at_ms(commit)
        && (blob > commit.blob || commit.import.is_some())
}

/// Compares by the clocks only if the marker was written after the last restore. So no wrong clock hides an orphan below
/// a deletion that the backup already had.
fn is_newer_marker(state: &State<'_>, marker: &ObjectVersion, commit: &CommitRequest) -> Result<bool, StateError> {
    let mut restored_at = u64::MAX;
    state.each(keys::LOST_SPANS, |_, span| {
        restored_at = span.version;
        Ok(())
    })?;
    Ok(marker.created_at_ms > created_at_ms(commit) && state.version(&marker.store_key())? > Some(restored_at))
}

fn created_at_ms(commit: &CommitRequest) -> u64 {
    commit.import.as_ref().map_or(ChangeTime::of_blob(commit.blob).0 / 1_000_000, |import| import.created_at_ms)
}
