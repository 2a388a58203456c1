//! Drops the history and the object versions of keys.
//!
//! A file that was renamed has versions under its earlier keys. They are dropped too, because the data would otherwise
//! stay readable. A private directory whose contents remain leaves a gap, so that they do not return open to all users.

mod objects;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cairn_proto::ids::BlobId;
use cairn_proto::records::{BlobState, DELIMITER, Key, KeyEntry, Precondition};
use cairn_proto::security::Requester;
use cairn_proto::wire::{self, GapCause};

use objects::{PurgedObjects, drop_objects, objects_to_purge};

use super::unfinished::release_usage;
use super::{KeyChanges, plan_delete};
use crate::cluster::context::Context;
use crate::state::failure::{Failure, StateError};
use crate::state::history::{Gap, Snapshots, Version};
use crate::state::ledger::Ledger;
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Maximum number of versions that one command drops.
const VERSIONS_PER_COMMAND: usize = 256;
/// Maximum number of snapshots that a response names.
const NAMED_SNAPSHOTS_LIMIT: usize = 16;

/// Plans the first step of a purge, which deletes `key` if it exists.
pub(super) fn plan_purged_key(
    session: &mut StoreSession,
    key: &Key,
    key_changes: &mut KeyChanges,
) -> Result<wire::PurgeResponse, Failure> {
    let deleted = State(session).exists(&keys::key(key))?;
    if deleted {
        plan_delete(session, key, Precondition::None, key_changes)?;
    }
    Ok(wire::PurgeResponse { deleted, ..wire::PurgeResponse::default() })
}

/// Drops all versions of the `purged` keys that no snapshot or lock holds, and completes the response for each. A key
/// comes with the file that the purge has deleted, which may have left no version there. A call that fails can be
/// repeated.
pub(super) async fn purge_versions(
    context: &Context,
    requester: &Requester,
    purged: Vec<(Key, Option<u64>)>,
    responses: Vec<&mut wire::PurgeResponse>,
) -> Result<(), Failure> {
    let ledger = &context.ledger;
    let list = move |state: &State<'_>| {
        let (mut keys, mut objects, mut versions) = (Vec::new(), Vec::new(), Vec::new());
        for (key, file) in purged {
            let own = versions_to_purge(state, &key)?;
            let files = own.iter().map(|version| version.entry.entry.file).chain(file);
            objects.push(objects_to_purge(state, &key, files)?);
            versions.push(own);
            keys.push(key);
        }
        Ok((keys, objects, versions))
    };
    let (keys, objects, versions) = ledger.scan(0, list).await?;
    let (objects, objects_index) = drop_objects(context, requester, &objects).await?;
    // A locked version shows that the key existed anyway, and a gap leads a revert to it.
    let gaps = objects.iter().map(|objects| (!objects.locked.is_empty()).then_some(GapCause::Purged));
    let lists: Vec<_> = versions.iter().map(Vec::as_slice).zip(gaps).collect();
    let (histories, history_index) = drop_lists(ledger, &lists).await?;
    let mut erased = Vec::new();
    for ((key, (_, gap)), history) in keys.iter().zip(&lists).zip(&histories) {
        // A version that remains may have been extended over a gap.
        if gap.is_none() && history.held == 0 && !has_contents(&State(ledger.view()?.as_ref()), key.as_str())? {
            erased.push(key);
        }
    }
    while ledger.transact(|session| Ok(plan_gap_removal(session, &erased)?)).await?.result {}
    let view = ledger.view()?;
    for (position, ((response, objects), history)) in responses.into_iter().zip(objects).zip(histories).enumerate() {
        let locked_versions: u64 = objects.locks_by_blob.values().sum();
        *response = wire::PurgeResponse {
            deleted: response.deleted,
            dropped_versions: history.dropped + objects.dropped,
            held_versions: history.held + locked_versions,
            snapshots: history.holders.into_iter().take(NAMED_SNAPSHOTS_LIMIT).collect(),
            renamed_blobs: count_renamed(&State(view.as_ref()), &keys[position], &versions[position], &objects)?,
            applied_index: response.applied_index.max(objects_index).max(history_index),
            locked_versions,
            locked: objects.locked,
        };
    }
    Ok(())
}

/// Counts the blobs of the purged `versions` and `objects` of `key` that remain under another key, or in its history.
fn count_renamed(
    state: &State<'_>,
    key: &Key,
    versions: &[Version],
    objects: &PurgedObjects,
) -> Result<u64, StateError> {
    let current = state.entry(key)?.map(|found| found.record.blob);
    let mut held_by_blob: HashMap<BlobId, u64> = objects.locks_by_blob.clone();
    for version in versions {
        let is_held = state.stored_version(&version.store_key())?.is_some();
        *held_by_blob.entry(version.entry.entry.blob).or_default() += u64::from(is_held);
    }
    let mut renamed = 0;
    for (id, held) in held_by_blob.into_iter().filter(|(id, _)| current != Some(*id)) {
        let Some(found) = state.blob(id)? else { continue };
        let references = found.record.versions + found.record.object_versions;
        renamed += u64::from(found.record.blob.state == BlobState::Live || references > held);
    }
    Ok(renamed)
}

