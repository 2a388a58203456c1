//! The operations on buckets.

pub(super) mod absent;
pub(super) mod access;
pub(super) mod encryption;
pub(super) mod expiry;
pub(super) mod lifecycle;
pub(super) mod notification;
pub(super) mod public_block;
pub(super) mod tags;
pub(super) mod versioning;

use cairn_client::{ClientError, DirectoryChange, Precondition, UserAttributes};
use cairn_proto::records::{ChangeTime, DELIMITER, KEY_LIMIT_BYTES, LockSetting, VersioningMode};
use cairn_proto::security::Right;
use cairn_proto::wire::{BucketSetting, PublicAction};
use s3s::dto::{
    Bucket, CreateBucketInput, CreateBucketOutput, DeleteBucketInput, DeleteBucketOutput, GetBucketLocationInput,
    GetBucketLocationOutput, HeadBucketInput, HeadBucketOutput, ListBucketsInput, ListBucketsOutput,
};
use s3s::path::check_bucket_name;
use s3s::{S3ErrorCode, S3Request, S3Response, S3Result, s3_error};

use super::error::no_such_bucket;
use super::model::names::bucket_marker;
use super::model::object::{owner, timestamp};
use super::store::{Caller, Contents, Store, WritePlan};
use super::uploads::expiry::abort_uploads_of;
use crate::error::to_s3;

/// S3's first region has no location constraint, and creating an existing bucket succeeds there.
const FIRST_REGION: &str = "us-east-1";
/// Maximum number of buckets in one response, as in S3.
const BUCKETS_LIMIT: usize = 10_000;

pub(super) async fn create(
    store: &Store,
    caller: &Caller,
    request: S3Request<CreateBucketInput>,
) -> S3Result<S3Response<CreateBucketOutput>> {
    let CreateBucketInput { bucket, create_bucket_configuration, object_lock_enabled_for_bucket, .. } = request.input;
    let (marker, region) = (bucket_marker(&bucket)?, store.options.region.as_str());
    let configuration = create_bucket_configuration.unwrap_or_default();
    if configuration.bucket.is_some() || configuration.location.is_some() {
        return Err(s3_error!(NotImplemented, "directory buckets are not supported"));
    }
    let setting = access::initial_setting(&marker, &request.headers)?;
    let public_acl = setting.as_ref().filter(|setting| !setting.grants.is_empty());
    let lock_settings: Vec<BucketSetting> = match object_lock_enabled_for_bucket {
        Some(true) => vec![VersioningMode::Enabled.into(), LockSetting::default().into()],
        _ => Vec::new(),
    };
    // Some clients create the bucket before every upload, even with rights on only a part of it.
    caller.require_to_see(marker.as_str())?;
    let mut is_new = store.client.entry(&marker).await.map_err(to_s3)?.is_none();
    if is_new {
        caller.require(Right::Write, marker.as_str())?;
        lock_settings.iter().try_for_each(|setting| caller.require_to_set(setting, marker.as_str()))?;
        if let Some(acl) = public_acl {
            caller.require_to_set(acl, marker.as_str())?;
            store.require_public_access().await?;
        }
        let empty = Contents::Written(store.client.writer(marker.clone(), Precondition::None, None).into());
        let plan = WritePlan::internal(caller, &marker, marker.clone());
        match plan.commit(store, empty, None, UserAttributes::default()).await {
            Err(error) if *error.code() == S3ErrorCode::OperationAborted => is_new = false,
            committed => drop(committed?),
        }
    }
    if is_new {
        for setting in &lock_settings {
            store.change_setting(caller, &marker, setting).await?;
        }
    } else if !lock_settings.is_empty() && store.versioning(&marker).await?.lock.is_none() {
        // This may be the retry of an interrupted creation, and clients treat `BucketAlreadyOwnedByYou` as success.
        return Err(s3_error!(
            InvalidBucketState,
            "the bucket exists without object lock; enable versioning, and then object lock"
        ));
    }
    if let Some(setting) = setting.as_ref().filter(|_| is_new) {
        store.change_setting(caller, &marker, setting).await?;
    }
    if !is_new && (region != FIRST_REGION || public_acl.is_some()) {
        return Err(s3_error!(BucketAlreadyOwnedByYou, "the bucket already exists"));
    }
    Ok(S3Response::new(CreateBucketOutput { location: Some(format!("/{bucket}")) }))
}

