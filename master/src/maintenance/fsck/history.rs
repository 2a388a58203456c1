//! Checks of the former versions and of the usage of quotas.

use std::collections::HashSet;

use cairn_proto::wire::{self, FsckProblemKind};

use super::checked_page::{CheckedPage, RECORDS_PER_PAGE};
use super::reporter::Problem;
use crate::state::failure::StateError;
use crate::state::history::{TimelineRecord, Version};
use crate::state::{State, keys};

/// Returns the prefix of the former, the refused or the unfinished versions, whichever contains the store key `at`.
fn table_of(at: &[u8]) -> &'static [u8] {
    keys::UNCOMMITTED.into_iter().find(|table| at.starts_with(table)).unwrap_or(keys::HISTORY)
}

/// Checks that each version has a blob that counts it, and a place in the timeline, without which it never expires.
/// An unfinished version needs such a place only as a former one.
pub(super) fn check_versions(state: &State<'_>, start: &[u8]) -> Result<CheckedPage, StateError> {
    let page = state.page(table_of(start), start, RECORDS_PER_PAGE)?;
    let mut checked = CheckedPage::of(&page);
    let mut versions = Vec::new();
    for (at, found) in &page {
        let outcome = Version::decode(at, found).map(|version| versions.push(version));
        checked.record_damage(outcome.map_err(StateError::from))?;
    }
    // One timeline record may list thousands of keys, so it is decoded once for all its versions in the page.
    versions.sort_by_key(|version| version.listed_at);
    for group in versions.chunk_by(|one, other| one.listed_at == other.listed_at) {
        let outcome = check_group(state, group, &mut checked);
        checked.record_damage(outcome)?;
    }
    Ok(checked)
}

/// Checks versions that ended with the same command.
fn check_group(state: &State<'_>, group: &[Version], checked: &mut CheckedPage) -> Result<(), StateError> {
    let timeline = state.message::<TimelineRecord>(&keys::timeline(group[0].listed_at))?;
    let ended: HashSet<String> = timeline.into_iter().flat_map(|found| found.record.ended).collect();
    for version in group {
        let outcome = check_version(state, version, &ended).map(|problem| checked.problems.extend(problem));
        checked.record_damage(outcome)?;
    }
    Ok(())
}

fn check_version(state: &State<'_>, version: &Version, ended: &HashSet<String>) -> Result<Option<Problem>, StateError> {
    let (key, blob) = (version.key.to_string(), version.entry.entry.blob);
    let fault = match state.blob(blob)? {
        None => "points at a blob without a record",
        Some(found) if found.record.versions == 0 => "points at a blob that counts no versions",
        Some(_) if version.uncommitted_table() != Some(keys::UNFINISHED) && !ended.contains(&key) => {
            "is missing from the timeline and will not expire"
        }
        Some(_) => return Ok(None),
    };
    let why = format!("former version {} {fault}", version.since);
    Ok(Some(Problem::of_blob(FsckProblemKind::WrongHistory, blob, Some(key), why)))
}

/// Compares the counters of a quota with the keys under its prefix.
pub(super) fn check_usage(state: &State<'_>, quota: &wire::Quota) -> Result<Vec<Problem>, StateError> {
    let actual = match state.actual_usage(&quota.prefix) {
        // `check_keys` has already reported the damaged entry.
        Err(StateError::Damaged(_)) => return Ok(Vec::new()),
        actual => actual?,
    };
    let recorded = state.recorded_usage(&quota.prefix)?;
    let why = format!(
        "the quota for {:?} records {} keys with {} bytes, but there are {} with {}; set the quota again to correct it",
        quota.prefix, recorded.keys, recorded.bytes, actual.keys, actual.bytes
    );
    Ok((recorded != actual).then(|| Problem::new(FsckProblemKind::WrongUsage, why)).into_iter().collect())
}
