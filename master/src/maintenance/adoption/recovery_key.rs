//! Names a file that cannot be adopted under its own key.

use cairn_proto::Refusal;
use cairn_proto::ids::BlobId;
use cairn_proto::records::{KEY_LIMIT_BYTES, Key};

/// The longest file name that a mount shows.
const NAME_LIMIT_BYTES: usize = 255;

/// Returns `KEY.recovered-ID`, where `ID` is the random suffix of the blob id. Truncates `KEY` if the result would
/// exceed the key length limit, or the file name limit that `key` itself meets.
pub(super) fn recovery_key(key: &Key, blob: BlobId) -> Result<Key, Refusal> {
    let id = blob.to_string();
    let suffix = format!(".recovered-{}", &id[id.len() - 8..]);
    let key = key.as_str();
    let limit = if key.len() <= NAME_LIMIT_BYTES { NAME_LIMIT_BYTES } else { KEY_LIMIT_BYTES };
    let stem = &key[..key.floor_char_boundary(limit - suffix.len())];
    Ok(format!("{stem}{suffix}").try_into()?)
}
