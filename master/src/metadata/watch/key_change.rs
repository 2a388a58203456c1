use bytes::Bytes;
use cairn_proto::wire;
use cairn_proto::wire::ChangeKind;

use crate::metadata::blobs::Pattern;
use crate::state::failure::StateError;
use crate::state::{decode_entry, decode_key};
use crate::store::Change;

/// Converts a record change into a watch event. Returns `None` if the key does not match `pattern`.
pub(super) fn key_change(change: &Change, pattern: &Pattern) -> Result<Option<wire::KeyChange>, StateError> {
    let key = decode_key(&change.key)?;
    if !pattern.matches(key) {
        return Ok(None);
    }
    let entry = |value: &Option<Bytes>| value.as_ref().map(|value| decode_entry(&change.key, value)).transpose();
    let (before, after) = (entry(&change.before)?, entry(&change.after)?);
    let kind = match (&before, &after) {
        (_, None) => ChangeKind::Removed,
        (None, Some(_)) => ChangeKind::Created,
        (Some(before), Some(after)) if before.blob == after.blob => ChangeKind::Attributes,
        (Some(_), Some(_)) => ChangeKind::Replaced,
    };
    Ok(Some(wire::KeyChange { index: change.index, key: key.to_owned(), kind: kind.into(), entry: after }))
}
