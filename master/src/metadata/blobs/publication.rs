//! The public ACLs of objects.

use cairn_proto::ids::BlobId;
use cairn_proto::records::{ChangeTime, Key, Precondition, StampedEntry, bucket_of};
use cairn_proto::security::{Right, may_publish};
use cairn_proto::{Refusal, wire};

use super::{CommitRequest, KeyChanges, KeyUpdate};
use crate::metadata::access::{RemovalCause, check_s3_signer, permits};
use crate::state::State;
use crate::state::buckets::write_public;
use crate::state::failure::Failure;
use crate::store::StoreSession;

/// Fails unless the cluster allows making something public.
pub(crate) fn plan_public_access(session: &mut StoreSession) -> Result<(), Failure> {
    if !State(session).allows_public_access()? {
        let why = "the setting public_access = off forbids public access".to_owned();
        return Err(Refusal::AccessDenied { why }.into());
    }
    Ok(())
}

fn check_publisher(rights: Option<&wire::Rights>, key: &Key) -> Result<(), Refusal> {
    let key = key.as_str();
    if bucket_of(key).is_none_or(|marker| marker == key) {
        return Err(Refusal::invalid(format!("{key:?} is not an object in a bucket")));
    }
    if rights.is_none_or(|rights| may_publish(&rights.grants, key)) && permits(rights, Right::Read, key) {
        return Ok(());
    }
    let why = format!("the access key may not publish {key:?}; use an access key created with --publish and --read");
    Err(Refusal::AccessDenied { why })
}

/// Returns whether the blob of a commit becomes public. Call it before the commit is planned.
///
/// A recoding keeps the ACL. It needs the right too, because the masters cannot verify that the contents are the same.
pub(super) fn plan_commit_acl(
    session: &mut StoreSession,
    request: &CommitRequest,
    publishes: bool,
    rights: Option<&wire::Rights>,
) -> Result<bool, Failure> {
    if !request.changes_key() {
        return Ok(false);
    }
    if publishes {
        plan_public_access(session)?;
    } else if !request.recodes || !State(session).is_public(&request.key)? {
        return Ok(false);
    }
    check_publisher(rights, &request.key)?;
    // A repeated commit changes nothing, and the key may have another blob by now.
    Ok(State(session).blob(request.blob)?.is_none())
}

/// Plans a change of an object's ACL, which also raises its change time.
pub(super) fn plan_set_public(
    session: &mut StoreSession,
    request: &wire::SetPublicRequest,
    rights: Option<&wire::Rights>,
    now_ms: u64,
    key_changes: &mut KeyChanges,
) -> Result<wire::BucketChangeResponse, Failure> {
    let (state, key) = (State(session), &Key::try_from(request.key.as_str()).map_err(Refusal::from)?);
    check_publisher(rights, key)?;
    if let Some(signer) = &request.on_behalf_of {
        check_s3_signer(&state, signer, now_ms)?;
    }
    let old = state.stamped_entry(key)?.ok_or_else(|| Refusal::KeyNotFound { key: key.to_string() })?;
    Precondition::Blob(BlobId::from_wire(&request.blob).map_err(Refusal::from)?).check(key, Some(&old.entry))?;
    if request.is_public {
        plan_public_access(session)?;
    }
    let new = StampedEntry { changed: ChangeTime::at(now_ms).after(old.changed), ..old };
    key_changes.apply(session, &[KeyUpdate { key, old: Some(old), new: Some(new) }], RemovalCause::Overwrite)?;
    write_public(session, key, request.is_public);
    Ok(wire::BucketChangeResponse::default())
}
