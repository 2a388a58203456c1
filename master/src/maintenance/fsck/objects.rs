//! Checks that object versions agree with their blobs, heads and keys.

use cairn_proto::wire::FsckProblemKind;

use super::checked_page::{CheckedPage, RECORDS_PER_PAGE};
use super::reporter::Problem;
use crate::state::failure::StateError;
use crate::state::objects::ObjectVersion;
use crate::state::totals::unless_damaged;
use crate::state::{State, keys};

/// Checks one page of versions and delete markers.
pub(super) fn check_objects(state: &State<'_>, start: &[u8]) -> Result<CheckedPage, StateError> {
    let page = state.page(keys::OBJECTS, start, RECORDS_PER_PAGE)?;
    let mut checked = CheckedPage::of(&page);
    for (at, found) in &page {
        match ObjectVersion::decode(at, &found.record) {
            // Each damaged record is reported by the check of its own table.
            Ok(version) => checked.problems.extend(unless_damaged(fault_of(state, &version))?.flatten().map(|fault| {
                let problem = problem(version.key.as_str(), format!("version {} {fault}", version.version_id()));
                Problem { blob: version.entry.map(|stamped| stamped.entry.blob), ..problem }
            })),
            Err(damaged) => checked.problems.push(damaged.into()),
        }
    }
    Ok(checked)
}

fn fault_of(state: &State<'_>, version: &ObjectVersion) -> Result<Option<&'static str>, StateError> {
    if let Some(stamped) = version.entry
        && state.blob(stamped.entry.blob)?.is_none_or(|found| found.record.object_versions == 0)
    {
        return Ok(Some("points at a blob that is missing or counts no object versions"));
    }
    let head = state.object_head(version.key.as_str())?.unwrap_or_default();
    let fits_head = version.id <= head.latest_id.min(head.last_id)
        && version.is_latest() == (version.id == head.latest_id)
        && (!version.is_null || version.id == head.null_id);
    Ok(if !fits_head {
        Some("contradicts the record of its key's latest and null versions")
    } else if !version.is_latest() {
        None
    } else if state.stamped_entry(&version.key)? != version.entry {
        Some("is the latest, but differs from its key")
    } else {
        state.versioning_of(version.key.as_str())?.is_none().then_some("is in a bucket without versioning")
    })
}

/// Checks that each head in one page names an existing version as the latest.
pub(super) fn check_heads(state: &State<'_>, start: &[u8]) -> Result<CheckedPage, StateError> {
    let page = state.page(keys::OBJECT_HEADS, start, RECORDS_PER_PAGE)?;
    let mut checked = CheckedPage::of(&page);
    for (at, _) in &page {
        let key = String::from_utf8_lossy(&at[keys::OBJECT_HEADS.len()..]);
        let outcome = state.object_head(&key).and_then(|head| {
            if !state.exists(&keys::object_version(&key, head.unwrap_or_default().latest_id))? {
                checked.problems.push(problem(&key, "the record of the latest version is missing".to_owned()));
            }
            Ok(())
        });
        checked.record_damage(outcome)?;
    }
    Ok(checked)
}

fn problem(key: &str, why: String) -> Problem {
    Problem { key: Some(key.to_owned()), ..Problem::new(FsckProblemKind::WrongObjectVersion, why) }
}
