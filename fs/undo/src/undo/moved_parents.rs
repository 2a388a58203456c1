//! Finds the directories that other commands have moved away since a change. Its files must not return to the old
//! names.

use std::collections::{HashMap, HashSet};

use cairn_client::{ChangedKey, Client, ClientError};
use cairn_proto::records::{Key, parent_markers};
use cairn_proto::wire::{ListKeyChangesRequest, VersionEnd};
use futures_util::TryStreamExt;

use super::events::is_restore;
use crate::key_streams::concurrently;

/// The fate of the marker that a directory had at the time of the change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Marker {
    Stayed,
    Moved,
    /// The directory existed only through its keys.
    Absent,
}

/// Returns the `markers` whose directories were moved between the log indexes `index` and `now`, and are not back.
pub(super) async fn find_moved_parents(
    client: &Client,
    markers: Vec<Key>,
    (index, now): (u64, u64),
) -> Result<HashSet<String>, ClientError> {
    let lookups = concurrently(markers.into_iter().map(|marker| follow_marker(client, marker, index)));
    let fates: Vec<(String, Marker)> = lookups.try_collect().await?;
    let with = |wanted| fates.iter().filter(|(_, fate)| *fate == wanted).map(|(key, _)| key.clone()).collect();
    let (mut moved, unmarked): (HashSet<String>, HashSet<String>) = (with(Marker::Moved), with(Marker::Absent));
    let tops = unmarked.iter().filter(|marker| !parent_markers(marker).any(|above| unmarked.contains(above)));
    let scans: Vec<_> = tops.map(|top| last_crossings(client, top, &unmarked, (index, now))).collect();
    let crossings: Vec<_> = concurrently(scans).try_collect().await?;
    for (marker, crossing) in crossings.into_iter().flatten() {
        if renames_directory(client, &marker, &crossing).await? {
            moved.insert(marker);
        }
    }
    Ok(moved)
}

async fn follow_marker(client: &Client, marker: Key, index: u64) -> Result<(String, Marker), ClientError> {
    let versions = match client.versions(&marker).await {
        // The directory is above the access key's prefix.
        Err(ClientError::AccessDenied { .. }) => return Ok((marker.to_string(), Marker::Stayed)),
        versions => versions?,
    };
    let then = versions.iter().find(|version| version.since_index <= index);
    let last = then.and_then(|then| versions.iter().find(|version| version.entry.entry.file == then.entry.entry.file));
    let fate = match last.filter(|last| last.until_index.is_none_or(|until| until > index)) {
        None => Marker::Absent,
        Some(last) if last.end == VersionEnd::Renamed => Marker::Moved,
        Some(_) => Marker::Stayed,
    };
    Ok((marker.to_string(), fate))
}

/// Returns the last move into or out of each of the `directories` at or below `top`.
async fn last_crossings(
    client: &Client,
    top: &str,
    directories: &HashSet<String>,
    (after_index, through_index): (u64, u64),
) -> Result<HashMap<String, ChangedKey>, ClientError> {
    let mut request = ListKeyChangesRequest {
        prefix: top.to_owned(),
        after_index,
        through_index,
        only_moves: true,
        ..Default::default()
    };
    let mut crossings: HashMap<String, ChangedKey> = HashMap::new();
    while request.through_index != 0 {
        let page = match client.key_changes(&mut request).await {
            Err(ClientError::AccessDenied { .. }) => break,
            page => page?,
        };
        for change in page.changes.into_iter().filter(|change| change.index > after_index) {
            let change = ChangedKey::try_from(change)?;
            let Some(source) = &change.moved_from else { continue };
            let [from, to] = [source.as_str(), change.key.as_str()];
            for marker in parent_markers(from).chain(parent_markers(to)) {
                let is_crossed = from.starts_with(marker) != to.starts_with(marker) && directories.contains(marker);
                if is_crossed && crossings.get(marker).is_none_or(|last| last.index < change.index) {
                    crossings.insert(marker.to_owned(), change.clone());
                }
            }
        }
    }
    Ok(crossings)
}

/// Returns whether the command of `arrival` moved all keys below `marker` to a directory that did not exist.
async fn renames_directory(client: &Client, marker: &str, arrival: &ChangedKey) -> Result<bool, ClientError> {
    let rest = arrival.moved_from.as_ref().and_then(|source| source.as_str().strip_prefix(marker));
    let target = rest.and_then(|rest| arrival.key.as_str().strip_suffix(rest)).filter(|target| target.ends_with('/'));
    let Some(target) = target.filter(|_| !is_restore(arrival)) else { return Ok(false) };
    for (directory, index) in [(marker, arrival.index), (target, arrival.index - 1)] {
        if client.view_at_index(index).find_name(&Key::try_from(directory)?).await?.directory.is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}
