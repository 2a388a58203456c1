//! Lookups and listings of directories. Their cost follows the entries shown, not the keys in subdirectories.

use cairn_proto::records::{Key, NamePacker};
use cairn_proto::{Refusal, wire};
use prost::Message;

use super::key_walk::{KeyWalk, VisitedKey};
use super::marker::Marker;
use crate::metadata::listed_entry::{add_name, lists_names};
use crate::metadata::listing::{PageLimit, check_bounds, date_versions, subdirectory};
use crate::state::State;
use crate::state::failure::Failure;

/// Lists one page of the keys and subdirectories under a prefix.
pub(super) fn list_directory(
    state: &State<'_>,
    request: &wire::ListDirectoryRequest,
) -> Result<wire::ListDirectoryResponse, Failure> {
    let (prefix, after) = (request.prefix.as_str(), request.start_after.as_str());
    check_bounds(prefix, after)?;
    let limit = PageLimit::new(request.limit);
    let mut walk = open_walk(state, prefix, request.at_index)?;
    match subdirectory(prefix, after) {
        Some(directory) => walk.skip_directory(directory),
        None => walk.skip_key(after),
    }
    let mut page = wire::ListDirectoryResponse { applied_index: state.0.applied_index(), ..Default::default() };
    let (mut last, mut size_bytes, mut visits) = (String::new(), 0, 0);
    let mut names = NamePacker::default();
    while let Some(VisitedKey { key, entry }) = walk.visit()? {
        let directory = subdirectory(prefix, &key);
        let name = directory.unwrap_or(&key);
        let entries = page.keys.len() + page.directories.len();
        if name != last {
            if limit.is_reached(entries + names.count(), size_bytes, visits) {
                page.continue_after = last;
                break;
            }
            name.clone_into(&mut last);
        }
        visits += 1;
        let Some(entry) = entry else { continue };
        if let Some(directory) = directory {
            walk.skip_directory(directory);
        }
        if lists_names(request.names_after, entries) {
            size_bytes += add_name(&mut names, name, (name == key).then_some(&entry))?;
            continue;
        }
        let entry = entry.into_entry()?;
        size_bytes += name.len() + entry.encoded_len();
        if let Some(directory) = directory {
            page.directories.push(listed_directory(directory, &key, entry));
        } else {
            page.keys.push(wire::ListedKey { key, entry: Some(entry) });
        }
    }
    if request.dates_versions && request.at_index == 0 {
        date_versions(state, prefix, &mut page.keys)?;
    }
    Ok(wire::ListDirectoryResponse { names: names.finish(), ..page })
}

/// Looks up a directory and, if `includes_file` is set, the file of the same name.
pub(super) fn find_name(
    state: &State<'_>,
    marker: &Marker,
    at_index: u64,
    includes_file: bool,
) -> Result<wire::FindNameResponse, Failure> {
    let directory = find_directory(state, marker, at_index)?;
    let file = match marker.file_key().filter(|_| includes_file) {
        Some(key) => find_file(state, &key, at_index)?,
        None => None,
    };
    Ok(wire::FindNameResponse { file, directory, applied_index: state.0.applied_index(), blob: None })
}

fn find_directory(state: &State<'_>, marker: &Marker, at_index: u64) -> Result<Option<wire::ListedDirectory>, Failure> {
    let prefix = marker.as_str();
    // The value cache usually has the marker, which saves an iterator.
    if at_index == 0
        && let Some(found) = state.stamped_entry(marker.key())?
    {
        return Ok(Some(listed_directory(prefix, prefix, found.into())));
    }
    let mut walk = open_walk(state, prefix, at_index)?;
    while let Some(VisitedKey { key, entry }) = walk.visit()? {
        if let Some(entry) = entry {
            return Ok(Some(listed_directory(prefix, &key, entry.into_entry()?)));
        }
    }
    Ok(None)
}

fn find_file(state: &State<'_>, key: &Key, at_index: u64) -> Result<Option<wire::KeyEntry>, Failure> {
    if at_index == 0 {
        return Ok(state.stamped_entry(key)?.map(Into::into));
    }
    match state.entry_at(key, at_index) {
        // The directory was readable, so a snapshot holds exactly its prefix. The file is not part of that snapshot.
        Err(Failure::Refused(Refusal::HistoryLost { .. })) => Ok(None),
        found => Ok(found?.map(Into::into)),
    }
}

fn open_walk<'a>(state: &State<'a>, prefix: &str, at_index: u64) -> Result<KeyWalk<'a>, Failure> {
    let at_index = Some(at_index).filter(|index| *index != 0);
    at_index.map(|index| state.check_readable(prefix, index)).transpose()?;
    Ok(KeyWalk::new(*state, prefix, at_index))
}

/// Describes `directory` by its first key. A marker sorts before all other keys of its directory.
fn listed_directory(directory: &str, first_key: &str, entry: wire::KeyEntry) -> wire::ListedDirectory {
    wire::ListedDirectory { prefix: directory.to_owned(), marker: (first_key == directory).then_some(entry) }
}
