//! Restores the notification rules of buckets. They follow all files, so that the restore itself sends no events.

use cairn_client::{Client, ClientError};
use cairn_proto::records::{Key, NotificationRule};
use cairn_proto::wire::{BucketSetting, BucketSettingKind, Queue};
use cairn_report::Failure;

use super::restorer::{RestoreOutcome, Restorer};

const CONFLICT_MESSAGE: &str = "the bucket has other notification rules; replace them with --overwrite";

/// Gives the bucket with `marker` its `saved` rules. Returns an outcome only for a conflict.
///
/// A bucket without rules gets them even without `--overwrite`, so that a repeated restore completes an interrupted one.
pub(super) async fn restore_rules(
    restorer: &Restorer<'_>,
    marker: &str,
    saved: &BucketSetting,
) -> Result<Option<RestoreOutcome>, Failure> {
    let (client, key) = (restorer.client, Key::try_from(marker)?);
    let current = client.bucket_settings(&key, &[BucketSettingKind::Notification]).await?;
    match current.settings.first() {
        Some(current) if current == saved => return Ok(None),
        Some(_) if !restorer.overwrite => return Ok(Some(RestoreOutcome::Conflict(CONFLICT_MESSAGE))),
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
