//! `GetObjectTagging`, `PutObjectTagging` and `DeleteObjectTagging`.

use cairn_client::{UserAttributeChange, UserAttributeError};
use cairn_proto::records::UserAttributeFault;
use cairn_proto::security::Right;
use s3s::dto::{
    DeleteObjectTaggingInput, DeleteObjectTaggingOutput, GetObjectTaggingInput, GetObjectTaggingOutput,
    PutObjectTaggingInput, PutObjectTaggingOutput,
};
use s3s::{S3Request, S3Response, S3Result, s3_error};

use super::read::find;
use crate::model::names::ObjectName;
use crate::model::properties::{TAGS, attribute_name, tags_of};
use crate::model::tags::{OBJECT_TAGS_LIMIT, Tags};
use crate::store::{Caller, Store};

pub(crate) async fn get(
    store: &Store,
    caller: &Caller,
    request: S3Request<GetObjectTaggingInput>,
) -> S3Result<S3Response<GetObjectTaggingOutput>> {
    let (_, attributes) = find(store, caller, &request.input.bucket, &request.input.key).await?;
    Ok(S3Response::new(GetObjectTaggingOutput { tag_set: tags_of(&attributes).to_s3(), version_id: None }))
}

pub(crate) async fn put(
    store: &Store,
    caller: &Caller,
    request: S3Request<PutObjectTaggingInput>,
) -> S3Result<S3Response<PutObjectTaggingOutput>> {
    let PutObjectTaggingInput { bucket, key, tagging, .. } = request.input;
    let tags = Tags::new(tagging.tag_set, OBJECT_TAGS_LIMIT)?;
    // The tags may have taken long to arrive.
    caller.revalidate(&store.client).await?;
    replace(store, caller, &ObjectName::new(&bucket, &key)?, &tags).await?;
    Ok(S3Response::new(PutObjectTaggingOutput::default()))
}

pub(crate) async fn delete(
    store: &Store,
    caller: &Caller,
    request: S3Request<DeleteObjectTaggingInput>,
) -> S3Result<S3Response<DeleteObjectTaggingOutput>> {
    replace(store, caller, &ObjectName::new(&request.input.bucket, &request.input.key)?, &Tags::default()).await?;
    Ok(S3Response::new(DeleteObjectTaggingOutput::default()))
}

async fn replace(store: &Store, caller: &Caller, name: &ObjectName, tags: &Tags) -> S3Result {
    caller.require(Right::Write, name.key.as_str())?;
    store.require_bucket(&name.marker).await?;
    let change = match tags.count() {
        0 => UserAttributeChange::Remove(attribute_name(TAGS)),
        _ => UserAttributeChange::Set(attribute_name(TAGS), tags.encode().into()),
    };
    match store.client.change_user_attributes(&name.key, 0, &change).await {
        Ok(_) | Err(UserAttributeError::Fault(UserAttributeFault::Missing)) => Ok(()),
        Err(UserAttributeError::Client(error)) => Err(error.into()),
        Err(fault) => Err(s3_error!(MetadataTooLarge, "cannot store the tags: {fault}")),
    }
}
