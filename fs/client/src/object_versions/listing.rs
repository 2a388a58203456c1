use cairn_proto::records::{Key, StampedEntry};
use cairn_proto::wire;
use cairn_proto::wire::object_versions_client::ObjectVersionsClient;

use crate::client::Client;
use crate::error::ClientError;

/// One page of versions, by key and then newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct VersionListing {
    pub versions: Vec<ListedVersion>,
    pub directories: Vec<String>,
    /// `start_after` for the next page; `None` on the last page.
    pub continue_after: Option<wire::VersionCursor>,
    pub date: ClusterDate,
}

/// The date by the masters' clock, in milliseconds since 1970.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[doc(hidden)]
#[non_exhaustive]
pub struct ClusterDate {
    pub now_ms: u64,
    /// The date without its unconfirmed steps forward, which may come from a wrong clock.
    pub confirmed_ms: u64,
}

/// A version or a delete marker of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(hidden)]
pub struct ListedVersion {
    pub key: Key,
    pub version: wire::ObjectVersion,
    /// `None` for a delete marker.
    pub entry: Option<StampedEntry>,
}

impl TryFrom<wire::ListedVersion> for ListedVersion {
    type Error = ClientError;

    fn try_from(wire::ListedVersion { key, version, entry }: wire::ListedVersion) -> Result<Self, ClientError> {
        let version = version.filter(|version| version.is_delete_marker == entry.is_none());
        Ok(Self {
            key: Key::try_from(key).map_err(ClientError::invalid_response)?,
            version: version.ok_or_else(|| ClientError::invalid_response("a listed version is incomplete"))?,
            entry: entry.map(StampedEntry::try_from).transpose().map_err(ClientError::invalid_response)?,
        })
    }
}

#[doc(hidden)]
impl Client {
    /// Lists one page of versions.
    pub async fn list_object_versions(
        &self,
        request: wire::ListObjectVersionsRequest,
    ) -> Result<VersionListing, ClientError> {
        let request = wire::ListObjectVersionsRequest { min_applied_index: self.observed_index(), ..request };
        let page = self
            .connection
            .overview("list object versions", ObjectVersionsClient::LIST_OBJECT_VERSIONS, request)
            .await?;
        self.connection.open_segments.observe_index(page.applied_index);
        Ok(VersionListing {
            versions: page.versions.into_iter().map(ListedVersion::try_from).collect::<Result<_, _>>()?,
            directories: page.directories,
            continue_after: page.continue_after,
            date: ClusterDate { now_ms: page.now_ms, confirmed_ms: page.confirmed_now_ms },
        })
    }

    /// Returns the cluster's date. Needs the right to list `key`.
    pub async fn cluster_date(&self, key: &str) -> Result<ClusterDate, ClientError> {
        let request =
            wire::ListObjectVersionsRequest { prefix: key.to_owned(), is_exact: true, limit: 1, ..Default::default() };
        Ok(self.list_object_versions(request).await?.date)
    }
}
