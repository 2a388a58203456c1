//! Unfinished versions: the saved contents of files that are still open.
//!
//! A save changes no key, so no listing, queue, watch or past state sees it. It is not in the timeline and never
//! expires, so it counts against quotas like a copy of the file.

#[cfg(test)]
mod tests;

use cairn_proto::ids::SessionId;
use cairn_proto::records::{Key, UploadKey, Usage, parent_markers};
use cairn_proto::security::Right;
use cairn_proto::{Refusal, wire};

use super::commit::find_existing_commit;
use super::refused::plan_uncommitted_blob;
use super::{CommitContext, CommitRequest, KeyChanges, KeyUpdate};
use crate::metadata::access::permits;
use crate::state::failure::{Failure, StateError};
use crate::state::history::{Save, Version};
use crate::state::key_rules::KeyRules;
use crate::state::quota::add_usage;
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Number of unfinished versions of one key at which further writers cannot save.
const VERSIONS_PER_KEY_LIMIT: usize = 256;
/// Maximum number of unfinished versions that a status examines.
const EXAMINED_LIMIT: usize = 16_384;

/// Plans the save of an unfinished version. The caller has dropped the one that it replaces.
pub(super) fn plan_save(
    session: &mut StoreSession,
    request: &CommitRequest,
    context: &CommitContext,
    key_changes: &mut KeyChanges,
) -> Result<wire::CommitBlobResponse, Failure> {
    if let Some(reply) = find_existing_commit(&State(session), request)? {
        return Ok(reply);
    }
    // Without conditions, so that other writers of the key cannot starve this command.
    let (view, key) = (State(session.view()), &request.key);
    let current = view.stamped_entry(key)?;
    if UploadKey::parse(key.as_str()).is_some() {
        return Err(Refusal::invalid("cannot save an unfinished version of the internal key of an upload").into());
    }
    if current.is_some() && !context.origin.may_replace {
        return Err(Refusal::KeyExists { key: key.to_string() }.into());
    }
    if State(session).unfinished_versions(key.as_str())?.len() >= VERSIONS_PER_KEY_LIMIT {
        let why =
            format!("the file has {VERSIONS_PER_KEY_LIMIT} unfinished versions; discard some with cairn versions");
        return Err(Refusal::GroupRefused { why }.into());
    }
    let save = Save { session: context.client.0, private_parents: private_parents(&view, key)? };
    let identity = (current.map_or(context.serial, |found| found.entry.file), wire::VersionEnd::Unfinished);
    let version = plan_uncommitted_blob(session, request, context, identity, context.now_ms)?;
    let entry = version.entry;
    key_changes.note_version(key, request.blob);
    key_changes.count_usage(session, &[KeyUpdate { key, old: None, new: Some(entry) }])?;
    Version { save: Some(save), ..version }.write(session);
    Ok(wire::CommitBlobResponse { entry: Some(entry.into()), ..wire::CommitBlobResponse::default() })
}

/// Drops the version `id` if it still exists and `client` saved it.
pub(super) fn plan_replacement(
    session: &mut StoreSession,
    id: Option<&wire::UnfinishedId>,
    client: SessionId,
    key_changes: &mut KeyChanges,
) -> Result<(), Failure> {
    let found = id.map(|id| State(session).unfinished_version(&id.key, id.number)).transpose()?.flatten();
    found.filter(|version| is_saved_by(version, client)).map_or(Ok(()), |own| plan_drop(session, &own, key_changes))
}

/// Drops an unfinished version, so that the rest of the command can use its share of the quotas.
pub(super) fn plan_drop(
    session: &mut StoreSession,
    version: &Version,
    key_changes: &mut KeyChanges,
) -> Result<(), Failure> {
    key_changes.count_usage(session, &[KeyUpdate { key: &version.key, old: Some(version.entry), new: None }])?;
    version.plan_drop(session)?;
    Ok(())
}

/// Plans a request to discard or abandon a version. Returns whether the version existed.
pub(super) fn plan_discard(
    session: &mut StoreSession,
    request: &wire::DiscardUnfinishedRequest,
    client: SessionId,
    rights: Option<&wire::Rights>,
) -> Result<bool, Failure> {
    let id = request.version.clone().unwrap_or_default();
    let key = Key::try_from(id.key).map_err(Refusal::from)?;
    let found = State(session).unfinished_version(key.as_str(), id.number)?;
    if !permits(rights, Right::Delete, key.as_str()) && !found.as_ref().is_some_and(|it| is_saved_by(it, client)) {
        return Err(Refusal::AccessDenied { why: format!("the access key may not delete {:?}", key.as_str()) }.into());
    }
    let Some(version) = found else { return Ok(false) };
    if request.only_abandons {
        Version { save: version.save.map(|save| Save { session: 0, ..save }), ..version }.write(session);
    } else {
        release_usage(session, &version)?;
        version.plan_drop(session)?;
    }
    Ok(true)
}

/// Subtracts `version` from its quotas if it is unfinished, in a command that changes no key.
pub(super) fn release_usage(session: &mut StoreSession, version: &Version) -> Result<(), StateError> {
    if version.save.is_some() {
        let rules = KeyRules::read(&State(session))?;
        for quota in State(session.view()).quotas_over(&rules, version.key.as_str())? {
            add_usage(session, &quota, Usage::default().minus(Usage::of(Some(&version.entry))));
        }
    }
    Ok(())
}

fn is_saved_by(version: &Version, client: SessionId) -> bool {
    version.save.is_some_and(|save| save.session == client.0)
}

/// Counts the directories above `key` that exclude some users.
pub(super) fn private_parents(state: &State<'_>, key: &Key) -> Result<u64, Failure> {
    let mut count = 0;
    for marker in parent_markers(key.as_str()) {
        let found = state.stamped_entry(&Key::try_from(marker).map_err(Refusal::from)?)?;
        count += u64::from(found.is_some_and(|found| found.entry.attributes.is_private()));
    }
    Ok(count)
}

/// Lists the unfinished versions whose writers have left. Omits damaged records, which `fsck` reports.
pub(crate) fn abandoned_versions(
    state: &State<'_>,
    is_silent: impl Fn(SessionId) -> bool,
) -> Result<Vec<wire::AbandonedVersion>, StateError> {
    let page = state.page(keys::UNFINISHED, keys::UNFINISHED, EXAMINED_LIMIT)?;
    let versions = page.iter().filter_map(|(at, stored)| Version::decode(at, stored).ok());
    let abandoned = versions.filter(|version| version.save.is_none_or(|save| is_silent(SessionId(save.session))));
    let listed = abandoned.map(|version| wire::AbandonedVersion {
        key: version.key.to_string(),
        number: version.since,
        size_bytes: version.entry.entry.size_bytes,
        saved_at_ms: version.ended_at_ms,
    });
    Ok(listed.collect())
}
