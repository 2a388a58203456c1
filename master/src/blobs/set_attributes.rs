use cairn_proto::records::{Attributes, Key, KeyEntry, Precondition};
use cairn_proto::{Refusal, wire};

use crate::failure::Failure;
use crate::keys;
use crate::state::{State, encode};
use crate::store::StoreSession;

/// Changes the attributes of a key that is still as wanted.
pub fn plan_set_attributes(
    session: &mut StoreSession,
    key: &Key,
    precondition: Precondition,
    attributes: Attributes,
) -> Result<wire::SetAttributesResponse, Failure> {
    let current = State(session).entry(key)?.map(|found| found.record);
    precondition.check(key, current.as_ref())?;
    let Some(entry) = current else { return Err(Refusal::KeyNotFound { key: key.to_string() }.into()) };
    let changed = wire::KeyEntry::from(KeyEntry { attributes, ..entry });
    session.put(keys::key(key), encode(&changed));
    Ok(wire::SetAttributesResponse { entry: Some(changed), applied_index: 0 })
}
