//! Changes the retention or the legal hold of a version.

use cairn_proto::records::{Key, VersionId};
use cairn_proto::wire::set_object_lock_request::Change;
use cairn_proto::{Refusal, wire};

use crate::metadata::access::{RemovalCause, check_manages_versions};
use crate::metadata::blobs::KeyChanges;
use crate::state::State;
use crate::state::failure::Failure;
use crate::state::objects::{check_future, check_retention};
use crate::store::StoreSession;

/// Plans a change of a lock. Full masters accept it, so that a lock can always be extended in time.
pub(super) fn plan_set_lock(
    session: &mut StoreSession,
    request: &wire::SetObjectLockRequest,
    rights: Option<&wire::Rights>,
    key_changes: &mut KeyChanges,
) -> Result<wire::BucketChangeResponse, Failure> {
    let (state, key) = (State(session), &Key::try_from(request.key.as_str()).map_err(Refusal::from)?);
    let change = request.change.ok_or_else(|| Refusal::invalid("the request has no retention and no legal hold"))?;
    if request.bypasses_governance || matches!(change, Change::LegalHold(_)) {
        check_manages_versions(&state, rights, request.on_behalf_of.as_ref(), key.as_str())?;
    }
    state.check_lockable(key.as_str())?;
    let (version, _) = state.version_with_contents(key, VersionId::from_wire(request.version_id))?;
    let mut edit = key_changes.edit(session, key)?;
    match change {
        Change::LegalHold(is_held) => edit.set_legal_hold(&state, version.id, is_held)?,
        Change::Retention(retention) if retention.mode == 0 => {
            edit.set_retention(&state, version.id, None, request.bypasses_governance)?;
        }
        Change::Retention(retention) => {
            check_retention(retention)?;
            edit.set_retention(&state, version.id, Some(retention), request.bypasses_governance)?;
            check_future(retention, &key_changes.time(session)?)?;
        }
    }
    key_changes.apply_edit(session, &edit, RemovalCause::Overwrite)?;
    Ok(wire::BucketChangeResponse::default())
}
