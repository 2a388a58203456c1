//! The dates by which restored retentions and lifecycle rules are judged. Any clock may be wrong.

use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cairn_client::{Client, ClientError, ClusterDate};

/// Difference up to which this host's clock agrees with the cluster's date.
const CLOCK_TOLERANCE: Duration = Duration::from_mins(5);

/// Returns the cluster's date, or the start of 1970 if the access key may not list `key`.
async fn known_date(client: &Client, key: &str) -> Result<ClusterDate, ClientError> {
    match client.cluster_date(key).await {
        Err(ClientError::AccessDenied { .. }) => Ok(ClusterDate::default()),
        date => date,
    }
}

/// Returns the time since 1970 up to which a retention of `key` has ended, even if the masters' clock is ahead.
pub(super) async fn retention_date(client: &Client, key: &str) -> Result<Duration, ClientError> {
    Ok(Duration::from_millis(known_date(client, key).await?.confirmed_ms))
}

/// Returns the times since 1970 at which a retention has ended for the cluster, but not by the `local` clock. Masters
/// whose clock has always been ahead cannot notice that themselves.
pub(super) async fn disputed_dates(
    client: &Client,
    bucket: Option<&String>,
    local: SystemTime,
) -> Result<Range<Duration>, ClientError> {
    let Some(bucket) = bucket else { return Ok(Range::default()) };
    Ok(local.duration_since(UNIX_EPOCH).unwrap_or_default() + CLOCK_TOLERANCE..retention_date(client, bucket).await?)
}

/// Returns the date up to which a lifecycle rule of `bucket` is past: the later of `local` and the cluster's date.
///
/// # Errors
/// Fails if no master responds.
pub async fn lifecycle_date(client: &Client, bucket: &str, local: SystemTime) -> Result<SystemTime, ClientError> {
    Ok(local.max(UNIX_EPOCH + Duration::from_millis(known_date(client, bucket).await?.now_ms)))
}
