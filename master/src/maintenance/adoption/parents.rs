//! Creates placeholders for the lost parent directories of an adopted file.
//!
//! Nodes do not store markers, and a directory without one is open to all users. So a placeholder has mode 700. It
//! belongs to the owner of the adopted files below it, and has no owner if theirs differ.

use cairn_proto::ids::SessionId;
use cairn_proto::records::{
    Attributes, CLOSED_MODE, ChangeTime, DEFAULT_OWNER, DELIMITER, Key, KeyEntry, StampedEntry, parent_markers,
};

use super::empty_commit;
use crate::metadata::access::RemovalCause;
use crate::metadata::blobs::{CommitContext, CommitRequest, KeyChanges, KeyUpdate, plan_commit};
use crate::state::failure::{Failure, StateError};
use crate::state::{State, keys};
use crate::store::StoreSession;

/// The writer of placeholders. Other markers have it only if they come from a gateway, which uses another mode.
const NO_SESSION: SessionId = SessionId(0);

/// Returns whether `key` is a placeholder that no client has changed.
pub(super) fn is_placeholder(state: &State<'_>, key: &Key) -> Result<bool, StateError> {
    let Some(StampedEntry { entry, changed, .. }) = state.stamped_entry(key)? else { return Ok(false) };
    Ok(key.as_str().ends_with(DELIMITER)
        && (entry.attributes.mode, entry.size_bytes, changed) == (CLOSED_MODE, 0, ChangeTime::of_blob(entry.blob))
        && state.blob(entry.blob)?.is_some_and(|found| found.record.blob.session == NO_SESSION))
}

/// Plans a placeholder for the missing bucket of `file` and for each parent that does not exist. Returns their keys.
pub(super) fn plan_parents(
    session: &mut StoreSession,
    file: &CommitRequest,
    context: &CommitContext,
    key_changes: &mut KeyChanges,
) -> Result<Vec<String>, Failure> {
    let mut created = Vec::new();
    for (serial, marker) in (context.serial + 1..).zip(parent_markers(file.key.as_str())) {
        let key = Key::try_from(marker).expect("a prefix of a key is a key");
        if let Some(old) = State(session).stamped_entry(&key)? {
            let has_other_owner = ![file.attributes.uid, DEFAULT_OWNER].contains(&old.entry.attributes.uid);
            if has_other_owner && is_placeholder(&State(session), &key)? {
                let attributes = Attributes { uid: DEFAULT_OWNER, gid: DEFAULT_OWNER, ..old.entry.attributes };
                let changed = ChangeTime::at(context.now_ms).after(old.changed);
                let new = Some(StampedEntry { entry: KeyEntry { attributes, ..old.entry }, changed, ..old });
                key_changes.apply(session, &[KeyUpdate { key: &key, old: Some(old), new }], RemovalCause::Overwrite)?;
            }
        } else if file.required_keys.contains(&key) || State(session.view()).page(&keys::key(&key), &[], 1)?.is_empty()
        {
            let marker = empty_commit(&key, Attributes { mode: CLOSED_MODE, ..file.attributes })?;
            let context = CommitContext { serial, client: NO_SESSION, ..context.clone() };
            plan_commit(session, &marker, &context, key_changes)?;
            created.push(key.to_string());
        }
    }
    Ok(created)
}
