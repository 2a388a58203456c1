//! The extended attributes in which gateways describe the contents of an object, such as its checksum and its headers.
//! They apply only while the entry has an ETag.

use bytes::Bytes;
use cairn_proto::records::{ETag, StampedEntry, UserAttributeChange, UserAttributeName, UserAttributes};

use super::ObjectVersion;

const PREFIX: &[u8] = b"user.s3.";
const TAGS: &[u8] = b"user.s3.tags";

/// Returns the attributes that describe the contents. Tags do not.
pub(super) fn properties(attributes: &UserAttributes) -> impl Iterator<Item = (&UserAttributeName, &Bytes)> {
    attributes.iter().filter(|(name, _)| name.as_bytes().starts_with(PREFIX) && name.as_bytes() != TAGS)
}

impl ObjectVersion {
    /// Returns the ETag and the extended attributes with which another blob looks like `entry` of this version to S3
    /// clients. Gateways derive a missing ETag from the blob's id.
    pub(crate) fn description(&self, entry: &StampedEntry) -> (ETag, UserAttributes) {
        let mut attributes = self.user_attributes.clone();
        if let Some(etag) = entry.etag {
            return (etag, attributes);
        }
        for (name, _) in properties(&self.user_attributes) {
            let removal = UserAttributeChange::Remove(name.clone());
            attributes = attributes.with_change(&removal).expect("the attribute exists");
        }
        (ETag { hash: *entry.entry.blob.as_bytes(), parts: 1 }, attributes)
    }
}
