//! Summarizes the commands in the timeline, for `cairn changes`.

use cairn_proto::records::{DELIMITER, StampedEntry, common_directory};
use cairn_proto::wire::{self, VersionEnd};

use super::prefix_walk::PrefixWalk;
use crate::state::failure::Failure;
use crate::state::history::{Horizon, TimelineRecord, Version};
use crate::state::{State, keys};

/// Maximum number of commands in one response. Each takes at most a key and a few short names for each origin.
const CHANGES_PER_PAGE: usize = 512;
/// Number of commands and keys after which a response examines no further command.
pub(super) const EXAMINED_PER_PAGE: usize = 10_000;

/// Lists one page of the commands after the horizon that changed keys under a prefix, newest first.
pub(super) fn list_changes(
    state: &State<'_>,
    request: &wire::ListChangesRequest,
) -> Result<wire::ListChangesResponse, Failure> {
    let mut page = wire::ListChangesResponse::default();
    let newest = if request.through_index == 0 { u64::MAX } else { request.through_index };
    let (mut walk, mut examined) = (PrefixWalk::new(*state, &request.prefix, Horizon::read(state)?.index, newest), 0);
    while let Some((index, record)) = walk.next_command()? {
        if examined >= EXAMINED_PER_PAGE || page.changes.len() >= CHANGES_PER_PAGE {
            page.continue_through = index;
            break;
        }
        examined += cost_of(&record, &request.prefix);
        for part in (0..=record.parts.len()).rev() {
            page.changes.extend(summarize(state, (index, part), &record, &request.prefix)?);
        }
    }
    Ok(page)
}

/// Returns the share of [`EXAMINED_PER_PAGE`] that a command uses. The keys of one outside `prefix` need no lookups.
pub(super) fn cost_of(record: &TimelineRecord, prefix: &str) -> usize {
    if record.may_affect(prefix) { 1 + record.ended.len() + record.created.len() } else { 1 }
}

/// Counts the changes under `prefix` in one part of the command at log `index`. Returns `None` if there are none.
fn summarize(
    state: &State<'_>,
    (index, part): (u64, usize),
    record: &TimelineRecord,
    prefix: &str,
) -> Result<Option<wire::ChangeSummary>, Failure> {
    if !record.may_affect(prefix) {
        return Ok(None);
    }
    let TimelineRecord { at_ms, host, program, ended, created, rename_targets, .. } = record;
    let (host, program, origin) = (host.clone(), program.clone(), Some(record.origin_of(part)));
    let mut summary = wire::ChangeSummary { index, at_ms: *at_ms, host, program, origin, ..Default::default() };
    let is_counted = |key: &str| key.starts_with(prefix) && record.part_of(key) == part;
    // All batches of a rename are shown at the first one, because only the point before that undoes them.
    if let Some(key) = ended.first()
        && let Some(version) = state.version_listed_at(key, index)?.filter(|version| version.until != index)
    {
        let Some(first) = state.message::<TimelineRecord>(&keys::timeline(version.until))? else { return Ok(None) };
        (summary.index, summary.at_ms) = (version.until, first.record.at_ms);
    }
    let mut counted: Vec<&str> = created.iter().map(String::as_str).filter(|key| is_counted(key)).collect();
    summary.created = counted.len() as u64;
    for key in ended.iter().filter(|key| is_counted(key)) {
        let count = match state.version_listed_at(key, index)? {
            Some(version) => match version.end {
                VersionEnd::Deleted => &mut summary.deleted,
                VersionEnd::Renamed => &mut summary.renamed,
                VersionEnd::Attributes if summary.program.is_empty() && is_directory_touch(state, &version)? => {
                    continue;
                }
                VersionEnd::Attributes => &mut summary.attributes,
                _ => &mut summary.overwritten,
            },
            None if state.gap_after(key, index - 1)?.is_some_and(|gap| gap.since <= index) => &mut summary.overwritten,
            // The version was purged or refused.
            None => continue,
        };
        *count += 1;
        counted.push(key);
    }
    let without_targets = counted.len();
    for target in rename_targets.iter().filter(|target| record.part_of(target) == part) {
        if target.starts_with(prefix) {
            counted.push(target);
        } else if record.has_common_target && prefix.starts_with(target) {
            counted.push(prefix);
        }
    }
    // A rename may have either end under the prefix, or both.
    summary.renamed = summary.renamed.max((counted.len() - without_targets) as u64);
    let Some(first) = counted.first().copied() else { return Ok(None) };
    let directory = counted.into_iter().fold(first, common_directory).to_owned();
    Ok(Some(wire::ChangeSummary { directory, ..summary }))
}

/// Returns whether `version` ended with a change of only a directory's times. Those have no origin, and may be
/// recorded a second late, so they would fill the pauses that separate one activity from the next.
pub(super) fn is_directory_touch(state: &State<'_>, version: &Version) -> Result<bool, Failure> {
    let access = |StampedEntry { entry, .. }| (entry.attributes.mode, entry.attributes.uid, entry.attributes.gid);
    Ok(version.key.as_str().ends_with(DELIMITER)
        && state.entry_at(&version.key, version.until)?.map(access) == Some(access(version.entry))
        && state.user_attributes_at(&version.key, version.until)? == version.user_attributes)
}
