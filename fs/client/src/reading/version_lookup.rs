use cairn_proto::wire::ObjectVersion;

use crate::error::ClientError;

/// The result of looking up a version of an object.
#[derive(Debug)]
pub enum VersionLookup<T> {
    /// The version has contents. Its description is `None` in a bucket without versioning.
    Found(T, Option<ObjectVersion>),
    /// The version is a delete marker.
    DeleteMarker(ObjectVersion),
    /// The key has no such version.
    Missing,
}

impl<T> VersionLookup<T> {
    /// Returns the contents from a lookup that did not ask for delete markers.
    pub(super) fn into_contents(self) -> Result<T, ClientError> {
        match self {
            Self::Found(contents, _) => Ok(contents),
            Self::DeleteMarker(_) | Self::Missing => Err(ClientError::invalid_response("unexpected delete marker")),
        }
    }
}
