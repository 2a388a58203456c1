use cairn_proto::records::{AttributeMask, Attributes, ChangeTime, Key, KeyEntry, Precondition, StampedEntry};
use cairn_proto::{Refusal, wire};

use super::{KeyChanges, KeyUpdate};
use crate::metadata::access::RemovalCause;
use crate::state::State;
use crate::state::failure::Failure;
use crate::store::StoreSession;

/// Plans an attribute change if the key meets `precondition`, and raises its change time to at least `now`.
pub(crate) fn plan_set_attributes(
    session: &mut StoreSession,
    key: &Key,
    precondition: Precondition,
    (attributes, mask): (Attributes, AttributeMask),
    now: ChangeTime,
    key_changes: &mut KeyChanges,
) -> Result<wire::SetAttributesResponse, Failure> {
    let current = State(session).stamped_entry(key)?;
    let entry = current.as_ref().map(|current| &current.entry);
    State(session).through_recoding(precondition, entry)?.check(key, entry)?;
    let Some(old) = current else { return Err(Refusal::KeyNotFound { key: key.to_string() }.into()) };
    let attributes = mask.apply(old.entry.attributes, attributes);
    let new = StampedEntry { entry: KeyEntry { attributes, ..old.entry }, changed: now.after(old.changed), ..old };
    key_changes.apply(session, &[KeyUpdate { key, old: current, new: Some(new) }], RemovalCause::Overwrite)?;
    Ok(wire::SetAttributesResponse { entry: Some(new.into()), applied_index: 0 })
}
