//! Restores the versioning and object lock of buckets, which must precede their objects.
//!
//! Neither setting can be removed again, and both affect keys that are not in the backup. So only an empty bucket gets
//! them without `--overwrite`.

use std::collections::BTreeMap;

use cairn_client::{Client, ClientError};
use cairn_proto::records::{Attributes, CLOSED_MODE, DEFAULT_OWNER, Key, VersioningMode, prefix_pattern};
use cairn_report::Failure;

use super::parents::close_if_absent;
use super::restorer::{RestoreOutcome, Restorer};
use crate::list::saved_version::SavedBucket;

const CONFLICT_MESSAGE: &str =
    "the bucket's versioning or object lock differs from the backup; set it with --overwrite";

/// Gives the bucket its saved settings. `is_selected` is false for a mere parent of the selected keys. Returns an
/// outcome only for a conflict.
pub(super) async fn restore_bucket(
    restorer: &Restorer<'_>,
    saved: &SavedBucket,
    is_selected: bool,
) -> Result<Option<RestoreOutcome>, Failure> {
    if restorer.options.no_bucket_settings {
        return Ok(None);
    }
    let (client, marker) = (restorer.client, Key::try_from(saved.key.as_str())?);
    let current = match client.bucket_settings(&marker, &SavedBucket::KINDS).await {
        Ok(found) => found.settings,
        Err(ClientError::KeyNotFound { .. }) => {
            let (uid, gid) = (DEFAULT_OWNER, DEFAULT_OWNER);
            let closed = Attributes { mode: CLOSED_MODE, uid, gid, mtime_seconds: 0, mtime_nanoseconds: 0 };
            close_if_absent(restorer, &saved.key, closed).await?;
            Vec::new()
        }
        Err(ClientError::AccessDenied { .. }) if !is_selected => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    for setting in saved.settings().iter().filter(|setting| !current.contains(setting)) {
        let is_missing = current.iter().all(|other| other.kind != setting.kind);
        let may_set = (is_selected && restorer.overwrite) || (is_missing && is_empty(client, &marker).await?);
        if !may_set {
            return Ok(is_selected.then_some(RestoreOutcome::Conflict(CONFLICT_MESSAGE)));
        }
        client.set_bucket_setting(&marker, setting, None).await?;
        let (key, kind) = (&saved.key, setting.kind().name());
        (restorer.notify)(format_args!("backup restore: {key:?}: {kind} is now {}", setting.document));
    }
    Ok(None)
}

/// Returns whether the bucket is known to have no key but its marker.
async fn is_empty(client: &Client, marker: &Key) -> Result<bool, ClientError> {
    match client.list(&prefix_pattern(marker.as_str()), Some(marker), 1).await {
        Err(ClientError::AccessDenied { .. }) => Ok(false),
        page => Ok(page?.keys.is_empty()),
    }
}

/// Returns the mode that each of the `markers` has in the cluster.
pub(super) async fn read_modes(
    client: &Client,
    markers: impl Iterator<Item = String>,
) -> Result<BTreeMap<String, Option<VersioningMode>>, Failure> {
    let mut modes = BTreeMap::new();
    for marker in markers {
        let mode = match client.bucket_versioning(&Key::try_from(marker.as_str())?).await {
            Ok(found) => found.mode,
            Err(ClientError::KeyNotFound { .. }) => None,
            // A restore is most cautious in this mode. The masters refuse imports if the bucket has no versioning.
            Err(ClientError::AccessDenied { .. }) => Some(VersioningMode::Suspended),
            Err(error) => return Err(error.into()),
        };
        modes.insert(marker, mode);
    }
    Ok(modes)
}
