//! Lists the keys that have unfinished versions.

use cairn_proto::ids::SessionId;
use cairn_proto::records::Key;
use cairn_proto::wire::{self, UnfinishedSelection};

use super::{ListRequest, Page};
use crate::metadata::blobs::unfinished::lacks_writer;
use crate::state::failure::StateError;
use crate::state::history::{Snapshots, Version};
use crate::state::key_rules::KeyRules;
use crate::state::{State, keys};

/// Lists one page of the matching keys, each with the versions that `selection` describes.
pub(in crate::metadata::blobs) fn list_unfinished(
    state: &State<'_>,
    request: &ListRequest,
    selection: UnfinishedSelection,
    after_index: u64,
    is_silent: impl Fn(SessionId) -> bool,
) -> Result<wire::ListDeletedResponse, StateError> {
    let (rules, snapshots, prefix) =
        (KeyRules::read(state)?, Snapshots::read(state)?, request.pattern.literal_prefix());
    let select = |key: &Key, mut versions: Vec<Version>| -> Result<Vec<wire::KeyVersion>, StateError> {
        let mut file = None;
        match selection {
            UnfinishedSelection::Any => versions.truncate(1),
            UnfinishedSelection::Abandoned | UnfinishedSelection::WithoutFile => {
                let is_replaced = |it: &Version| it.is_former_unfinished() && it.deleted_at().is_none();
                versions.retain(|it| lacks_writer(it, &is_silent) && !is_replaced(it));
                file = state.stamped_entry(key)?;
                versions.retain(|it| match selection {
                    UnfinishedSelection::Abandoned => it.deleted_at().is_none(),
                    _ => file.is_none() && it.deleted_at().unwrap_or(it.since) > after_index,
                });
                let newest = versions.into_iter().max_by_key(|it| (it.deleted_at().unwrap_or(u64::MAX), it.since));
                versions = Vec::from_iter(newest);
            }
            UnfinishedSelection::Held => {
                let index = request.at_index.filter(|_| rules.tracks_unfinished);
                versions.retain(|it| index.map_or(!it.is_former_unfinished(), |index| it.span().contains(&index)));
                versions.sort_by_key(|it| it.since);
            }
        }
        let describe = |version: Version| {
            let user_attributes = (selection == UnfinishedSelection::Held).then(|| (&version.user_attributes).into());
            let listed = snapshots.describe(&rules, version);
            let file = file.map(Into::into);
            let unfinished = listed.unfinished.map(|it| wire::UnfinishedDetails { file, user_attributes, ..it });
            wire::KeyVersion { unfinished, ..listed }
        };
        Ok(versions.into_iter().map(describe).collect())
    };
    let mut page = Page::new(request);
    let mut present = state.next_key_in(keys::UNFINISHED, prefix, &request.start_after)?;
    let mut former = state.next_key_in(keys::FORMER_UNFINISHED, prefix, &request.start_after)?;
    former.take_if(|_| selection == UnfinishedSelection::Abandoned);
    while let Some(key) = present.iter().chain(&former).min().cloned()
        && page.advance(Some(key.as_str())).is_some()
    {
        let (mut versions, matches) = (Vec::new(), request.pattern.matches(key.as_str()));
        for (table, next) in [(keys::UNFINISHED, &mut present), (keys::FORMER_UNFINISHED, &mut former)] {
            if next.as_ref() == Some(&key) {
                *next = state.next_key_in(table, prefix, key.as_str())?;
                versions
                    .extend(matches.then(|| state.versions_in(table, key.as_str())).transpose()?.unwrap_or_default());
            }
        }
        for version in select(&key, versions)? {
            page.add(Some(version));
        }
    }
    let (versions, continue_after) = page.finish();
    Ok(wire::ListDeletedResponse { versions, continue_after })
}
