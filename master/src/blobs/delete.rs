use cairn_proto::records::{Key, Precondition};
use cairn_proto::{Refusal, wire};

use super::Retired;
use crate::access::Cause;
use crate::failure::Failure;
use crate::keys;
use crate::state::State;
use crate::store::StoreSession;

/// Removes a key and marks its blob deleted.
pub fn plan_delete(
    session: &mut StoreSession,
    key: &Key,
    precondition: Precondition,
    retired: &mut Retired,
) -> Result<wire::DeleteResponse, Failure> {
    let Some(entry) = State(session).entry(key)? else {
        return Err(Refusal::KeyNotFound { key: key.to_string() }.into());
    };
    precondition.check(key, Some(&entry.record))?;
    retired.add(session, entry.record.blob, key, Cause::Delete)?;
    session.delete(keys::key(key));
    Ok(wire::DeleteResponse::default())
}
