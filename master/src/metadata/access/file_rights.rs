//! Decides the rights on a blob that a request names by its id. They come from the keys that lead to the blob.

use cairn_proto::records::BlobState;
use cairn_proto::security::{Right, is_granted};
use cairn_proto::wire::{Grant, Rights};

use crate::state::State;
use crate::state::blob_record::BlobRecord;
use crate::state::failure::StateError;

/// Maximum number of renames of a blob, and of versions of its first key, in which a readable version is sought.
const EXAMINED_LIMIT: usize = 1024;

/// Returns whether `rights` include `right` on `key`. `None` means unrestricted access.
pub(crate) fn permits(rights: Option<&Rights>, right: Right, key: &str) -> bool {
    rights.is_none_or(|rights| is_granted(&rights.grants, right, key))
}

/// Returns whether a grant that `is_enough` covers any key that begins with `prefix`.
pub(crate) fn reaches(rights: &Rights, prefix: &str, is_enough: impl Fn(&Grant) -> bool) -> bool {
    let overlaps = |granted: &str| granted.starts_with(prefix) || prefix.starts_with(granted);
    rights.grants.iter().any(|grant| is_enough(grant) && overlaps(&grant.prefix))
}

/// Returns whether `grants` allow reading a blob under its current or last key, or as a version of another key.
pub(crate) fn may_read_blob(state: &State<'_>, grants: &[Grant], record: &BlobRecord) -> Result<bool, StateError> {
    let may_read = |key: &str| is_granted(grants, Right::Read, key);
    let (id, first_key) = (record.blob.id, record.blob.key.as_str());
    let may_read_latest = may_read(state.latest_key_of_blob(record)?.as_str());
    if may_read_latest && record.blob.state == BlobState::Live {
        return Ok(true);
    }
    if state.object_versions_of_blob(record, EXAMINED_LIMIT)?.iter().any(|version| may_read(version.key.as_str())) {
        return Ok(true);
    }
    if record.versions == 0 {
        // A deleted blob without a version remains only for open handles, which lose their right with the file.
        let file_key = state.latest_key_of_file(record.file)?;
        return Ok(may_read_latest && file_key.is_none_or(|key| may_read(key.as_str())));
    }
    if may_read_latest || state.moves(id, record.file, 0..u64::MAX, EXAMINED_LIMIT)?.iter().any(|at| may_read(&at.key))
    {
        return Ok(true);
    }
    // A snapshot may hold a version from before the one that ended with the rename.
    if !may_read(first_key) {
        return Ok(false);
    }
    let held = [state.versions(first_key, u64::MAX, EXAMINED_LIMIT)?, state.former_unfinished_versions(first_key)?];
    Ok(held.iter().flatten().any(|version| version.entry.entry.blob == id))
}
