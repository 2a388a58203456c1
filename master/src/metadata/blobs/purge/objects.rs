//! Drops the object versions of a purged key, and those that its files had under earlier keys.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cairn_proto::ids::BlobId;
use cairn_proto::records::Key;
use cairn_proto::security::Requester;
use cairn_proto::wire;

use super::VERSIONS_PER_COMMAND;
use crate::cluster::context::Context;
use crate::metadata::access::log_removals;
use crate::metadata::blobs::lifecycle::is_obsolete;
use crate::metadata::blobs::{KeyChanges, VersionDrop, plan_drop_version};
use crate::state::failure::{Failure, StateError};
use crate::state::objects::ObjectVersion;
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Maximum number of locked versions that a response names.
const NAMED_VERSIONS_LIMIT: usize = 16;

/// The id and the key of a version.
type VersionName = (u64, String);

/// The object versions that a purge has dropped or kept.
#[derive(Debug, Clone, Default)]
pub(super) struct PurgedObjects {
    pub dropped: u64,
    /// The first of the locked versions.
    pub locked: Vec<wire::ListedVersion>,
    /// The blobs of all these versions, each with its number of locked ones.
    pub locks_by_blob: HashMap<BlobId, u64>,
}

/// Returns the records of `key`, and the earlier ones of its files, which include `known_files`. The key's own come
/// last, so a purge that was interrupted still finds the rest.
pub(super) fn objects_to_purge(
    state: &State<'_>,
    key: &Key,
    known_files: impl Iterator<Item = u64>,
) -> Result<Vec<VersionName>, StateError> {
    // Imported ids do not order the versions of different keys, but log indexes do.
    let arrival = |version: &ObjectVersion| version.arrival.map_or(0, |moment| moment.index);
    let mut last_arrivals: BTreeMap<u64, u64> = known_files.map(|file| (file, 0)).collect();
    let (mut own, mut earlier) = (BTreeSet::new(), BTreeSet::new());
    state.each(&keys::object_versions(key.as_str()), |at, found| {
        let version = ObjectVersion::decode(at, &found.record)?;
        own.insert((version.id, key.to_string()));
        for file in version.entry.iter().flat_map(|stamped| [version.first_file, stamped.entry.file]) {
            let last = last_arrivals.entry(file).or_default();
            *last = arrival(&version).max(*last);
        }
        Ok(())
    })?;
    for (file, last_arrival) in last_arrivals {
        let has_ended_here = state.latest_key_of_file(file)?.as_ref() == Some(key);
        state.each_object_version_of_file(file, |other| {
            // An old version of a later key joins the file when it becomes current again.
            let is_earlier = other.first_file == file && arrival(&other) < last_arrival;
            if other.key != *key && (has_ended_here || is_earlier) {
                earlier.insert((other.id, other.key.to_string()));
            }
        })?;
    }
    // The markers of the renames may have nothing left to hide.
    for other in earlier.iter().map(|(_, other)| other.clone()).collect::<BTreeSet<_>>() {
        let marker = state.latest_object_version(&other)?.filter(|latest| latest.entry.is_none());
        earlier.extend(marker.map(|marker| (marker.id, other)));
    }
    Ok(earlier.into_iter().chain(own).collect())
}

/// Drops the versions in `lists` that are obsolete and not locked. Returns the result for each list, and the log index
/// of the last command.
pub(super) async fn drop_objects(
    context: &Context,
    requester: &Requester,
    lists: &[Vec<VersionName>],
) -> Result<(Vec<PurgedObjects>, u64), Failure> {
    let mut listed = Vec::new();
    for (position, list) in lists.iter().enumerate() {
        listed.extend(list.iter().map(|name| (position, name)));
    }
    let (mut results, mut applied_index, mut versions) = (vec![PurgedObjects::default(); lists.len()], 0, &listed[..]);
    while !versions.is_empty() {
        let mut removals = Vec::new();
        let plan = |session: &mut StoreSession, count: usize| {
            removals.clear();
            KeyChanges::collect(session, &context.clock, |session, key_changes| {
                let batch = plan_batch(session, &versions[..count], key_changes)?;
                removals.extend_from_slice(key_changes.removals());
                Ok((batch, count))
            })
        };
        let done = context.ledger.transact_bounded(VERSIONS_PER_COMMAND.min(versions.len()), plan).await;
        log_removals(&context.ledger, requester, &removals, done.is_ok());
        let (index, (batch, count)) = done.map(|done| (done.index, done.result))?;
        (applied_index, versions) = (index, &versions[count..]);
        for (position, part) in batch {
            let purged = &mut results[position];
            purged.dropped += part.dropped;
            purged.locked.extend(part.locked);
            purged.locked.truncate(NAMED_VERSIONS_LIMIT);
            for (blob, locks) in part.locks_by_blob {
                *purged.locks_by_blob.entry(blob).or_default() += locks;
            }
        }
    }
    Ok((results, applied_index))
}

/// Returns the results by the positions of the lists.
fn plan_batch(
    session: &mut StoreSession,
    batch: &[(usize, &VersionName)],
    key_changes: &mut KeyChanges,
) -> Result<BTreeMap<usize, PurgedObjects>, Failure> {
    let (now, mut results) = (key_changes.time(session)?, BTreeMap::<usize, PurgedObjects>::new());
    for (position, (id, key)) in batch {
        let purged = results.entry(*position).or_default();
        let Some(version) = State(session).object_version(key, *id)? else { continue };
        if !is_obsolete(&State(session), &version)? {
            continue;
        }
        let is_locked = version.is_locked(&now);
        if let Some(stamped) = version.entry {
            *purged.locks_by_blob.entry(stamped.entry.blob).or_default() += u64::from(is_locked);
        }
        if is_locked {
            purged.locked.push(version.to_wire(&now));
        } else {
            plan_drop_version(session, &version, VersionDrop::default(), key_changes)?;
            purged.dropped += 1;
        }
    }
    Ok(results)
}
