//! Restores the settings of buckets that precede or follow their objects.
//!
//! Versioning and object lock come first. Neither can be removed again, and both affect keys that are not in the
//! backup, so only an empty bucket gets them without `--overwrite`. Notification rules follow all files, so that the
//! restore itself sends no events.

use std::collections::BTreeMap;

use cairn_client::{Client, ClientError};
use cairn_proto::records::{
    Attributes, CLOSED_MODE, DEFAULT_OWNER, Key, NotificationRule, VersioningMode, prefix_pattern,
};
use cairn_proto::wire::{BucketSetting, BucketSettingKind, Queue};
use cairn_report::Failure;

use super::parents::close_if_absent;
use super::restorer::{RestoreOutcome, Restorer};
use crate::list::saved_version::SavedBucket;

const CONFLICT_MESSAGE: &str =
    "the bucket's versioning or object lock differs from the backup; set it with --overwrite";
const OTHER_RULES_MESSAGE: &str = "the bucket has other notification rules; replace them with --overwrite";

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

/// Gives the bucket with `marker` its `saved` rules. Returns an outcome only for a conflict.
///
/// A bucket without rules gets them even without `--overwrite`, so that a repeated restore completes an
/// interrupted one.
pub(super) async fn restore_rules(
    restorer: &Restorer<'_>,
    marker: &str,
    saved: &BucketSetting,
) -> Result<Option<RestoreOutcome>, Failure> {
    let (client, key) = (restorer.client, Key::try_from(marker)?);
    let current = client.bucket_settings(&key, &[BucketSettingKind::Notification]).await?;
    match current.settings.first() {
        Some(current) if current == saved => return Ok(None),
        Some(_) if !restorer.overwrite => return Ok(Some(RestoreOutcome::Conflict(OTHER_RULES_MESSAGE))),
        _ => {}
    }
    let rules = NotificationRule::parse_all(&saved.document).expect("the reader returns only valid lines");
    let mut targets: Vec<&str> = rules.iter().map(|rule| rule.target.as_str()).collect();
    targets.sort_unstable();
    targets.dedup();
    for target in &targets {
        ensure_queue(client, target).await?;
    }
    client.set_bucket_setting(&key, saved, None).await?;
    (restorer.notify)(format_args!(
        "backup restore: {marker:?}: the restored notification rules report later changes; the gateways need these \
         webhooks: {}",
        targets.join(", ")
    ));
    Ok(None)
}

/// Creates the queue of the webhook `target` if it is missing.
async fn ensure_queue(client: &Client, target: &str) -> Result<(), ClientError> {
    let queue = Queue::for_webhook(target);
    match client.queue(&queue.name).await {
        // An access key may not read the queue of a webhook, so this refusal shows that it exists.
        Ok(_) | Err(ClientError::AccessDenied { .. }) => return Ok(()),
        Err(ClientError::KeyNotFound { .. }) => {}
        Err(error) => return Err(error),
    }
    match client.create_queue(&queue, false).await {
        Err(ClientError::KeyExists { .. }) => Ok(()),
        Err(ClientError::AccessDenied { .. }) => Err(ClientError::Refused {
            what: "restore the rules",
            why: format!(
                "the webhook {target} has no queue; restore again as an administrator, or set the rules through S3"
            ),
        }),
        created => created,
    }
}
