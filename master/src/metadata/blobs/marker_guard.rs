//! Keeps files from replacing the marker of a directory, which holds its mode and the settings of its bucket.

use cairn_proto::RefusalCause;
use cairn_proto::records::{DELIMITER, Key, KeyEntry};

use crate::state::failure::Failure;

/// Fails if the rename would replace a key that ends in the delimiter by anything but a marker.
pub(super) fn check_rename(from: &Key, to: &Key, moved: &KeyEntry, has_target: bool) -> Result<(), Failure> {
    let replaces_directory = has_target && to.as_str().ends_with(DELIMITER);
    if replaces_directory && !is_marker(from, moved) { Err(refusal(to)) } else { Ok(()) }
}

pub(super) fn is_marker(key: &Key, entry: &KeyEntry) -> bool {
    key.as_str().ends_with(DELIMITER) && entry.size_bytes == 0 && entry.attributes.is_regular()
}

pub(super) fn refusal(marker: &Key) -> Failure {
    let (marker, inside) = (marker.as_str(), format!("{marker}NAME"));
    RefusalCause::IsDirectory.refusal(&format!(" {marker:?}; store it in the directory, as {inside:?}")).into()
}
