//! Changes of extended attributes, and their inheritance by a key's next entry.

use std::collections::HashMap;

use cairn_proto::records::{
    ChangeTime, Key, StampedEntry, UserAttributeChange, UserAttributeFault, UserAttributes, VersionId,
};
use cairn_proto::wire::UserAttributeOutcome;
use cairn_proto::{Refusal, wire};

use super::{KeyChanges, KeyUpdate};
use crate::metadata::access::RemovalCause;
use crate::state::failure::{Failure, StateError};
use crate::state::{State, damaged, keys};
use crate::store::StoreSession;

/// A request to change the extended attributes of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct UserAttributesRequest {
    key: Key,
    /// The file number that the key must have, or 0 for any.
    file: u64,
    /// The object version to change, or `None` for the key's entry.
    version: Option<VersionId>,
    change: UserAttributeChange,
}

impl TryFrom<wire::ChangeUserAttributesRequest> for UserAttributesRequest {
    type Error = Refusal;

    fn try_from(request: wire::ChangeUserAttributesRequest) -> Result<Self, Refusal> {
        let version = VersionId::from_wire(request.version_id);
        Ok(Self { key: request.key.try_into()?, file: request.file, version, change: request.change.try_into()? })
    }
}

/// Plans a change of extended attributes, and raises the change time to at least `now`. If `free_space` is an error, a
/// change that makes the attributes larger is refused with that error.
pub(super) fn plan_change_user_attributes(
    session: &mut StoreSession,
    UserAttributesRequest { key, file, version, change }: &UserAttributesRequest,
    free_space: Result<(), Refusal>,
    now: ChangeTime,
    key_changes: &mut KeyChanges,
) -> Result<wire::ChangeUserAttributesResponse, Failure> {
    let state = State(session);
    let (old, before, version) = if key_changes.has_versions(session, key)? {
        let (version, old) = state.version_with_contents(key, *version)?;
        (old, version.user_attributes.clone(), Some(version))
    } else {
        let found = state.stamped_entry(key)?.filter(|_| version.is_none_or(|id| id == VersionId::Null));
        (found.ok_or_else(|| Refusal::KeyNotFound { key: key.to_string() })?, state.user_attributes(key)?, None)
    };
    if ![0, old.entry.file].contains(file) {
        return Err(Refusal::KeyChanged { key: key.to_string() }.into());
    }
    let response = |outcome: UserAttributeOutcome, entry| wire::ChangeUserAttributesResponse {
        outcome: outcome.into(),
        entry,
        applied_index: 0,
        version_id: version.as_ref().map_or(0, |version| version.version_id().to_wire()),
    };
    let after = match before.with_change(change) {
        Ok(after) => after,
        Err(UserAttributeFault::Exists) => return Ok(response(UserAttributeOutcome::Exists, None)),
        Err(UserAttributeFault::Missing) => return Ok(response(UserAttributeOutcome::Missing, None)),
        Err(UserAttributeFault::TooLarge) => return Ok(response(UserAttributeOutcome::TooLarge, None)),
    };
    if after.size_bytes() > before.size_bytes() {
        free_space?;
    }
    let new = StampedEntry { changed: now.after(old.changed), has_user_attributes: !after.is_empty(), ..old };
    if let Some(version) = &version {
        let mut edit = key_changes.edit(session, key)?;
        edit.set_attributes(&State(session), version.id, new, &after)?;
        key_changes.apply_edit(session, &edit, RemovalCause::Overwrite)?;
    } else {
        let update = KeyUpdate { key, old: Some(old), new: Some(new) };
        key_changes.apply_with_user_attributes(session, &[update], &[after], RemovalCause::Overwrite)?;
    }
    Ok(response(UserAttributeOutcome::Applied, Some(new.into())))
}

/// Returns the extended attributes for the new entry of each update, as [`KeyChanges::apply`] specifies. Fails if an
/// entry claims attributes that have no source, so that they are never dropped silently.
pub(super) fn inherited_user_attributes(
    state: &State<'_>,
    updates: &[KeyUpdate<'_>],
) -> Result<Vec<UserAttributes>, StateError> {
    let sources: HashMap<_, _> = updates
        .iter()
        .filter_map(|update| Some((update.old.filter(|old| old.has_user_attributes)?.entry.blob, update.key)))
        .collect();
    let inherit = |update: &KeyUpdate<'_>| {
        let Some(new) = update.new.filter(|new| new.has_user_attributes) else { return Ok(UserAttributes::default()) };
        let source = sources.get(&new.entry.blob).unwrap_or(&update.key);
        let attributes = state.user_attributes(source)?;
        if attributes.is_empty() {
            return Err(damaged(&keys::key(source), &"the entry's extended attributes are missing").into());
        }
        Ok(attributes)
    };
    updates.iter().map(inherit).collect()
}
