//! The operations on a bucket's tags.

use cairn_proto::wire::BucketSettingKind;
use s3s::{S3Request, S3Response, S3Result, dto, s3_error};

use crate::model::tags::Tags;
use crate::model::xml;
use crate::store::{Caller, Store};

/// Maximum number of tags of a bucket, as in S3.
const TAGS_LIMIT: usize = 50;

pub(crate) async fn get(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::GetBucketTaggingInput>,
) -> S3Result<S3Response<dto::GetBucketTaggingOutput>> {
    let document = store.read_setting(caller, &request.input.bucket, BucketSettingKind::Tags).await?;
    let document = document.ok_or_else(|| s3_error!(NoSuchTagSet, "the bucket has no tags"))?;
    Ok(S3Response::new(dto::GetBucketTaggingOutput {
        tag_set: xml::decode::<dto::Tagging>(document.as_bytes())?.tag_set,
    }))
}

pub(crate) async fn put(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::PutBucketTaggingInput>,
) -> S3Result<S3Response<dto::PutBucketTaggingOutput>> {
    let tag_set = Tags::new(request.input.tagging.tag_set, TAGS_LIMIT)?.to_s3();
    let document = (!tag_set.is_empty()).then(|| xml::encode(&dto::Tagging { tag_set })).transpose()?;
    store.write_setting(caller, &request.input.bucket, BucketSettingKind::Tags, document).await?;
    Ok(S3Response::new(dto::PutBucketTaggingOutput::default()))
}

pub(crate) async fn delete(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::DeleteBucketTaggingInput>,
) -> S3Result<S3Response<dto::DeleteBucketTaggingOutput>> {
    store.write_setting(caller, &request.input.bucket, BucketSettingKind::Tags, None).await?;
    Ok(S3Response::new(dto::DeleteBucketTaggingOutput::default()))
}
