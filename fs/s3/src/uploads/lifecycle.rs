//! `CreateMultipartUpload` and `AbortMultipartUpload`.

use std::time::SystemTime;

use cairn_client::{ClientError, Precondition};
use s3s::dto::{
    AbortMultipartUploadInput, AbortMultipartUploadOutput, ChecksumType, CreateMultipartUploadInput,
    CreateMultipartUploadOutput, Timestamp,
};
use s3s::{S3Request, S3Response, S3Result, s3_error};

use super::upload::{Upload, UploadRecord, delete_parts, layout_for_parts};
use crate::error::{no_such_upload, past_date, to_s3};
use crate::model::checksum::ChecksumScheme;
use crate::model::conditions::WriteCondition;
use crate::model::names::{ObjectName, UploadId};
use crate::model::properties::{COMPLETION_BYTES, Properties};
use crate::model::{acl, lock};
use crate::store::{Caller, Contents, Store, WritePlan};

pub(crate) async fn create(
    store: &Store,
    caller: &Caller,
    request: S3Request<CreateMultipartUploadInput>,
) -> S3Result<S3Response<CreateMultipartUploadOutput>> {
    let S3Request { input, headers, .. } = request;
    let (name, id) = (ObjectName::new(&input.bucket, &input.key)?, UploadId::generate());
    let key = name.upload(id)?;
    let checksum = match (input.checksum_algorithm, input.checksum_type.as_ref().map(ChecksumType::as_str)) {
        (Some(algorithm), kind) => Some(ChecksumScheme::new(algorithm.as_str(), kind)?),
        (None, Some(_)) => return Err(s3_error!(InvalidRequest, "x-amz-checksum-type needs x-amz-checksum-algorithm")),
        (None, None) => None,
    };
    // Refuse an upload that could not be completed before its parts are sent.
    let (condition, lock) = (WriteCondition::of_request(&headers)?, lock::of_request(&headers)?);
    let lock = WritePlan::object(store, caller, &name, &condition, lock).await?.lock();
    let end = lock.and_then(|lock| lock.retention).map(lock::end_of);
    if end.is_some_and(|end| end <= Timestamp::from(SystemTime::now())) {
        return Err(past_date());
    }
    let layout = layout_for_parts(store.client.layout_for(&name.key).await.map_err(to_s3)?);
    let properties = Properties::of_request(&headers, COMPLETION_BYTES)?;
    let record = UploadRecord { headers: properties.headers, tags: properties.tags, checksum, layout, lock };
    let empty = Contents::Written(store.client.writer(key.clone(), Precondition::None, None).into());
    // The record carries the ACL of the future object, because a mount could edit an attribute.
    let plan = WritePlan::internal(caller, &name.marker, key);
    let plan = plan.publishing(store, caller, &name, acl::is_public(&headers)?).await?;
    plan.commit(store, empty, None, record.encode()?).await?;
    Ok(S3Response::new(CreateMultipartUploadOutput {
        bucket: Some(input.bucket),
        key: Some(input.key),
        upload_id: Some(id.to_string()),
        checksum_algorithm: checksum.map(|scheme| scheme.algorithm.to_s3()),
        checksum_type: checksum.map(|scheme| ChecksumType::from_static(scheme.kind())),
        ..Default::default()
    }))
}

pub(crate) async fn abort(
    store: &Store,
    caller: &Caller,
    request: S3Request<AbortMultipartUploadInput>,
) -> S3Result<S3Response<AbortMultipartUploadOutput>> {
    let input = request.input;
    let upload = Upload::new(caller, &input.bucket, &input.key, &input.upload_id)?;
    store.require_bucket(&upload.name.marker).await?;
    match store.client.delete(&upload.key, Precondition::None).await {
        Err(ClientError::KeyNotFound { .. }) => return Err(no_such_upload()),
        deleted => deleted.map_err(to_s3)?,
    }
    clean_up(store, upload.id).await;
    Ok(S3Response::new(AbortMultipartUploadOutput::default()))
}

/// Deletes the parts of an upload that has ended. If that fails, the masters or the expiry delete them.
pub(super) async fn clean_up(store: &Store, id: UploadId) {
    if let Err(error) = delete_parts(store, id).await {
        tracing::warn!(%error, upload = %id, "cannot delete the parts of an ended upload; they will be deleted later");
    }
}
