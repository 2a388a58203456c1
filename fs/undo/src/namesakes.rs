//! Finds the returning files and directories whose names are taken by the other kind.
//!
//! The keys `a` and `a/b` can exist together, but a mount then shows the file only as `a%file`. So neither may return
//! beside the other, unless they were together in the wanted state too.

use std::collections::{HashMap, HashSet};

use cairn_client::{Client, ClientError, FoundName};
use cairn_proto::records::{DELIMITER, Key, VersionedPoint, parent_markers};
use futures_util::TryStreamExt;

use crate::key_streams::{by_depth, concurrently, is_marker};
use crate::parents::Span;

/// Returns the marker for the name of a file, and the key of a file for a marker.
pub(crate) fn namesake_of(key: &str) -> String {
    key.strip_suffix(DELIMITER).map_or_else(|| format!("{key}{DELIMITER}"), str::to_owned)
}

/// Examines the keys that are about to return with the states of their spans, and the directories above them. Returns
/// those that are missing now, and whose namesakes exist. A key without a span is new.
pub(crate) async fn find_taken_names<'a>(
    client: &Client,
    arrivals: impl IntoIterator<Item = (&'a Key, impl Into<Option<Span>>)>,
) -> Result<HashSet<String>, ClientError> {
    let mut names: HashMap<&str, Option<Span>> = HashMap::new();
    for (key, span) in arrivals {
        let span = span.into();
        for name in parent_markers(key.as_str()).chain([key.as_str()]) {
            names.entry(name).or_insert_with(|| span.clone());
        }
    }
    let names: Vec<_> = names.into_iter().filter_map(|(name, span)| Some((Key::try_from(name).ok()?, span))).collect();
    let (mut taken, mut missing) = (HashSet::new(), HashSet::new());
    for mut level in by_depth(names) {
        // Nothing exists in a missing directory, so a deleted tree costs one lookup.
        level.retain(|(key, _)| !parent_markers(key.as_str()).any(|marker| missing.contains(marker)));
        let mut lookups = concurrently(level.into_iter().map(|(key, span)| examine(client, key, span)));
        while let Some((key, name)) = lookups.try_next().await? {
            taken.extend((name == Name::Taken).then(|| key.to_string()));
            missing.extend((name != Name::Exists && is_marker(&key)).then(|| key.to_string()));
        }
    }
    Ok(taken)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Name {
    /// The key exists, or the access key may not examine it.
    Exists,
    Free,
    Taken,
}

async fn examine(client: &Client, key: Key, span: Option<Span>) -> Result<(Key, Name), ClientError> {
    // A key of the maximum length has no namesake.
    let marker = if is_marker(&key) { Ok(key.clone()) } else { Key::try_from(namesake_of(key.as_str())) };
    let Ok(marker) = marker else { return Ok((key, Name::Free)) };
    let own_and_namesake = |found: FoundName| {
        let (file, directory) = (found.file.is_some(), found.directory.is_some());
        if is_marker(&key) { (directory, file) } else { (file, directory) }
    };
    let name = match client.view().find_name(&marker).await.map(own_and_namesake) {
        Ok((true, _)) | Err(ClientError::AccessDenied { .. }) => Name::Exists,
        Ok((false, false)) => Name::Free,
        Ok((false, true)) => {
            let mut were_together = false;
            for index in span.map_or_else(Vec::new, |span| vec![span.start, span.end - 1]) {
                were_together |= had_both(index, client.view_at_index(index).find_name(&marker).await)?;
            }
            if were_together { Name::Free } else { Name::Taken }
        }
        Err(error) => return Err(error),
    };
    Ok((key, name))
}

/// Returns whether a lookup of the state at `index` shows both a file and a directory with one name.
fn had_both(index: u64, lookup: Result<FoundName, ClientError>) -> Result<bool, ClientError> {
    match lookup {
        Ok(found) => Ok(found.file.is_some() && found.directory.is_some()),
        Err(error) if error.is_history_lost() => Ok(false),
        // A past state needs the read right, which the caller may lack for a directory above its keys.
        Err(ClientError::AccessDenied { .. }) => Ok(false),
        // A state of object versions has no names outside the buckets with versioning.
        Err(ClientError::InvalidRequest { .. }) if VersionedPoint::of_index(index).is_some() => Ok(false),
        Err(error) => Err(error),
    }
}

#[test]
fn failed_lookup_of_the_past_is_an_error_unless_the_history_has_ended() {
    use cairn_proto::Refusal;
    let refused = |refusal| had_both(7, Err(ClientError::from_refusal("look up the name", refusal)));
    assert_eq!(refused(Refusal::HistoryLost { lost: "7".to_owned() }), Ok(false));
    let why = || "the record is damaged".to_owned();
    for refusal in [
        Refusal::GroupRefused { why: why() },
        Refusal::InvalidRequest { why: why() },
        Refusal::NotAuthenticated { why: why() },
    ] {
        assert!(refused(refusal).unwrap_err().to_string().contains(&why()));
    }
}
