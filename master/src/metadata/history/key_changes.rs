//! Lists the changes in the timeline key by key, with both ends of each rename.

use std::collections::BTreeMap;

use cairn_proto::records::{Key, StampedEntry};
use cairn_proto::security::Right;
use cairn_proto::wire::{ThinnedChange, VersionEnd};
use cairn_proto::{Refusal, wire};
use prost::Message;

use super::changes::{EXAMINED_PER_PAGE, cost_of, is_directory_touch};
use super::owner_filters::OwnerFilters;
use super::prefix_walk::PrefixWalk;
use crate::metadata::access::permits;
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::history::{Horizon, ThinnedKey, TimelineRecord, Version};

/// Size after which a response gets no further change.
const PAGE_BYTES: usize = 1 << 20;

/// Lists one page of changes, newest command first, as far as `rights` allow reading the history of their keys.
pub(super) fn list_key_changes(
    state: &State<'_>,
    request: &wire::ListKeyChangesRequest,
    rights: Option<&wire::Rights>,
    filters: &OwnerFilters,
) -> Result<wire::ListKeyChangesResponse, Failure> {
    let is_visible = |key: &str| permits(rights, Right::List, key) && permits(rights, Right::Read, key);
    let horizon = Horizon::read(state)?;
    let dropped_ms = (horizon.has_moved || horizon.is_early).then_some(horizon.at_ms);
    let mut page = wire::ListKeyChangesResponse { oldest_index: horizon.index, dropped_ms, ..Default::default() };
    let oldest = page.oldest_index.max(request.after_index);
    let mut walk =
        PrefixWalk::new(*state, &request.prefix, oldest, request.through_index).of_users(&request.owners, filters);
    let (mut examined, mut bytes) = (0, 0);
    while let Some((index, record)) = walk.next_command()? {
        if examined >= EXAMINED_PER_PAGE {
            return Ok(wire::ListKeyChangesResponse { continue_through: index, ..page });
        }
        page.reached_ms = record.at_ms;
        if !record.is_by(&request.owners) {
            if walk.has_read_enough() {
                return Ok(wire::ListKeyChangesResponse { continue_through: index - 1, ..page });
            }
            examined += 1;
            continue;
        }
        examined += cost_of(&record, &request.prefix);
        for (key, mut change) in changes_of(state, index, &record, request)? {
            if !is_visible(&key) || (index == request.through_index && key < request.start_key) {
                continue;
            }
            if bytes >= PAGE_BYTES {
                return Ok(wire::ListKeyChangesResponse { continue_through: index, continue_key: key, ..page });
            }
            let others = change.moved_from.iter_mut().chain(&mut change.moved_to);
            others.filter(|other| !is_visible(other)).for_each(String::clear);
            let (host, program, part) = (record.host.clone(), record.program.clone(), record.part_of(&key));
            let (origin, part) = (Some(record.origin_of(part)), u32::try_from(part).unwrap_or(u32::MAX));
            let change = wire::ChangedKey { key, host, program, origin, part, ..change };
            bytes += change.encoded_len();
            page.changes.push(change);
        }
    }
    Ok(page)
}

/// Returns the changes of the command at log `index` that `request` selects, by key.
fn changes_of(
    state: &State<'_>,
    index: u64,
    record: &TimelineRecord,
    request: &wire::ListKeyChangesRequest,
) -> Result<BTreeMap<String, wire::ChangedKey>, Failure> {
    let (prefix, mut changes) = (request.prefix.as_str(), BTreeMap::<String, wire::ChangedKey>::new());
    let is_inside = |key: &String| key.starts_with(prefix);
    if !record.may_affect(prefix) {
        return Ok(changes);
    }
    changes.extend(record.created.iter().map(|key| (key.clone(), wire::ChangedKey::default())));
    // All batches of a rename take effect with the first.
    let mut effective = index;
    for key in &record.ended {
        let Some(version) = state.version_listed_at(key, index)? else { continue };
        let is_touch = version.end == VersionEnd::Attributes && record.program.is_empty();
        if (version.end == VersionEnd::Appended && !request.with_appends)
            || (is_touch && is_directory_touch(state, &version)?)
        {
            continue;
        }
        effective = version.until;
        let target = next_key(state, &version)?;
        if let Some(target) = &target {
            changes.entry(target.clone()).or_default().moved_from = Some(key.clone());
        }
        let change = changes.entry(key.clone()).or_default();
        (change.before, change.moved_to) = (Some(version.entry.into()), target);
        change.is_inexact = state.gap_at(key, effective - 1, true)?.is_some();
    }
    changes.retain(|key, change| {
        let others = || change.moved_from.iter().chain(&change.moved_to);
        others().chain([key]).any(is_inside) && (!request.only_moves || others().next().is_some())
    });
    for (key, change) in &mut changes {
        let after = state.entry_at(&Key::try_from(key.as_str()).map_err(Refusal::from)?, effective);
        change.after = match after {
            // The rename began before the horizon.
            Err(Failure::Refused(_)) if effective != index => None,
            after => after?.map(StampedEntry::into),
        };
        (change.index, change.at_ms) = (effective, record.at_ms);
    }
    // A purged key leaves no name behind.
    changes.retain(|_, change| change.before.is_some() || change.after.is_some());
    let thinned = record.thinned.iter().filter(|listed| request.with_appends && is_inside(&listed.key));
    for ThinnedKey { key, is_destructive } in thinned {
        if state.gap_after(key, index - 1)?.is_some_and(|gap| gap.since <= index) {
            let kind = if *is_destructive { ThinnedChange::Destructive } else { ThinnedChange::Additive };
            let (at_ms, thinned) = (record.at_ms, kind.into());
            changes.insert(key.clone(), wire::ChangedKey { index: effective, at_ms, thinned, ..Default::default() });
        }
    }
    Ok(changes)
}

/// Returns the key to which the command that ended `version` moved its blob.
fn next_key(state: &State<'_>, version: &Version) -> Result<Option<String>, StateError> {
    let entry = version.entry.entry;
    if !version.is_moved {
        return Ok(None);
    }
    let next = match state.moves(entry.blob, entry.file, version.until..u64::MAX, 1)?.pop() {
        Some(later) => later.key,
        None => match state.blob(entry.blob)? {
            Some(found) => state.latest_key_of_blob(&found.record)?.to_string(),
            None => return Ok(None),
        },
    };
    Ok(Some(next).filter(|next| next != version.key.as_str()))
}
