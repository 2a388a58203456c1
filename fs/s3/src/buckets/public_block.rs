//! The operations on a bucket's public access block.

use cairn_proto::records::PublicBlock;
use cairn_proto::wire::BucketSettingKind;
use http::StatusCode;
use s3s::{S3Request, S3Response, S3Result, dto};

use crate::error::custom;
use crate::model::names::bucket_marker;
use crate::store::{Caller, Store};

/// Returns the bucket's block. Without one, it reports the cluster setting `public_access = off` as a full block.
pub(crate) async fn get(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::GetPublicAccessBlockInput>,
) -> S3Result<S3Response<dto::GetPublicAccessBlockOutput>> {
    let marker = store.require_visible(caller, &request.input.bucket).await?;
    let found = store.settings(&marker, &[BucketSettingKind::PublicAccessBlock]).await?;
    if found.settings.is_empty() && found.allows_public_access {
        let code = "NoSuchPublicAccessBlockConfiguration";
        return Err(custom(code, StatusCode::NOT_FOUND, "public access is not blocked"));
    }
    let is_on = |switch: PublicBlock| found.settings.is_empty() || switch.applies(&found.settings);
    let block = dto::PublicAccessBlockConfiguration {
        block_public_acls: Some(is_on(PublicBlock::NewAcls)),
        ignore_public_acls: Some(is_on(PublicBlock::Acls)),
        block_public_policy: Some(is_on(PublicBlock::NewPolicy)),
        restrict_public_buckets: Some(is_on(PublicBlock::Policy)),
    };
    Ok(S3Response::new(dto::GetPublicAccessBlockOutput { public_access_block_configuration: Some(block) }))
}

pub(crate) async fn put(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::PutPublicAccessBlockInput>,
) -> S3Result<S3Response<dto::PutPublicAccessBlockOutput>> {
    let block = request.input.public_access_block_configuration;
    let switches = [
        (PublicBlock::NewAcls, block.block_public_acls),
        (PublicBlock::Acls, block.ignore_public_acls),
        (PublicBlock::NewPolicy, block.block_public_policy),
        (PublicBlock::Policy, block.restrict_public_buckets),
    ];
    let setting = PublicBlock::setting(switches.into_iter().filter_map(|(switch, is_on)| is_on?.then_some(switch)));
    store.change_setting(caller, &bucket_marker(&request.input.bucket)?, &setting).await?;
    Ok(S3Response::new(dto::PutPublicAccessBlockOutput::default()))
}

pub(crate) async fn delete(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::DeletePublicAccessBlockInput>,
) -> S3Result<S3Response<dto::DeletePublicAccessBlockOutput>> {
    store.write_setting(caller, &request.input.bucket, BucketSettingKind::PublicAccessBlock, None).await?;
    Ok(S3Response::new(dto::DeletePublicAccessBlockOutput::default()))
}