/// Deletes a bucket if it has no objects or versions, and aborts its uploads.
pub(super) async fn delete(
    store: &Store,
    caller: &Caller,
    request: S3Request<DeleteBucketInput>,
) -> S3Result<S3Response<DeleteBucketOutput>> {
    let marker = bucket_marker(&request.input.bucket)?;
    caller.require(Right::Delete, marker.as_str())?;
    store.require_bucket(&marker).await?;
    match store.client.remove_directory(&marker).await {
        Ok(DirectoryChange::Done) => {
            abort_uploads_of(store, &request.input.bucket).await;
            Ok(S3Response::new(DeleteBucketOutput {}))
        }
        Ok(_) => {
            Err(s3_error!(BucketNotEmpty, "the bucket has objects, versions or delete markers; delete them first"))
        }
        Err(ClientError::KeyNotFound { .. }) => Err(no_such_bucket()),
        Err(error) => Err(to_s3(error)),
    }
}

pub(super) async fn head(
    store: &Store,
    caller: &Caller,
    request: S3Request<HeadBucketInput>,
) -> S3Result<S3Response<HeadBucketOutput>> {
    require_visible(store, caller, &request.input.bucket, PublicAction::List).await?;
    Ok(S3Response::new(HeadBucketOutput { bucket_region: Some(store.options.region.clone()), ..Default::default() }))
}

pub(super) async fn location(
    store: &Store,
    caller: &Caller,
    request: S3Request<GetBucketLocationInput>,
) -> S3Result<S3Response<GetBucketLocationOutput>> {
    require_visible(store, caller, &request.input.bucket, PublicAction::Locate).await?;
    let region = Some(store.options.region.clone()).filter(|region| region != FIRST_REGION);
    Ok(S3Response::new(GetBucketLocationOutput { location_constraint: region.map(Into::into) }))
}

/// Lists the buckets in which the caller has any right.
pub(super) async fn list(
    store: &Store,
    caller: &Caller,
    request: S3Request<ListBucketsInput>,
) -> S3Result<S3Response<ListBucketsOutput>> {
    let ListBucketsInput { bucket_region, continuation_token, max_buckets, prefix } = request.input;
    let limit = max_buckets.map_or(Ok(BUCKETS_LIMIT), usize::try_from).ok();
    let limit = limit.filter(|limit| (1..=BUCKETS_LIMIT).contains(limit));
    let limit = limit.ok_or_else(|| s3_error!(InvalidArgument, "max-buckets must be between 1 and {BUCKETS_LIMIT}"))?;
    let mut after = continuation_token.filter(|name| !name.is_empty()).as_deref().map(bucket_marker).transpose()?;
    let (region, start) = (&store.options.region, prefix.as_deref().unwrap_or_default());
    let can_match = start.len() < KEY_LIMIT_BYTES && !start.contains([DELIMITER, '\0']);
    let mut has_more = can_match && bucket_region.is_none_or(|wanted| wanted == *region);
    let mut buckets = Vec::new();
    while has_more && buckets.len() <= limit {
        let page = store.client.view().list_directory(start, after.as_ref(), 0).await.map_err(to_s3)?;
        for (key, directory) in page.directories.iter().filter(|(key, _)| caller.sees(key.as_str())) {
            let name = key.as_str().strip_suffix(DELIMITER).filter(|name| check_bucket_name(name));
            let Some((name, marker)) = name.zip(directory.marker) else { continue };
            // A mount changes the marker's times, but not its blob.
            let creation_date = Some(timestamp(ChangeTime::of_blob(marker.entry.blob).0 / 1_000_000_000));
            buckets.push(Bucket { bucket_region: Some(region.clone()), creation_date, name: Some(name.to_owned()) });
        }
        after = page.continue_after;
        has_more = after.is_some();
    }
    let continuation_token = if buckets.len() > limit { buckets[limit - 1].name.clone() } else { None };
    buckets.truncate(limit);
    Ok(S3Response::new(ListBucketsOutput { buckets: Some(buckets), continuation_token, owner: Some(owner()), prefix }))
}

/// Fails unless the bucket exists, and the caller has any right in it or everyone may do `action` on it.
async fn require_visible(store: &Store, caller: &Caller, bucket: &str, action: PublicAction) -> S3Result {
    let marker = bucket_marker(bucket)?;
    store.unless_public(caller.require_to_see(marker.as_str()), &marker, action, marker.as_str()).await?;
    store.require_bucket(&marker).await
}
