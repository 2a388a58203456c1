//! Unfinished versions: the saved contents of files that are still open.
//!
//! A save changes no key, so no listing, queue, watch or past state sees it. `key_changes` makes it follow its key.

#[cfg(test)]
mod tests;

use cairn_proto::ids::{BlobId, SessionId};
use cairn_proto::records::{Key, UploadKey, Usage};
use cairn_proto::security::Right;
use cairn_proto::{Refusal, wire};

use super::commit::find_existing_commit;
use super::key_changes::{VERSIONS_PER_KEY_LIMIT, private_parents};
use super::refused::plan_uncommitted_blob;
use super::{CommitContext, CommitRequest, KeyChanges};
use crate::metadata::access::permits;
use crate::state::failure::{Failure, StateError};
use crate::state::history::{Save, Version};
use crate::state::key_rules::KeyRules;
use crate::state::quota::add_usage;
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Maximum number of abandoned versions among which a status seeks those that its sender may read.
const LISTED_LIMIT: usize = 16_384;

/// Plans the save of an unfinished version, which is abandoned without a `writer`. The caller has dropped the one that
/// it replaces.
pub(super) fn plan_save(
    session: &mut StoreSession,
    request: &CommitRequest,
    context: &CommitContext,
    writer: Option<SessionId>,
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
    let identity = (current.map_or(context.serial, |found| found.entry.file), wire::VersionEnd::Unfinished);
    let private_parents = private_parents(&view, key)?;
    let version = plan_uncommitted_blob(session, request, context, identity, context.now_ms)?;
    let Usage { bytes, keys } = writer.map_or_default(|_| version.growth_over(current.as_ref()));
    let charge = key_changes.tracks_unfinished().then_some(wire::UsageGrowth { bytes, keys });
    let save = Save { session: writer.map_or(0, |writer| writer.0), private_parents, charge, ..Save::default() };
    let version = version.with_save(save);
    key_changes.note_version(key, request.blob);
    key_changes.count_usage(session, key, version.charge())?;
    version.write(session);
    Ok(wire::CommitBlobResponse { entry: Some(version.entry.into()), charged: charge, ..Default::default() })
}

/// Returns the version `id`, under whichever key it has now.
fn find_version(state: State<'_>, id: &wire::UnfinishedId) -> Result<Option<Version>, Failure> {
    let found = state.unfinished_version(&id.key, id.number)?;
    let blob = BlobId::from_wire_opt(&id.blob).map_err(Refusal::from)?.filter(|_| found.is_none());
    match blob.map(|blob| state.blob(blob)).transpose()?.flatten() {
        Some(blob) => Ok(state.unfinished_version(blob.record.last_key().as_str(), id.number)?),
        None => Ok(found),
    }
}

/// Drops the version `id` if `client` saved it. A mount that continues in a new session needs the right to delete.
pub(super) fn plan_replacement(
    session: &mut StoreSession,
    id: Option<&wire::UnfinishedId>,
    (client, rights): (SessionId, Option<&wire::Rights>),
    key_changes: &mut KeyChanges,
) -> Result<(), Failure> {
    let Some(version) = id.map(|id| find_version(State(session), id)).transpose()?.flatten() else { return Ok(()) };
    if is_saved_by(&version, client)
        || (permits(rights, Right::Delete, version.key.as_str())
            && version.save.unwrap_or_default().has_writer_left(State(session.view()))?)
    {
        key_changes.drop_unfinished(session, &version)?;
    }
    Ok(())
}

/// Plans a request to discard or abandon a version. Returns whether the version existed.
pub(super) fn plan_discard(
    session: &mut StoreSession,
    request: &wire::DiscardUnfinishedRequest,
    (client, rights): (SessionId, Option<&wire::Rights>),
    key_changes: &mut KeyChanges,
) -> Result<bool, Failure> {
    let id = request.version.clone().unwrap_or_default();
    Key::check(&id.key).map_err(Refusal::from)?;
    let found = find_version(State(session), &id)?;
    let key = found.as_ref().map_or(id.key.as_str(), |version| version.key.as_str());
    if !permits(rights, Right::Delete, key) && !found.as_ref().is_some_and(|it| is_saved_by(it, client)) {
        // The sender may have no right to learn the new key.
        return Err(Refusal::AccessDenied { why: format!("the access key may not delete {:?}", id.key) }.into());
    }
    let Some(version) = found else { return Ok(false) };
    if request.only_abandons {
        key_changes.abandon_unfinished(session, &version)?;
    } else {
        key_changes.drop_unfinished(session, &version)?;
    }
    Ok(true)
}

/// Subtracts `version` from its quotas if it is unfinished, in a command that changes no key.
pub(super) fn release_usage(session: &mut StoreSession, version: &Version) -> Result<(), StateError> {
    if version.save.is_some() {
        let rules = KeyRules::read(&State(session))?;
        for quota in State(session.view()).quotas_over(&rules, version.key.as_str())? {
            add_usage(session, &quota, Usage::default().minus(version.charge()));
        }
    }
    Ok(())
}

fn is_saved_by(version: &Version, client: SessionId) -> bool {
    version.save.is_some_and(|save| save.session == client.0)
}

/// Returns whether the writer of `version` has left or `is_silent`. Both are true of the session 0.
pub(super) fn lacks_writer(version: &Version, is_silent: impl Fn(SessionId) -> bool) -> bool {
    version.save.is_some_and(|save| is_silent(SessionId(save.session)))
}

/// Counts the unfinished versions whose writers have left, and lists the first. Omits damaged records, which `fsck`
/// reports.
pub(crate) fn abandoned_versions(
    state: &State<'_>,
    is_silent: impl Fn(SessionId) -> bool,
) -> Result<(u64, Vec<wire::AbandonedVersion>), StateError> {
    let (mut count, mut first) = (0, Vec::new());
    state.each(keys::UNFINISHED, |at, stored| {
        let is_abandoned = |version: &Version| version.deleted_at().is_none() && lacks_writer(version, &is_silent);
        let Some(version) = Version::decode(at, stored).ok().filter(is_abandoned) else { return Ok(()) };
        count += 1;
        if first.len() < LISTED_LIMIT {
            first.push(wire::AbandonedVersion {
                key: version.key.to_string(),
                number: version.since,
                size_bytes: version.entry.entry.size_bytes,
                saved_at_ms: version.ended_at_ms,
            });
        }
        Ok(())
    })?;
    Ok((count, first))
}
