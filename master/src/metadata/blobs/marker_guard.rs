//! Protects the marker of a directory, which holds its mode, its owner and the settings of its bucket. No file replaces
//! it, it stays while the directory has files, and no rename drops a setting or a quota.

use cairn_proto::RefusalCause;
use cairn_proto::records::{DELIMITER, Key, KeyEntry, bucket_of};
use cairn_proto::wire::BucketSettingKind;

use super::crossing;
use crate::state::buckets::setting_key;
use crate::state::failure::{Failure, StateError};
use crate::state::objects::is_kept_by_versions;
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Number of a directory's first keys, of which the last one proves that it has files.
const WITNESS_DISTANCE: usize = 32;

/// Fails if the rename of one key would replace a key that ends in the delimiter by anything but a marker, or would
/// take its marker from a directory that needs it.
pub(super) fn check_rename(
    session: &mut StoreSession,
    (from, moved): (&Key, &KeyEntry),
    (to, replaced): (&Key, Option<&KeyEntry>),
) -> Result<(), Failure> {
    if replaced.is_some() && to.as_str().ends_with(DELIMITER) && !is_marker(from, moved) {
        return Err(refusal(to));
    }
    for (key, entry) in [(from, Some(moved)), (to, replaced)] {
        if let Some(entry) = entry.filter(|entry| is_marker(key, entry)) {
            check_removal(session, key, entry)?;
            check_no_settings(session, key)?;
        }
    }
    Ok(())
}

/// Fails if `key` is a marker that protects the files of its directory.
pub(super) fn check_removal(session: &mut StoreSession, key: &Key, entry: &KeyEntry) -> Result<(), Failure> {
    // A bucket with versions is refused later, with a better next step.
    if protects_files(session, key, entry)? && !is_kept_by_versions(session, key)? {
        let details =
            format!(": the files in {:?} need its mode, owner and settings; add -r to include them", key.as_str());
        return Err(RefusalCause::DirectoryNotEmpty.refusal(&details).into());
    }
    Ok(())
}

/// Returns whether `key` is the marker of a directory with files, for which it sets anything but the defaults.
pub(super) fn protects_files(session: &mut StoreSession, key: &Key, entry: &KeyEntry) -> Result<bool, StateError> {
    let has_defaults = entry.attributes == entry.attributes.without_marker();
    Ok(is_marker(key, entry)
        && (!has_defaults || !setting_names(&State(session), key)?.is_empty())
        && has_files(session, key)?)
}

/// Returns whether a key is below `marker` after the session's writes, and makes the command conditional on that.
pub(super) fn has_files(session: &mut StoreSession, marker: &Key) -> Result<bool, StateError> {
    let prefix = keys::key(marker);
    // Deletions proceed in key order, so a condition on a later key rarely fails.
    if let Some((witness, _)) = State(session).page(&prefix, &keys::successor(&prefix), WITNESS_DISTANCE)?.pop() {
        return State(session).exists(&witness);
    }
    // The session has deleted all of these but the marker, so its request limits their number.
    let records = State(session.view()).page(&prefix, &[], usize::MAX)?;
    session.require_prefix(prefix, records.into_iter().map(|(at, stored)| (at, stored.version)));
    Ok(false)
}

/// Fails if renaming the directory `from` to `to` would drop the settings of a bucket, or leave a quota behind for
/// which the new name has no counterpart, or cross the border of a placement rule.
pub(crate) fn check_directory_rename(session: &mut StoreSession, from: &Key, to: &Key) -> Result<(), Failure> {
    // A bucket with versions is refused later, and no quota would help.
    if is_kept_by_versions(session, from)? {
        return Ok(());
    }
    check_no_settings(session, from)?;
    check_no_settings(session, to)?;
    let [from, to] = [from, to].map(Key::as_str);
    let [old_name, new_name] = [from, to].map(|marker| marker.strip_suffix(DELIMITER).unwrap_or(marker));
    // Every change of a quota writes the key rules, on which the command is conditional.
    let state = State(session.view());
    for (at, _) in state.page(&keys::quota(old_name), &[], usize::MAX)? {
        let old = String::from_utf8_lossy(&at[keys::QUOTAS.len()..]);
        let new = format!("{new_name}{}", &old[old_name.len()..]);
        let is_own = old.starts_with(from) || (old == old_name && !to.starts_with(old_name));
        if is_own && !state.exists(&keys::quota(&new))? {
            let details = format!(" the quota on {old:?}; first set one on {new:?} with cairn quota set, or remove it");
            return Err(RefusalCause::RenameDropsSettings.refusal(&details).into());
        }
    }
    // Last, because `mv` copies the files and deletes the directory after this refusal.
    crossing::check_directory_rename(session, from, to)
}

/// Fails if `marker` is a bucket with settings. They cannot move, because policies and clients name the bucket.
fn check_no_settings(session: &mut StoreSession, marker: &Key) -> Result<(), Failure> {
    let names = setting_names(&State(session), marker)?;
    if names.is_empty() || is_kept_by_versions(session, marker)? {
        return Ok(());
    }
    let details = format!(
        " these settings of the bucket {:?}: {}; create another bucket with its own settings, and move the files there",
        marker.as_str(),
        names.join(", ")
    );
    Err(RefusalCause::RenameDropsSettings.refusal(&details).into())
}

/// Returns the names of the settings that `marker` has as a bucket.
fn setting_names(state: &State<'_>, marker: &Key) -> Result<Vec<&'static str>, StateError> {
    let (marker, mut names) = (marker.as_str(), Vec::new());
    for kind in BucketSettingKind::ALL.iter().filter(|_| bucket_of(marker) == Some(marker)) {
        if state.exists(&setting_key(*kind, marker))? {
            names.push(kind.name());
        }
    }
    Ok(names)
}

pub(super) fn is_marker(key: &Key, entry: &KeyEntry) -> bool {
    key.as_str().ends_with(DELIMITER) && entry.size_bytes == 0 && entry.attributes.is_regular()
}

pub(super) fn refusal(marker: &Key) -> Failure {
    let (marker, inside) = (marker.as_str(), format!("{marker}NAME"));
    RefusalCause::IsDirectory.refusal(&format!(" {marker:?}; store it in the directory, as {inside:?}")).into()
}
