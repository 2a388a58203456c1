use cairn_proto::records::{Attributes, ChangeTime, Key, KeyEntry, Precondition, StampedEntry};
use cairn_proto::{Refusal, wire};

use crate::state::failure::Failure;
use crate::state::keys;
use crate::state::{State, encode};
use crate::store::StoreSession;

/// Plans an attribute change if the key meets `precondition`, and raises its change time to at least `now`.
pub(crate) fn plan_set_attributes(
    session: &mut StoreSession,
    key: &Key,
    precondition: Precondition,
    attributes: Attributes,
    now: ChangeTime,
) -> Result<wire::SetAttributesResponse, Failure> {
    let current = State(session).stamped_entry(key)?;
    precondition.check(key, current.as_ref().map(|current| &current.entry))?;
    let Some(old) = current else { return Err(Refusal::KeyNotFound { key: key.to_string() }.into()) };
    let changed = wire::KeyEntry::from(StampedEntry {
        entry: KeyEntry { attributes, ..old.entry },
        changed: now.after(old.changed),
        ..old
    });
    session.put(keys::key(key), encode(&changed));
    Ok(wire::SetAttributesResponse { entry: Some(changed), applied_index: 0 })
}
