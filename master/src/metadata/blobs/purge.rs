//! Drops the history and the object versions of one key.
//!
//! A file that was renamed has versions under its earlier keys. They are dropped too, because the data would otherwise
//! stay readable. A private directory whose contents remain leaves a gap, so that they do not return open to all users.

mod objects;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cairn_proto::ids::BlobId;
use cairn_proto::records::{BlobState, DELIMITER, Key, KeyEntry};
use cairn_proto::security::Requester;
use cairn_proto::wire::{self, GapCause};

use objects::{drop_objects, objects_to_purge};

use super::unfinished::release_usage;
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

/// Drops all versions of `key` that no snapshot or lock holds. `file` is the one that the purge has deleted, which may
/// have left no version there. A call that fails can be repeated.
pub(super) async fn purge_versions(
    context: &Context,
    requester: &Requester,
    key: &Key,
    file: Option<u64>,
) -> Result<wire::PurgeResponse, Failure> {
    let (ledger, purged_key) = (&context.ledger, key.clone());
    let list = move |state: &State<'_>| {
        let versions = versions_to_purge(state, &purged_key)?;
        let files = versions.iter().map(|version| version.entry.entry.file).chain(file);
        Ok((objects_to_purge(state, &purged_key, files)?, versions))
    };
    let (objects, versions) = ledger.scan(0, list).await?;
    let objects = drop_objects(context, requester, &objects).await?;
    // A locked version shows that the key existed anyway, and a gap leads a revert to it.
    let gap = (!objects.locked.is_empty()).then_some(GapCause::Purged);
    let mut purged = drop_versions(ledger, &versions, gap).await?;
    // A version that remains may have been extended over a gap.
    let keeps_gaps =
        gap.is_some() || purged.held_versions > 0 || has_contents(&State(ledger.view()?.as_ref()), key.as_str())?;
    if !keeps_gaps {
        while ledger.transact(|session| Ok(plan_gap_removal(session, key)?)).await?.result {}
    }
    let view = ledger.view()?;
    let current = State(view.as_ref()).entry(key)?.map(|found| found.record.blob);
    let mut held_by_blob: HashMap<BlobId, u64> = objects.locks_by_blob.clone();
    for version in &versions {
        let is_held = State(view.as_ref()).stored_version(&version.store_key())?.is_some();
        *held_by_blob.entry(version.entry.entry.blob).or_default() += u64::from(is_held);
    }
    for (id, held) in held_by_blob.into_iter().filter(|(id, _)| current != Some(*id)) {
        let Some(found) = State(view.as_ref()).blob(id)? else { continue };
        let references = found.record.versions + found.record.object_versions;
        purged.renamed_blobs += u64::from(found.record.blob.state == BlobState::Live || references > held);
    }
    let locked_versions: u64 = objects.locks_by_blob.values().sum();
    Ok(wire::PurgeResponse {
        dropped_versions: purged.dropped_versions + objects.dropped,
        held_versions: purged.held_versions + locked_versions,
        locked_versions,
        locked: objects.locked,
        applied_index: purged.applied_index.max(objects.applied_index),
        ..purged
    })
}

/// Returns whether `key` is a marker with current or former keys below it.
fn has_contents(state: &State<'_>, key: &str) -> Result<bool, StateError> {
    let has_longer_key = |table: &[u8]| {
        let prefix = [table, key.as_bytes()].concat();
        state.page(&prefix, &[&prefix[..], &[1]].concat(), 1).map(|found| !found.is_empty())
    };
    Ok(key.ends_with(DELIMITER) && (has_longer_key(keys::KEYS)? || has_longer_key(keys::HISTORY)?))
}

/// Deletes some gaps of `key`. Returns true if more may be left.
fn plan_gap_removal(session: &mut StoreSession, key: &Key) -> Result<bool, StateError> {
    let gaps = State(session).page(&keys::gaps(key.as_str()), &[], VERSIONS_PER_COMMAND)?;
    for (at, _) in &gaps {
        session.delete(at.clone());
    }
    Ok(gaps.len() == VERSIONS_PER_COMMAND)
}

/// Drops those of `versions` that still exist and that no snapshot holds. With a `gap`, their spans become unknown;
/// without one, files are absent in them.
pub(crate) async fn drop_versions(
    ledger: &Ledger,
    versions: &[Version],
    gap: Option<GapCause>,
) -> Result<wire::PurgeResponse, Failure> {
    let (mut purged, mut holders) = (wire::PurgeResponse::default(), BTreeSet::new());
    let plan = |session: &mut StoreSession, batch: &[Version]| Ok(plan_batch(session, batch, gap)?);
    for done in ledger.transact_batches(versions, VERSIONS_PER_COMMAND, plan).await? {
        purged.dropped_versions += done.result.dropped;
        purged.held_versions += done.result.held;
        purged.applied_index = done.index;
        holders.extend(done.result.holders);
    }
    Ok(wire::PurgeResponse { snapshots: holders.into_iter().take(NAMED_SNAPSHOTS_LIMIT).collect(), ..purged })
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

#[derive(Debug, Default)]
struct PurgedBatch {
    dropped: u64,
    held: u64,
    holders: BTreeSet<String>,
}

fn plan_batch(session: &mut StoreSession, batch: &[Version], gap: Option<GapCause>) -> Result<PurgedBatch, StateError> {
    let (snapshots, mut purged) = (Snapshots::read(&State(session))?, PurgedBatch::default());
    for listed in batch {
        // The version may have expired or been extended since it was listed.
        let key = listed.key.as_str();
        let Some(version) = State(session).stored_version(&listed.store_key())? else { continue };
        if snapshots.hold(&version) {
            purged.held += 1;
            purged.holders.extend(snapshots.holding(key, version.since..version.until).map(|one| one.name.clone()));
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
    Ok(purged)
}