/// Returns whether `key` is a marker with current or former keys below it.
fn has_contents(state: &State<'_>, key: &str) -> Result<bool, StateError> {
    let has_longer_key = |table: &[u8]| {
        let prefix = [table, key.as_bytes()].concat();
        state.page(&prefix, &[&prefix[..], &[1]].concat(), 1).map(|found| !found.is_empty())
    };
    Ok(key.ends_with(DELIMITER) && (has_longer_key(keys::KEYS)? || has_longer_key(keys::HISTORY)?))
}

/// Deletes some gaps of the `erased` keys. Returns true if more may be left.
fn plan_gap_removal(session: &mut StoreSession, erased: &[&Key]) -> Result<bool, StateError> {
    let mut remaining = VERSIONS_PER_COMMAND;
    for key in erased {
        for (at, _) in State(session).page(&keys::gaps(key.as_str()), &[], remaining)? {
            session.delete(at);
            remaining -= 1;
        }
        if remaining == 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Drops those of `versions` that still exist and that no snapshot holds. With a `gap`, their spans become unknown;
/// without one, files are absent in them.
pub(crate) async fn drop_versions(ledger: &Ledger, versions: &[Version], gap: Option<GapCause>) -> Result<(), Failure> {
    drop_lists(ledger, &[(versions, gap)]).await.map(drop)
}

/// Applies [`drop_versions`] to each list, in shared commands. Also returns the log index of the last one.
async fn drop_lists(
    ledger: &Ledger,
    lists: &[(&[Version], Option<GapCause>)],
) -> Result<(Vec<PurgedHistory>, u64), Failure> {
    let mut listed = Vec::new();
    for (position, (versions, gap)) in lists.iter().enumerate() {
        listed.extend(versions.iter().map(|version| (position, version, *gap)));
    }
    let plan = |session: &mut StoreSession, batch: &[Listed<'_>]| Ok(plan_batch(session, batch)?);
    let (mut purged, mut index) = (vec![PurgedHistory::default(); lists.len()], 0);
    for done in ledger.transact_batches(&listed, VERSIONS_PER_COMMAND, plan).await? {
        index = done.index;
        for (position, PurgedHistory { dropped, held, holders }) in done.result {
            purged[position].dropped += dropped;
            purged[position].held += held;
            purged[position].holders.extend(holders);
        }
    }
    Ok((purged, index))
}

/// Returns the versions of `key`, and those that its files had under earlier keys. They are in the order in which they
/// began, so a purge that was interrupted still finds the rest.
fn versions_to_purge(state: &State<'_>, key: &Key) -> Result<Vec<Version>, StateError> {
    let mut found = state.versions(key.as_str(), u64::MAX, usize::MAX)?;
    found.extend(state.uncommitted_versions(key.as_str())?);
    let mut pending = state.former_keys(key.as_str(), None)?;
    let (mut versions, mut followed) = (BTreeMap::new(), HashSet::new());
    loop {
        for version in found.drain(..) {
            let (KeyEntry { blob, file, .. }, since) = (version.entry.entry, version.since);
            if versions.insert((since, version.key.clone()), version).is_none() {
                pending.extend(state.moves(blob, file, 0..since, usize::MAX)?);
            }
        }
        let Some(former) = pending.pop() else { break };
        if followed.insert(former.clone()) {
            found = state.versions(&former.key, former.through, usize::MAX)?;
            found.extend(state.uncommitted_versions(&former.key)?);
            found.retain(|version| version.entry.entry.file == former.file);
            pending.extend(former.earlier(state)?);
        }
    }
    Ok(versions.into_values().collect())
}

/// A version to drop, with the position of its list and the gap that it leaves.
type Listed<'a> = (usize, &'a Version, Option<GapCause>);

#[derive(Debug, Clone, Default)]
struct PurgedHistory {
    dropped: u64,
    held: u64,
    holders: BTreeSet<String>,
}

/// Returns the results by the positions of the lists.
fn plan_batch(session: &mut StoreSession, batch: &[Listed<'_>]) -> Result<BTreeMap<usize, PurgedHistory>, StateError> {
    let (snapshots, mut results) = (Snapshots::read(&State(session))?, BTreeMap::<usize, PurgedHistory>::new());
    for &(position, listed, gap) in batch {
        let purged = results.entry(position).or_default();
        // The version may have expired or been extended since it was listed.
        let key = listed.key.as_str();
        let Some(version) = State(session).stored_version(&listed.store_key())? else { continue };
        if snapshots.hold(&version) {
            purged.held += 1;
            purged.holders.extend(snapshots.holding(key, version.span()).map(|one| one.name.clone()));
        } else {
            release_usage(session, &version)?;
            version.plan_drop(session)?;
            let protected_keys = version.is_private() && has_contents(&State(session.view()), key)?;
            let gap = gap.or(protected_keys.then_some(GapCause::Purged));
            if let Some(cause) = gap.filter(|_| version.uncommitted_table().is_none()) {
                Gap::record(session, &version, cause, version.since, false)?;
            }
            purged.dropped += 1;
        }
    }
    Ok(results)
}
