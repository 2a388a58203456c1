//! The operations on the rules that send a bucket's events to webhooks.

use std::collections::BTreeSet;

use cairn_client::ClientError;
use cairn_proto::records::NotificationRule;
use cairn_proto::wire::{BucketSettingKind, Queue};
use s3s::{S3Error, S3Request, S3Response, S3Result, dto, s3_error};

use crate::error::to_s3;
use crate::model::names::bucket_marker;
use crate::model::notification::{configuration_of, rules_of};
use crate::store::{Caller, Store};

pub(crate) async fn get(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::GetBucketNotificationConfigurationInput>,
) -> S3Result<S3Response<dto::GetBucketNotificationConfigurationOutput>> {
    let document = store.read_setting(caller, &request.input.bucket, BucketSettingKind::Notification).await?;
    let rules = NotificationRule::parse_all(&document.unwrap_or_default()).map_err(S3Error::internal_error)?;
    let queue_configurations = Some(rules.into_iter().map(configuration_of).collect());
    Ok(S3Response::new(dto::GetBucketNotificationConfigurationOutput { queue_configurations, ..Default::default() }))
}

pub(crate) async fn put(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::PutBucketNotificationConfigurationInput>,
) -> S3Result<S3Response<dto::PutBucketNotificationConfigurationOutput>> {
    let marker = bucket_marker(&request.input.bucket)?;
    // The rights come first, because the other errors reveal which webhooks exist.
    caller.require_to_set(&NotificationRule::setting(&[]), marker.as_str())?;
    store.require_bucket(&marker).await?;
    let rules = rules_of(request.input.notification_configuration, &store.options.webhooks)?;
    let setting = NotificationRule::setting(&rules);
    // A request that is refused must create no queue.
    setting.check(marker.as_str()).map_err(|refusal| s3_error!(InvalidArgument, "{refusal}"))?;
    for target in rules.iter().map(|rule| &rule.target).collect::<BTreeSet<_>>() {
        match store.client.create_queue(&Queue::for_webhook(target), false).await {
            Ok(()) | Err(ClientError::KeyExists { .. }) => {}
            Err(error @ ClientError::Refused { .. }) => return Err(s3_error!(NotImplemented, "{error}")),
            Err(error) => return Err(to_s3(error)),
        }
    }
    store.change_setting(caller, &marker, &setting).await?;
    Ok(S3Response::new(dto::PutBucketNotificationConfigurationOutput::default()))
}
