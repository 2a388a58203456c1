//! The operations on the retention and the legal hold of a version.

use cairn_client::LockChange;
use cairn_proto::security::Right;
use cairn_proto::wire::ObjectLock;
use s3s::dto::{self, ObjectLockLegalHoldStatus};
use s3s::{S3Request, S3Response, S3Result, s3_error};

use crate::error::to_s3;
use crate::model::lock;
use crate::model::names::ObjectName;
use crate::model::version::require_found;
use crate::store::{Caller, Store, explain_version_change};

pub(crate) async fn get_retention(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::GetObjectRetentionInput>,
) -> S3Result<S3Response<dto::GetObjectRetentionOutput>> {
    let input = request.input;
    let name = ObjectName::of_version(&input.bucket, &input.key, input.version_id.as_deref())?;
    let retention = read(store, caller, &name).await?.retention;
    let retention =
        retention.ok_or_else(|| s3_error!(NoSuchObjectLockConfiguration, "the version has no retention"))?;
    Ok(S3Response::new(dto::GetObjectRetentionOutput { retention: Some(lock::retention_to_s3(retention)) }))
}

pub(crate) async fn put_retention(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::PutObjectRetentionInput>,
) -> S3Result<S3Response<dto::PutObjectRetentionOutput>> {
    let input = request.input;
    let name = ObjectName::of_version(&input.bucket, &input.key, input.version_id.as_deref())?;
    let change = LockChange::Retention(lock::retention_of(&input.retention.unwrap_or_default())?);
    // Some clients always ask for the bypass, which an extension does not need.
    let bypasses = input.bypass_governance_retention == Some(true) && caller.may_manage_versions(&name.key);
    write(store, caller, &name, change, bypasses).await?;
    Ok(S3Response::new(dto::PutObjectRetentionOutput::default()))
}

pub(crate) async fn get_hold(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::GetObjectLegalHoldInput>,
) -> S3Result<S3Response<dto::GetObjectLegalHoldOutput>> {
    let input = request.input;
    let name = ObjectName::of_version(&input.bucket, &input.key, input.version_id.as_deref())?;
    let is_held = read(store, caller, &name).await?.legal_hold;
    let is_held = is_held.ok_or_else(|| s3_error!(NoSuchObjectLockConfiguration, "the version has no legal hold"))?;
    let status = Some(ObjectLockLegalHoldStatus::from_static(lock::hold_name(is_held)));
    Ok(S3Response::new(dto::GetObjectLegalHoldOutput { legal_hold: Some(dto::ObjectLockLegalHold { status }) }))
}

pub(crate) async fn put_hold(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::PutObjectLegalHoldInput>,
) -> S3Result<S3Response<dto::PutObjectLegalHoldOutput>> {
    let input = request.input;
    let name = ObjectName::of_version(&input.bucket, &input.key, input.version_id.as_deref())?;
    let is_held = input.legal_hold.and_then(|hold| lock::parse_hold(hold.status?.as_str()));
    let is_held = is_held.ok_or_else(|| s3_error!(MalformedXML, "a legal hold needs the Status ON or OFF"))?;
    caller.require_to_manage_versions(&name.key)?;
    write(store, caller, &name, LockChange::LegalHold(is_held), false).await?;
    Ok(S3Response::new(dto::PutObjectLegalHoldOutput::default()))
}

async fn read(store: &Store, caller: &Caller, name: &ObjectName) -> S3Result<ObjectLock> {
    caller.require_to_see(name.marker.as_str())?;
    store.require_object_lock(&name.marker).await?;
    caller.require(Right::Read, name.key.as_str())?;
    let (_, version) =
        require_found(store.client.version_attributes(&name.key, name.version).await.map_err(to_s3)?, name.version)?;
    Ok(version.and_then(|version| version.lock).unwrap_or_default())
}

async fn write(store: &Store, caller: &Caller, name: &ObjectName, change: LockChange, bypasses: bool) -> S3Result {
    caller.require(Right::Write, name.key.as_str())?;
    // The masters' own check does not distinguish a missing bucket.
    store.require_object_lock(&name.marker).await?;
    let changed = store.client.set_object_lock(&name.key, name.version, change, &caller.authority(bypasses)).await;
    changed.map_err(|error| explain_version_change(error, name.version))
}
