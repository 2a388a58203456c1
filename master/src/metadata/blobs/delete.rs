use cairn_proto::records::{Key, Precondition};
use cairn_proto::{Refusal, wire};

use super::DeletedBlobs;
use crate::metadata::access::RemovalCause;
use crate::state::State;
use crate::state::failure::Failure;
use crate::state::keys;
use crate::store::StoreSession;

/// Removes a key and marks its blob deleted.
pub(crate) fn plan_delete(
    session: &mut StoreSession,
    key: &Key,
    precondition: Precondition,
    deleted_blobs: &mut DeletedBlobs,
) -> Result<wire::DeleteResponse, Failure> {
    let Some(entry) = State(session).entry(key)? else {
        return Err(Refusal::KeyNotFound { key: key.to_string() }.into());
    };
    precondition.check(key, Some(&entry.record))?;
    deleted_blobs.add(session, entry.record.blob, key, RemovalCause::Delete)?;
    session.delete(keys::key(key));
    Ok(wire::DeleteResponse::default())
}
