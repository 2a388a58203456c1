//! Keeps files from replacing the marker of a directory, which holds its mode and the settings of its bucket.

use cairn_proto::RefusalCause;
use cairn_proto::records::{DELIMITER, Key, KeyEntry, UploadKey};

use super::CommitRequest;
use crate::state::State;
use crate::state::failure::Failure;

/// Fails if the commit would replace `current` by a file, and `current` is a marker. S3 clients can store contents
/// under a new key that ends in the delimiter. Such a key is a file too, and stays writable.
pub(super) fn check_commit(state: &State<'_>, request: &CommitRequest, current: &KeyEntry) -> Result<(), Failure> {
    if !is_marker(&request.key, current) || request.restored_file == Some(current.file) {
        return Ok(());
    }
    let is_file = request.size_bytes > 0 || !request.attributes.is_regular();
    if is_file || copies_file(state, request)? { Err(refusal(&request.key)) } else { Ok(()) }
}

/// Fails if the rename would replace a key that ends in the delimiter by anything but a marker.
pub(super) fn check_rename(from: &Key, to: &Key, moved: &KeyEntry, has_target: bool) -> Result<(), Failure> {
    let replaces_directory = has_target && to.as_str().ends_with(DELIMITER);
    if replaces_directory && !is_marker(from, moved) { Err(refusal(to)) } else { Ok(()) }
}

fn is_marker(key: &Key, entry: &KeyEntry) -> bool {
    key.as_str().ends_with(DELIMITER) && entry.size_bytes == 0 && entry.attributes.is_regular()
}

/// Returns whether the commit is the copy of a file. Only its source distinguishes an empty one from a marker.
fn copies_file(state: &State<'_>, request: &CommitRequest) -> Result<bool, Failure> {
    let ([source], None) = (&request.sources[..], request.restored_file) else { return Ok(false) };
    let key = state.blob(*source)?.map(|found| state.reported_key_of_blob(&found.record)).transpose()?;
    Ok(key.is_some_and(|key| !key.as_str().ends_with(DELIMITER) && UploadKey::parse(key.as_str()).is_none()))
}

fn refusal(marker: &Key) -> Failure {
    let (marker, inside) = (marker.as_str(), format!("{marker}NAME"));
    RefusalCause::IsDirectory.refusal(&format!(" {marker:?}; store it in the directory, as {inside:?}")).into()
}
