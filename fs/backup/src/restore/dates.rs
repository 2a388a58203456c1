//! The dates by which restored retentions and lifecycle rules are judged. The local clock may be wrong.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cairn_client::{Client, ClientError};
use cairn_proto::wire::ListObjectVersionsRequest;

/// Returns the cluster's date as the time since 1970, or `None` if the masters are too old to report it or the access
/// key may not list `key`.
pub(super) async fn cluster_date(client: &Client, key: &str) -> Result<Option<Duration>, ClientError> {
    let request = ListObjectVersionsRequest { prefix: key.to_owned(), is_exact: true, limit: 1, ..Default::default() };
    match client.list_object_versions(request).await {
        Err(ClientError::AccessDenied { .. }) => Ok(None),
        page => Ok(page?.map(|page| Duration::from_millis(page.now_ms))),
    }
}

/// Returns the date up to which a lifecycle rule of `bucket` is past: the later of `local` and the cluster's date.
///
/// # Errors
/// Fails if no master responds.
pub async fn lifecycle_date(client: &Client, bucket: &str, local: SystemTime) -> Result<SystemTime, ClientError> {
    Ok(local.max(UNIX_EPOCH + cluster_date(client, bucket).await?.unwrap_or_default()))
}
