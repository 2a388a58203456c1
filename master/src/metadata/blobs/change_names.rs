use cairn_proto::records::{AttributeMask, Attributes, ChangeTime, Key, KeyEntry, Precondition, StampedEntry};
use cairn_proto::wire::name_change::Change;
use cairn_proto::{Origin, Refusal, wire};

use super::{KeyChanges, KeyUpdate, RenameRequest, marker_guard, plan_rename};
use crate::metadata::access::RemovalCause;
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::store::StoreSession;

/// Maximum number of changes in one command.
const CHANGES_LIMIT: usize = 256;

/// One deletion, rename or attribute change in a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NameChange {
    kind: ChangeKind,
    /// The file that the key (for a rename, the source key) must point at.
    expected: Option<ExpectedFile>,
    /// The change time that the client already reports to applications.
    changed: Option<ChangeTime>,
    /// The origin, if it is not that of the request.
    origin: Option<Origin>,
}

/// The file that a key pointed at when the client acknowledged a deferred change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ExpectedFile {
    number: u64,
    /// If set, the file must only have been appended to since the blob with this serial.
    serial: Option<u64>,
}

impl ExpectedFile {
    fn check(self, key: &Key, entry: Option<KeyEntry>) -> Result<(), Refusal> {
        let entry = entry.ok_or_else(|| Refusal::KeyNotFound { key: key.to_string() })?;
        if entry.file != self.number || self.serial.is_some_and(|serial| entry.grown_since > serial) {
            return Err(Refusal::KeyChanged { key: key.to_string() });
        }
        Ok(())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum ChangeKind {
    Delete(Key),
    Rename(RenameRequest),
    Attributes(Key, (Attributes, AttributeMask)),
}

impl NameChange {
    /// Validates the changes of a request.
    pub(crate) fn parse_all(changes: Vec<wire::NameChange>) -> Result<Vec<Self>, Refusal> {
        if changes.len() > CHANGES_LIMIT {
            let why = format!("too many changes in one request: {}; the limit is {CHANGES_LIMIT}", changes.len());
            return Err(Refusal::InvalidRequest { why });
        }
        changes.into_iter().map(Self::try_from).collect()
    }

    /// Returns whether the change makes the replicated state larger.
    fn grows(&self, session: &StoreSession, key_changes: &KeyChanges) -> Result<bool, StateError> {
        if let ChangeKind::Rename(request) = &self.kind { request.grows(session, key_changes) } else { Ok(false) }
    }

    fn plan(&self, session: &mut StoreSession, now: ChangeTime, key_changes: &mut KeyChanges) -> Result<(), Failure> {
        let now = self.changed.unwrap_or(now);
        if let Some(expected) = self.expected {
            let (ChangeKind::Delete(key)
            | ChangeKind::Rename(RenameRequest { from: key, .. })
            | ChangeKind::Attributes(key, _)) = &self.kind;
            expected.check(key, State(session).entry(key)?.map(|found| found.record))?;
        }
        match &self.kind {
            ChangeKind::Delete(key) => plan_delete(session, key, Precondition::None, key_changes).map(drop),
            ChangeKind::Rename(request) => plan_rename(session, request, now, key_changes).map(drop),
            ChangeKind::Attributes(key, attributes) => {
                plan_set_attributes(session, key, Precondition::None, *attributes, now, key_changes).map(drop)
            }
        }
    }
}

impl TryFrom<wire::NameChange> for NameChange {
    type Error = Refusal;

    fn try_from(change: wire::NameChange) -> Result<Self, Refusal> {
        let kind = match change.change {
            Some(Change::Delete(request)) => ChangeKind::Delete(request.key.try_into()?),
            Some(Change::Rename(request)) => ChangeKind::Rename(request.try_into()?),
            Some(Change::Attributes(request)) => {
                let attributes = (required_attributes(request.attributes)?, AttributeMask::from_wire(request.mask)?);
                ChangeKind::Attributes(request.key.try_into()?, attributes)
            }
            None => {
                return Err(Refusal::invalid("a name change must specify a deletion, a rename or new attributes"));
            }
        };
        let serial = (change.serial != 0).then_some(change.serial);
        let expected = (change.file != 0).then_some(ExpectedFile { number: change.file, serial });
        let changed = (change.changed_at_ns != 0).then_some(ChangeTime(change.changed_at_ns));
        Ok(Self { kind, expected, changed, origin: change.origin.map(Origin::new) })
    }
}

/// Validates the attributes of a request. Fails if they are missing.
pub(super) fn required_attributes(attributes: Option<wire::Attributes>) -> Result<Attributes, Refusal> {
    attributes.ok_or_else(|| Refusal::invalid("attributes are missing"))?.try_into()
}

/// Plans `changes` in order. A refused change has no effect and is listed in the response.
///
/// If `free_space` is an error, changes that grow the state are refused with that error.
pub(crate) fn plan_change_names(
    session: &mut StoreSession,
    changes: &[NameChange],
    free_space: &Result<(), Refusal>,
    now: ChangeTime,
    key_changes: &mut KeyChanges,
) -> Result<wire::ChangeNamesResponse, Failure> {
    let mut refused = Vec::new();
    for (position, change) in (0..).zip(changes) {
        key_changes.set_other_origin(change.origin.clone());
        let planned = match free_space {
            Err(refusal) if change.grows(session, key_changes)? => Err(refusal.clone().into()),
            _ => change.plan(session, now, key_changes),
        };
        // Each plan function writes only after all its checks pass, so a refusal needs no rollback.
        let refusal = match planned {
            Ok(()) => continue,
            Err(Failure::Refused(refusal)) => refusal,
            // Refuse only this change. If the batch failed, the client would retry it forever without progress.
            Err(Failure::State(StateError::Damaged(error))) => {
                tracing::error!(%error, "cannot apply a change to a key because a record is damaged");
                Refusal::invalid(error.to_string())
            }
            Err(failure) => return Err(failure),
        };
        refused.push(wire::RefusedChange { position, details: refusal.into_details() });
    }
    key_changes.set_other_origin(None);
    Ok(wire::ChangeNamesResponse { refused, applied_index: 0 })
}

/// Removes a key with its unfinished versions, and marks its blob deleted. Fails for a marker that protects files.
pub(crate) fn plan_delete(
    session: &mut StoreSession,
    key: &Key,
    precondition: Precondition,
    key_changes: &mut KeyChanges,
) -> Result<wire::DeleteResponse, Failure> {
    let Some(old) = State(session).stamped_entry(key)? else {
        if precondition == Precondition::None && key_changes.delete_missing(session, key)? {
            return Ok(wire::DeleteResponse::default());
        }
        return Err(Refusal::KeyNotFound { key: key.to_string() }.into());
    };
    State(session).through_recoding(precondition, Some(&old.entry))?.check(key, Some(&old.entry))?;
    marker_guard::check_removal(session, key, &old.entry)?;
    key_changes.apply(session, &[KeyUpdate { key, old: Some(old), new: None }], RemovalCause::Delete)?;
    Ok(wire::DeleteResponse::default())
}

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

#[cfg(test)]
mod tests {
    use cairn_proto::Refusal;
    use cairn_proto::ids::BlobId;
    use cairn_proto::records::{Attributes, Key, KeyEntry};

    use super::ExpectedFile;

    #[test]
    fn change_applies_to_a_grown_file_but_not_to_an_overwritten_one() {
        let key = Key::try_from("a").unwrap();
        let (blob, attributes) = (BlobId::generate(), Attributes::default());
        let entry = Some(KeyEntry { blob, serial: 5, size_bytes: 0, attributes, file: 1, grown_since: 3 });
        let check = |number, serial, entry| ExpectedFile { number, serial }.check(&key, entry);
        let changed = Err(Refusal::KeyChanged { key: "a".to_owned() });
        assert_eq!(check(1, None, entry), Ok(()));
        assert_eq!(check(1, Some(4), entry), Ok(()));
        assert_eq!(check(1, Some(2), entry), changed);
        assert_eq!(check(2, None, entry), changed);
        assert_eq!(check(1, None, None), Err(Refusal::KeyNotFound { key: "a".to_owned() }));
    }
}
