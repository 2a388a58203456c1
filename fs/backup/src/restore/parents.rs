//! Restores the directories above the selected keys. A directory without a marker would be open to all users.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use cairn_client::{ClientError, Precondition};
use cairn_proto::records::{Attributes, CLOSED_MODE, DEFAULT_OWNER, Key, bucket_of, parent_markers};
use cairn_report::Failure;

use super::plan::RestorePlan;
use super::report::RestoreReport;
use super::restorer::{RestoreOutcome, Restorer};
use super::taken_names::exists;
use super::versions::store_current;
use crate::error::Notify;
use crate::list::format::Record;
use crate::list::reader::{ListInfo, ListReader};
use crate::list::saved_file::SavedFile;
use crate::scope::Scope;

/// Markers by key, each with the attributes that it gets if no backup has its own.
type Placeholders = BTreeMap<String, Attributes>;

/// The parents that one call restores. A bucket gets its versioning between the two.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    TopLevel,
    Nested,
}

/// Creates the missing markers above the files that `plan` restores, from `lists` if possible. Changes no existing one.
pub(super) async fn restore_parents(
    restorer: &Restorer<'_>,
    plan: &RestorePlan,
    lists: &[(PathBuf, String)],
    depth: Depth,
    report: &mut RestoreReport,
) -> Result<(), Failure> {
    let restorer = Restorer { overwrite: false, ..*restorer };
    let (notify, mut missing) = (restorer.notify, Placeholders::new());
    let parents = unselected_parents(plan, &restorer.options.wanted, depth)?;
    for (key, attributes) in parents.into_iter().filter(|(key, _)| !restorer.taken.blocks(key)) {
        let entry = restorer.client.entry(&Key::try_from(key.as_str())?).await;
        if unless_denied(notify, &key, entry.map_err(Failure::from))?.is_some_and(|entry| entry.is_none()) {
            missing.insert(key, attributes);
        }
    }
    let saved = take_saved(lists, &mut missing)?;
    // Innermost last, because a marker makes the directories above it exist.
    for (key, attributes) in missing {
        if unless_denied(notify, &key, close_if_absent(&restorer, &key, attributes).await)? == Some(true) {
            report.closed_directories.push(key);
        }
    }
    for marker in saved {
        let has_versioning = bucket_of(&marker.key).is_some_and(|bucket| restorer.modes.get(bucket) != Some(&None));
        let stored =
            if has_versioning { store_current(&restorer, &marker).await } else { restorer.store_file(&marker).await };
        let outcome = unless_denied(notify, &marker.key, stored)?;
        report.parents += u64::from(matches!(outcome, Some(RestoreOutcome::StoredFile { .. })));
    }
    Ok(())
}

/// Returns the parents of the restored files that lie above `wanted` or above the scope of a list. A placeholder
/// belongs to the owner of the files below it, and has no owner if theirs differ.
fn unselected_parents(plan: &RestorePlan, wanted: &Scope, depth: Depth) -> Result<Placeholders, Failure> {
    let mut parents = Placeholders::new();
    for list in &plan.sources {
        let start = if wanted.covers(list.scope()) { list.scope().start() } else { wanted.start() };
        let has_depth = |marker: &&str| (bucket_of(marker) == Some(*marker)) == (depth == Depth::TopLevel);
        let markers: Vec<&str> = parent_markers(start).filter(has_depth).collect();
        if markers.is_empty() {
            continue;
        }
        for record in list.records()? {
            let file = match record {
                Record::File(file) | Record::Unfinished(file) if wanted.contains(&file.key) => file,
                Record::Noncurrent(file) if depth == Depth::TopLevel && wanted.contains(&file.key) => file,
                _ => continue,
            };
            let closed = Attributes { mode: CLOSED_MODE, ..file.attributes() };
            for marker in &markers {
                let parent = parents.entry((*marker).to_owned()).or_insert(closed);
                if parent.uid != closed.uid {
                    (parent.uid, parent.gid) = (DEFAULT_OWNER, DEFAULT_OWNER);
                }
            }
        }
    }
    Ok(parents)
}

/// Returns the newest saved marker of each `missing` directory. Leaves in `missing` those that no intact list covers.
fn take_saved(lists: &[(PathBuf, String)], missing: &mut Placeholders) -> Result<Vec<SavedFile>, Failure> {
    let mut saved = Vec::new();
    for (path, _) in lists {
        if missing.is_empty() {
            break;
        }
        let list = ListInfo::read(path);
        if list.damage.is_some() || !missing.keys().any(|key| list.scope().contains(key)) {
            continue;
        }
        let mut unmarked = BTreeSet::new();
        for record in ListReader::open(path)? {
            let Record::File(mut file) = record? else { continue };
            let is_covered_parent = |key: &&String| file.key.starts_with(*key) && list.scope().contains(key);
            unmarked.extend(missing.keys().filter(is_covered_parent).cloned());
            if missing.remove(&file.key).is_some() {
                file.public = false;
                saved.push(file);
            }
        }
        // These directories existed without a marker, and return that way.
        missing.retain(|key, _| list.is_partial || !unmarked.contains(key));
    }
    Ok(saved)
}

/// Creates the marker unless its directory exists. Returns whether it did.
pub(super) async fn close_if_absent(
    restorer: &Restorer<'_>,
    marker: &str,
    attributes: Attributes,
) -> Result<bool, Failure> {
    let client = restorer.client;
    if exists(client, marker).await? {
        return Ok(false);
    }
    match client.writer(Key::try_from(marker)?, Precondition::Absent, None).commit(attributes).await {
        Ok(_) => {
            (restorer.notify)(format_args!(
                "backup restore: no backup covers {marker:?}, so it has mode 700; change it with chown and chmod"
            ));
            Ok(true)
        }
        Err(ClientError::KeyExists { .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Warns and returns `None` if the access key's rights begin below `marker`.
fn unless_denied<T>(notify: Notify, marker: &str, result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    if let Err(Failure::Client(ClientError::AccessDenied { .. })) = result {
        notify(format_args!(
            "backup restore: this access key may not restore the parent {marker:?}; check its mode and owner"
        ));
        return Ok(None);
    }
    result.map(Some)
}
