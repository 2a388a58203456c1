//! Decides what adoption does with multipart uploads.
//!
//! The commits of a part and of a completion both require the upload's record, so the nodes' copies name it.

use cairn_proto::records::{Key, UploadKey};

use crate::metadata::blobs::CommitRequest;
use crate::state::State;
use crate::state::failure::Failure;
use crate::state::placement::RECOVERED_PARTS;

pub(super) fn is_part(key: &Key) -> bool {
    matches!(UploadKey::parse(key.as_str()), Some(UploadKey::Part { .. }))
}

/// Returns the record of the upload that `commit` continues or completes, and the key of its object. Gateways of
/// release 48d3273 did not store it.
pub(super) fn upload_record(commit: &CommitRequest) -> Option<(&Key, &str)> {
    commit.required_keys.iter().find_map(|key| match UploadKey::parse(key.as_str())? {
        UploadKey::Record { object, .. } => Some((key, object)),
        _ => None,
    })
}

/// Returns the key under which `part` is kept, or `None` if its upload is open and has no newer part with its number.
/// The part may be all that is left of an object.
pub(super) fn recovery_key_of_part(state: &State<'_>, part: &CommitRequest) -> Result<Option<Key>, Failure> {
    let id_and_number = &part.key.as_str()[UploadKey::PARTS.len()..];
    if let Some((record, object)) = upload_record(part) {
        let is_newest = state.entry(&part.key)?.is_none_or(|current| current.record.blob < part.blob);
        if is_newest && state.entry(record)?.is_some() {
            return Ok(None);
        }
        if let Ok(named) = Key::try_from(format!("{RECOVERED_PARTS}{object}/{id_and_number}")) {
            return Ok(Some(named));
        }
    }
    Ok(Some(Key::try_from(format!("{RECOVERED_PARTS}{id_and_number}")).expect("the key is short")))
}
