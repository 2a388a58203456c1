use cairn_proto::records::{Key, Precondition};
use cairn_proto::{Refusal, wire};

use super::{KeyChanges, KeyUpdate};
use crate::metadata::access::RemovalCause;
use crate::state::State;
use crate::state::failure::Failure;
use crate::store::StoreSession;

/// Removes a key and marks its blob deleted.
pub(crate) fn plan_delete(
    session: &mut StoreSession,
    key: &Key,
    precondition: Precondition,
    key_changes: &mut KeyChanges,
) -> Result<wire::DeleteResponse, Failure> {
    let Some(old) = State(session).stamped_entry(key)? else {
        return Err(Refusal::KeyNotFound { key: key.to_string() }.into());
    };
    State(session).through_recoding(precondition, Some(&old.entry))?.check(key, Some(&old.entry))?;
    key_changes.apply(session, &[KeyUpdate { key, old: Some(old), new: None }], RemovalCause::Delete)?;
    Ok(wire::DeleteResponse::default())
}
