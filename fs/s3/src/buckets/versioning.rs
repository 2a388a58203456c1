//! The operations on a bucket's versioning and object lock.

use cairn_proto::records::VersioningMode;
use cairn_proto::wire::BucketSetting;
use s3s::dto::{self, BucketVersioningStatus, MFADelete};
use s3s::{S3Request, S3Response, S3Result, s3_error};

use crate::model::lock;
use crate::model::names::bucket_marker;
use crate::store::{Caller, Store};

pub(crate) async fn get(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::GetBucketVersioningInput>,
) -> S3Result<S3Response<dto::GetBucketVersioningOutput>> {
    let marker = bucket_marker(&request.input.bucket)?;
    caller.require_to_see(marker.as_str())?;
    let status = store.versioning(&marker).await?.mode.map(|mode| match mode {
        VersioningMode::Enabled => BucketVersioningStatus::ENABLED,
        VersioningMode::Suspended => BucketVersioningStatus::SUSPENDED,
    });
    let status = status.map(BucketVersioningStatus::from_static);
    Ok(S3Response::new(dto::GetBucketVersioningOutput { mfa_delete: None, status }))
}

pub(crate) async fn put(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::PutBucketVersioningInput>,
) -> S3Result<S3Response<dto::PutBucketVersioningOutput>> {
    let dto::VersioningConfiguration { mfa_delete, status } = request.input.versioning_configuration;
    if mfa_delete.is_some_and(|status| status.as_str() != MFADelete::DISABLED) {
        return Err(s3_error!(NotImplemented, "MFA delete is not supported; use object lock"));
    }
    let mode = match status.as_ref().map(BucketVersioningStatus::as_str) {
        Some(BucketVersioningStatus::ENABLED) => VersioningMode::Enabled,
        Some(BucketVersioningStatus::SUSPENDED) => VersioningMode::Suspended,
        Some(_) => return Err(s3_error!(MalformedXML, "the Status must be Enabled or Suspended")),
        None => return Err(s3_error!(IllegalVersioningConfigurationException, "the configuration needs a Status")),
    };
    store.change_setting(caller, &bucket_marker(&request.input.bucket)?, &BucketSetting::from(mode)).await?;
    Ok(S3Response::new(dto::PutBucketVersioningOutput::default()))
}

pub(crate) async fn get_lock(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::GetObjectLockConfigurationInput>,
) -> S3Result<S3Response<dto::GetObjectLockConfigurationOutput>> {
    let marker = bucket_marker(&request.input.bucket)?;
    caller.require_to_see(marker.as_str())?;
    let Some(setting) = store.versioning(&marker).await?.lock else {
        return Err(s3_error!(ObjectLockConfigurationNotFoundError, "the bucket has no object lock"));
    };
    let object_lock_configuration = Some(lock::setting_to_s3(setting));
    Ok(S3Response::new(dto::GetObjectLockConfigurationOutput { object_lock_configuration }))
}

pub(crate) async fn put_lock(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::PutObjectLockConfigurationInput>,
) -> S3Result<S3Response<dto::PutObjectLockConfigurationOutput>> {
    let setting = lock::setting_of(request.input.object_lock_configuration.unwrap_or_default())?;
    store.change_setting(caller, &bucket_marker(&request.input.bucket)?, &BucketSetting::from(setting)).await?;
    Ok(S3Response::new(dto::PutObjectLockConfigurationOutput::default()))
}
