use cairn_proto::records::VersionId;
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
    /// Returns `Missing` unless this is the `wanted` version. An older master returns the current one for every id.
    pub(super) fn matching(self, wanted: Option<VersionId>) -> Self {
        let found = match &self {
            Self::Found(_, Some(version)) | Self::DeleteMarker(version) => version.id(),
            Self::Found(_, None) | Self::Missing => VersionId::Null,
        };
        if wanted.is_none_or(|wanted| wanted == found) { self } else { Self::Missing }
    }

    /// Returns the contents from a lookup that did not ask for delete markers.
    pub(super) fn into_contents(self) -> Result<T, ClientError> {
        match self {
            Self::Found(contents, _) => Ok(contents),
            Self::DeleteMarker(_) | Self::Missing => Err(ClientError::invalid_response("unexpected delete marker")),
        }
    }
}
