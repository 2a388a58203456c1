//! Finds the data that programs had written, but not committed, when a change deleted or replaced their files.
//!
//! The mount that removes such a file commits it first. If it cannot, or if the writer is on another mount, the key
//! gets a *loss record*: an empty refused version. The data of a writer on another mount follows as a refused version
//! when it closes.

use std::collections::{BTreeMap, HashMap};

use cairn_client::relay::READ_LIMIT_BYTES;
use cairn_client::{ChangedKey, Client, ClientError, FormerKeys, KeyVersion};
use cairn_proto::records::{Key, KeyEntry, StampedEntry, prefix_pattern};
use cairn_proto::wire::{StatusScope, VersionEnd};
use futures_util::TryStreamExt;

use super::events::{Events, is_restore};
use crate::journals::{ROLLBACK_SUFFIX, database_versions};
use crate::key_streams::{former_keys, is_marker};

/// The size of the largest deleted file that is compared with its refused version.
const COMPARED_LIMIT_BYTES: u64 = 64 << 20;
/// The longest time between a mount's report of a loss and the change that caused it. It exceeds a deletion's deadline.
const REPORT_MARGIN_MS: u64 = 60_000;

/// The uncommitted data of a file that the change removed.
#[derive(Debug, Clone)]
pub(super) enum Uncommitted {
    /// The history does not have it, at least until its writer closes the file.
    Missing,
    /// This refused version has it, after all bytes of the removed file.
    Appended(KeyEntry),
    /// This refused version has it, but may lack bytes of the removed file.
    Diverged(KeyEntry),
}

/// Examines the files that the events of a `change` have deleted or replaced.
pub(super) async fn find_uncommitted(
    client: &Client,
    events: &Events,
    change: &[&ChangedKey],
) -> Result<BTreeMap<Key, Uncommitted>, ClientError> {
    // The first removal of a key concerns the file that returns.
    let removals = change.iter().rev().filter(|event| removed_file(event).is_some());
    let removals: HashMap<&Key, &ChangedKey> = removals.map(|event| (&event.key, *event)).collect();
    let mut found = reported_losses(client, events, change).await?;
    if removals.is_empty() {
        return Ok(found);
    }
    // One listing replaces a request for each key below the place.
    let pattern = prefix_pattern(&events.prefix);
    let is_outside = |key: &&Key| !key.as_str().starts_with(&events.prefix);
    let mut keys: Vec<Key> = removals.keys().copied().filter(is_outside).cloned().collect();
    if keys.len() < removals.len() {
        let mut refused = former_keys(client, FormerKeys::WithRefusedVersions, &pattern);
        while let Some((key, _)) = refused.try_next().await? {
            keys.extend(removals.contains_key(&key).then_some(key));
        }
    }
    for key in keys {
        if let Some(uncommitted) = examine(client, events, removals[&key]).await? {
            found.insert(key, uncommitted);
        }
    }
    Ok(found)
}

/// Returns the files in the place whose deletions around the time of `change` only the status of the cluster has.
async fn reported_losses(
    client: &Client,
    events: &Events,
    change: &[&ChangedKey],
) -> Result<BTreeMap<Key, Uncommitted>, ClientError> {
    let (Some(first), Some(last)) = (change.first(), change.last()) else { return Ok(BTreeMap::new()) };
    let period = first.at_ms.saturating_sub(REPORT_MARGIN_MS)..last.at_ms.saturating_add(REPORT_MARGIN_MS);
    let mut losses = client.status_for(StatusScope::Health).await?.lost_writes;
    losses.retain(|loss| {
        let is_in_place = loss.key == events.name || loss.key.starts_with(&events.prefix);
        is_in_place && loss.cause.starts_with(Client::UNRECORDED_DELETION) && period.contains(&loss.at_ms)
    });
    Ok(losses.into_iter().filter_map(|loss| Some((Key::try_from(loss.key).ok()?, Uncommitted::Missing))).collect())
}

/// Returns the file that `event` has deleted, or replaced with another one.
fn removed_file(event: &ChangedKey) -> Option<StampedEntry> {
    let is_gone = |old: &StampedEntry| event.after.is_none_or(|new| new.entry.file != old.entry.file);
    event.before.filter(|old| is_gone(old) && event.moved_to.is_none() && !is_marker(&event.key))
}

async fn examine(client: &Client, events: &Events, removal: &ChangedKey) -> Result<Option<Uncommitted>, ClientError> {
    let (key, Some(removed)) = (&removal.key, removal.before) else { return Ok(None) };
    // The versions outside these log indexes belong to other conflicts.
    let after = events.of_key(key).rfind(|event| event.index < removal.index).map_or(0, |event| event.index);
    let next = events.of_key(key).find(|event| event.index > removal.index && !is_restore(event));
    let mut refused = client.refused_versions(key).await?;
    refused.retain(|version| {
        let start = if is_loss_record(version) { after } else { removal.index };
        version.since_index > start && next.is_none_or(|next| version.since_index < next.index)
    });
    // What SQLite has not synced in these files is an unfinished transaction, which a disk would not keep either.
    let is_rollback_journal = events.is_journal(key) && key.as_str().ends_with(ROLLBACK_SUFFIX);
    if refused.is_empty() || is_rollback_journal || !database_versions(client, key).await?.is_empty() {
        return Ok(None);
    }
    let Some(version) = refused.iter().find(|version| !is_loss_record(version)) else {
        return Ok(Some(Uncommitted::Missing));
    };
    let entry = version.entry.entry;
    let is_appended = begins_with(client, key, entry, removed.entry).await;
    Ok(Some(if is_appended { Uncommitted::Appended(entry) } else { Uncommitted::Diverged(entry) }))
}

/// Returns true if `version` only records that the history lacks a file's uncommitted data.
pub fn is_loss_record(version: &KeyVersion) -> bool {
    version.end == VersionEnd::Refused && version.entry.entry.size_bytes == 0
}

/// Returns true only if the version `new` of `key` is known to begin with all bytes of `old`.
async fn begins_with(client: &Client, key: &Key, new: KeyEntry, old: KeyEntry) -> bool {
    if old.size_bytes > new.size_bytes.min(COMPARED_LIMIT_BYTES) {
        return false;
    }
    for offset in (0..old.size_bytes).step_by(READ_LIMIT_BYTES as usize) {
        let length = u32::try_from(old.size_bytes - offset).map_or(READ_LIMIT_BYTES, |rest| rest.min(READ_LIMIT_BYTES));
        let [one, other] = [new, old].map(|entry| client.read_version((key, entry), offset, length));
        match (one.await, other.await) {
            (Ok(piece), Ok(former)) if piece == former => {}
            // An unreadable version must not prevent the return of the other files.
            _ => return false,
        }
    }
    true
}
