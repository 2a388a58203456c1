//! Keeps the contents of a commit that lost a conflict, as a version that was never current.
//!
//! The sender gains nothing that it could not get by overwriting the key and reverting it: the same rights, overwrite
//! policy and quotas apply.

use cairn_proto::records::{BlobState, KeyEntry, Precondition, StampedEntry, Usage};
use cairn_proto::{Refusal, wire};

use super::commit::{blob_of, find_existing_commit, record_data};
use super::sources::check_sources;
use super::{CommitContext, CommitRequest, KeyChanges};
use crate::state::blob_record::BlobRecord;
use crate::state::failure::Failure;
use crate::state::history::{Version, history_period};
use crate::state::key_rules::KeyRules;
use crate::state::overwrite::Overwrite;
use crate::state::{State, encode, keys};
use crate::store::StoreSession;

/// Number of refused versions of one key at which a new one displaces the oldest.
const REFUSED_VERSIONS_LIMIT: usize = 32;

/// Plans the records of a refused version.
pub(super) fn plan_refused_version(
    session: &mut StoreSession,
    request: &CommitRequest,
    context: &CommitContext,
    now_ms: u64,
    key_changes: &mut KeyChanges,
) -> Result<wire::CommitBlobResponse, Failure> {
    let (state, key) = (State(session), &request.key);
    if let Some(reply) = find_existing_commit(&state, request)? {
        return Ok(reply);
    }
    let rules = KeyRules::read(&state)?;
    check_allowed(&state, &rules, request, context)?;
    // Without a condition on the key, so that the writers that won the conflict cannot starve this command.
    let current = State(session.view()).stamped_entry(key)?;
    let file = file_of_version(&State(session.view()), request, current)?.unwrap_or(context.serial);
    let version = plan_uncommitted_blob(session, request, context, (file, wire::VersionEnd::Refused), now_ms)?;
    let entry = version.entry;
    for quota in State(session.view()).quotas_over(&rules, key.as_str())? {
        let growth = Usage::of(Some(&entry)).minus(Usage::of(current.as_ref()));
        key_changes.enforced(State(session.view()), quota)?.check(growth)?;
    }
    for oldest in State(session.view()).refused_versions(key.as_str())?.iter().skip(REFUSED_VERSIONS_LIMIT - 1) {
        oldest.plan_drop(session)?;
    }
    version.write(session);
    key_changes.note_version(key, request.blob);
    key_changes.list_in_timeline(key);
    Ok(wire::CommitBlobResponse { entry: Some(entry.into()), ..wire::CommitBlobResponse::default() })
}

/// Records the blob of a refused or unfinished version of `file`, and returns that version for the caller to write.
pub(super) fn plan_uncommitted_blob(
    session: &mut StoreSession,
    request: &CommitRequest,
    context: &CommitContext,
    (file, end): (u64, wire::VersionEnd),
    now_ms: u64,
) -> Result<Version, Failure> {
    // `check_sources` trusts the blob that the precondition names.
    if request.precondition != Precondition::Blob(request.blob) || !request.attributes.is_regular() {
        let why = "cannot keep the version: it must be a regular file, and its precondition must name its own blob";
        return Err(Refusal::invalid(why.to_owned()).into());
    }
    check_sources(&State(session), request, None, true)?;
    let hole_bytes = record_data(session, request, context)?;
    let (&CommitRequest { blob, size_bytes, attributes, .. }, serial) = (request, context.serial);
    let user_attributes = request.user_attributes.clone().unwrap_or_default();
    let entry = KeyEntry { blob, serial, size_bytes, attributes, file, grown_since: serial };
    let entry = StampedEntry { hole_bytes, has_user_attributes: !user_attributes.is_empty(), ..entry.into() };
    let is_unfinished = end == wire::VersionEnd::Unfinished;
    let mut record = BlobRecord { versions: 1, is_unfinished, ..blob_of(request, context, Vec::new()) };
    record.blob.state = BlobState::Deleted { index: 0, at_ms: now_ms };
    session.put(keys::blob(blob), encode(&wire::Blob::from(&record)));
    Ok(Version::uncommitted(request.key.clone(), entry, user_attributes, end, now_ms))
}

fn check_allowed(
    state: &State<'_>,
    rules: &KeyRules,
    request: &CommitRequest,
    context: &CommitContext,
) -> Result<(), Failure> {
    if !rules.keeps_history || history_period(state)?.is_none_or(|period| period.is_zero()) {
        return Err(Refusal::GroupRefused { why: "the history is off".to_owned() }.into());
    }
    if !context.origin.may_replace || state.cluster_settings()?.overwrite == Overwrite::Worm {
        return Err(Refusal::KeyExists { key: request.key.to_string() }.into());
    }
    Ok(())
}

/// Returns the number of the file together with which a purge drops the version. Fails if the contents are based on a
/// file of which nothing is left, because the version would undo a purge.
fn file_of_version(
    state: &State<'_>,
    request: &CommitRequest,
    current: Option<StampedEntry>,
) -> Result<Option<u64>, Failure> {
    let former = state.versions(request.key.as_str(), u64::MAX, 1)?.pop().map(|version| version.entry);
    let files: Vec<u64> = current.into_iter().chain(former).map(|found| found.entry.file).collect();
    for source in &request.sources {
        if !state.blob(*source)?.is_some_and(|found| found.record.is_retained() || files.contains(&found.record.file)) {
            return Err(Refusal::GroupRefused { why: "the file was purged or has expired".to_owned() }.into());
        }
    }
    Ok(files.first().copied())
}
