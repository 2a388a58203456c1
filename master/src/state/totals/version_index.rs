//! The index that leads from a file and its blobs to their object versions, which renames spread over several keys.
//!
//! An entry is the key `index/v<file><blob><key>\0<inverted id>`. Every master that can write versions maintains it, so
//! it is complete even while the other indexes are being built.

use bytes::Bytes;

use super::{Index, unless_damaged};
use crate::state::blob_record::BlobRecord;
use crate::state::failure::StateError;
use crate::state::objects::ObjectVersion;
use crate::state::{State, keys};

/// Length of an entry up to the version's key.
const PREFIX_BYTES: usize = keys::INDEXES.len() + 1 + 8 + 16;

/// Returns the entries for the first and the present file of `version`, which are usually the same.
pub(super) fn entries(version: &ObjectVersion) -> Vec<Bytes> {
    let Some(stamped) = version.entry else { return Vec::new() };
    let id = [&stamped.entry.blob.as_bytes()[..], &version.store_key()[keys::OBJECTS.len()..]].concat();
    [version.first_file, stamped.entry.file].map(|file| Index::VersionsOfFile.entry(&file.to_be_bytes(), &id)).into()
}

/// Returns the store key of the version from which `entry` follows.
pub(super) fn source_of(entry: &[u8]) -> Bytes {
    [keys::OBJECTS, entry.get(PREFIX_BYTES..).unwrap_or_default()].concat().into()
}

impl State<'_> {
    /// Returns up to `limit` object versions that point at a blob, in order of their keys. Omits damaged records.
    pub(crate) fn object_versions_of_blob(
        &self,
        record: &BlobRecord,
        limit: usize,
    ) -> Result<Vec<ObjectVersion>, StateError> {
        let mut versions = Vec::new();
        if record.object_versions > 0 {
            let prefix = Index::VersionsOfFile.entry(&record.file.to_be_bytes(), record.blob.id.as_bytes());
            for (entry, _) in self.page(&prefix, &prefix, limit)? {
                if let Some((key, id)) = keys::parse_object_version(&source_of(&entry)) {
                    versions.extend(unless_damaged(self.object_version(key, id))?.flatten());
                }
            }
        }
        Ok(versions)
    }

    /// Calls `visit` for each object version of `file`.
    pub(crate) fn each_object_version_of_file(
        &self,
        file: u64,
        mut visit: impl FnMut(ObjectVersion),
    ) -> Result<(), StateError> {
        self.each(&Index::VersionsOfFile.prefix(&file.to_be_bytes()), |entry, _| {
            if let Some((key, id)) = keys::parse_object_version(&source_of(entry))
                && let Some(version) = self.object_version(key, id)?
            {
                visit(version);
            }
            Ok(())
        })
    }
}
