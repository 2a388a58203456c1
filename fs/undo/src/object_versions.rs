//! Lists and finds the versions in buckets with versioning, for all commands.

use std::sync::Arc;

use cairn_client::{Client, ClientError, FoundBlob, ListedVersion, VersionLookup};
use cairn_proto::records::{Key, VersionId};
use cairn_proto::wire::ListObjectVersionsRequest;
use cairn_report::Failure;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};

/// Versions and delete markers, by key and then newest first.
pub type Versions<'a> = BoxStream<'a, Result<ListedVersion, ClientError>>;

/// The keys whose versions are listed.
#[derive(Debug, Clone, Copy)]
pub enum VersionsOf<'a> {
    Key(&'a str),
    Prefix(&'a str),
}

impl VersionsOf<'_> {
    /// Lists the versions as S3 does: a file without a version record is a null version.
    pub fn all(self, client: &Client) -> Versions<'_> {
        list(client, self.request())
    }

    /// Lists only the recorded versions, so files without versioning cost nothing. Commands add these to their other
    /// results, so the listing is empty if the access key may not list the keys.
    pub fn recorded(self, client: &Client) -> Versions<'_> {
        list(client, ListObjectVersionsRequest { only_recorded: true, ..self.request() })
    }

    /// Returns whether [`Self::recorded`] lists anything.
    pub async fn exist(self, client: &Client) -> Result<bool, ClientError> {
        let request = ListObjectVersionsRequest { only_recorded: true, limit: 1, ..self.request() };
        Ok(list(client, request).try_next().await?.is_some())
    }

    fn request(self) -> ListObjectVersionsRequest {
        let (Self::Key(prefix) | Self::Prefix(prefix)) = self;
        let is_exact = matches!(self, Self::Key(_));
        ListObjectVersionsRequest { prefix: prefix.to_owned(), is_exact, ..Default::default() }
    }
}

fn list(client: &Client, first: ListObjectVersionsRequest) -> Versions<'_> {
    let pages = stream::try_unfold(Some(first), move |request| async move {
        let Some(request) = request else { return Ok::<_, ClientError>(None) };
        let is_optional = request.only_recorded && request.start_after.is_none();
        let page = match client.list_object_versions(request.clone()).await {
            Err(ClientError::AccessDenied { .. }) if is_optional => return Ok(None),
            page => page?,
        };
        let next = page.continue_after.map(|last| ListObjectVersionsRequest { start_after: Some(last), ..request });
        Ok(Some((stream::iter(page.versions).map(Ok), next)))
    });
    pages.try_flatten().boxed()
}

/// Returns the version or delete marker `id` of `key`, or the latest. Needs the right to list, but not to read.
pub async fn listed_version(client: &Client, key: &Key, id: Option<VersionId>) -> Result<ListedVersion, Failure> {
    let mut versions = VersionsOf::Key(key.as_str()).all(client);
    while let Some(listed) = versions.try_next().await? {
        if id.is_none_or(|id| id == listed.version.id()) {
            return Ok(listed);
        }
    }
    Err(id.map_or_else(|| ClientError::KeyNotFound { key: key.to_string() }.into(), no_such_version))
}

/// Looks up the contents of the version `id` of `key`.
pub async fn find_version(client: &Client, key: &Key, id: VersionId) -> Result<Arc<FoundBlob>, Failure> {
    match client.look_up_object_version(key, Some(id)).await? {
        VersionLookup::Found(found, _) => Ok(Arc::new(found)),
        VersionLookup::DeleteMarker(_) => Err(delete_marker(id)),
        VersionLookup::Missing => Err(no_such_version(id)),
    }
}

pub fn no_such_version(id: VersionId) -> Failure {
    Failure::NotFound(format!("the key has no version {id} (see cairn versions)"))
}

pub fn delete_marker(id: VersionId) -> Failure {
    Failure::NotFound(format!("{id} is a delete marker; pass another --version-id (see cairn versions)"))
}
