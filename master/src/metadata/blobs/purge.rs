//! Drops the history of one key.
//!
//! A file that was renamed has versions with the same blob under its other keys. They are dropped too, because the
//! data would otherwise stay readable.

use std::collections::{BTreeSet, HashMap};

use cairn_proto::ids::BlobId;
use cairn_proto::records::{BlobState, Key};
use cairn_proto::wire;

use crate::state::failure::{Failure, StateError};
use crate::state::history::{Snapshots, Version};
use crate::state::ledger::Ledger;
use crate::state::{State, damaged, keys};
use crate::store::StoreSession;

/// Maximum number of versions that one command drops.
const VERSIONS_PER_COMMAND: usize = 256;
/// Maximum number of snapshots that a response names.
const NAMED_SNAPSHOTS_LIMIT: usize = 16;

/// Drops all versions of `key` that no snapshot holds. A call that fails can be repeated.
pub(super) async fn purge_versions(ledger: &Ledger, key: &Key) -> Result<wire::PurgeResponse, Failure> {
    let purged_key = key.clone();
    let versions = ledger.scan(0, move |state| Ok(versions_to_purge(state, &purged_key)?)).await?;
    let (mut purged, mut holders) = (wire::PurgeResponse::default(), BTreeSet::new());
    for batch in versions.chunks(VERSIONS_PER_COMMAND) {
        let done = ledger.transact(|session| Ok(plan_batch(session, batch)?)).await?;
        purged.dropped_versions += done.result.dropped;
        purged.held_versions += done.result.held;
        purged.applied_index = done.index;
        holders.extend(done.result.holders);
    }
    let view = ledger.view()?;
    let current = State(view.as_ref()).entry(key)?.map(|found| found.record.blob);
    for id in versions.iter().map(|version| version.entry.entry.blob).collect::<BTreeSet<_>>() {
        let is_live = State(view.as_ref()).blob(id)?.is_some_and(|found| found.record.blob.state == BlobState::Live);
        purged.renamed_blobs += u64::from(is_live && current != Some(id));
    }
    Ok(wire::PurgeResponse { snapshots: holders.into_iter().take(NAMED_SNAPSHOTS_LIMIT).collect(), ..purged })
}

/// Returns the versions of `key`, preceded by the versions of the same blobs under other keys. In this order, a purge
/// that was interrupted still finds the rest.
fn versions_to_purge(state: &State<'_>, key: &Key) -> Result<Vec<Version>, StateError> {
    let own = state.versions(key.as_str(), u64::MAX, usize::MAX)?;
    let mut blobs_by_key: HashMap<String, BTreeSet<BlobId>> = HashMap::new();
    for blob in own.iter().map(|version| version.entry.entry.blob).collect::<BTreeSet<_>>() {
        state.each(&keys::moves(blob), |at, found| {
            let other = std::str::from_utf8(&found.record).map_err(|error| damaged(at, &error))?;
            blobs_by_key.entry(other.to_owned()).or_default().insert(blob);
            Ok(())
        })?;
    }
    blobs_by_key.remove(key.as_str());
    let mut versions = Vec::new();
    for (other, blobs) in blobs_by_key {
        // Oldest first, because only the newest version of a blob under that key has a `moved/` record.
        let all = state.versions(&other, u64::MAX, usize::MAX)?.into_iter().rev();
        versions.extend(all.filter(|version| blobs.contains(&version.entry.entry.blob)));
    }
    versions.extend(own);
    Ok(versions)
}

#[derive(Debug, Default)]
struct PurgedBatch {
    dropped: u64,
    held: u64,
    holders: BTreeSet<String>,
}

fn plan_batch(session: &mut StoreSession, batch: &[Version]) -> Result<PurgedBatch, StateError> {
    let (snapshots, mut purged) = (Snapshots::read(&State(session))?, PurgedBatch::default());
    for listed in batch {
        // The version may have expired or been extended since it was listed.
        let key = listed.key.as_str();
        let Some(version) = State(session).version_since(key, listed.since)? else { continue };
        if snapshots.hold(&version) {
            purged.held += 1;
            purged.holders.extend(snapshots.holding(key, version.since..version.until).map(|one| one.name.clone()));
        } else {
            version.plan_drop(session)?;
            purged.dropped += 1;
        }
    }
    Ok(purged)
}
