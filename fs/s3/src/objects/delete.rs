//! `DeleteObject` and `DeleteObjects`. Deleting an object that does not exist succeeds.

use cairn_client::{ClientError, Key, Precondition};
use cairn_proto::security::Right;
use s3s::dto::{
    self, DeleteObjectInput, DeleteObjectOutput, DeleteObjectsInput, DeleteObjectsOutput, DeletedObject,
    ObjectIdentifier,
};
use s3s::{S3Request, S3Response, S3Result, s3_error};

use crate::error::precondition_failed;
use crate::model::conditions::WriteCondition;
use crate::model::names::{ObjectName, bucket_marker};
use crate::store::{Caller, Store};

/// Maximum number of objects in one request, as in S3.
const OBJECTS_LIMIT: usize = 1000;

pub(crate) async fn delete_one(
    store: &Store,
    caller: &Caller,
    request: S3Request<DeleteObjectInput>,
) -> S3Result<S3Response<DeleteObjectOutput>> {
    let name = ObjectName::new(&request.input.bucket, &request.input.key)?;
    caller.require(Right::Delete, name.key.as_str())?;
    store.require_bucket(&name.marker).await?;
    let precondition = match WriteCondition::of_request(&request.headers)? {
        WriteCondition::None => Precondition::None,
        condition => {
            caller.require_for(&condition, &name.key)?;
            let Some(current) = store.client.view().entry(&name.key).await? else {
                return Ok(S3Response::new(DeleteObjectOutput::default()));
            };
            condition.check(Some(&current))?;
            Precondition::Blob(current.entry.blob)
        }
    };
    match store.client.delete(&name.key, precondition).await {
        Ok(()) | Err(ClientError::KeyNotFound { .. }) => Ok(S3Response::new(DeleteObjectOutput::default())),
        Err(ClientError::KeyChanged { .. }) => Err(precondition_failed()),
        Err(error) => Err(error.into()),
    }
}

pub(crate) async fn delete_many(
    store: &Store,
    caller: &Caller,
    request: S3Request<DeleteObjectsInput>,
) -> S3Result<S3Response<DeleteObjectsOutput>> {
    let DeleteObjectsInput { bucket, delete, .. } = request.input;
    if delete.objects.len() > OBJECTS_LIMIT {
        return Err(s3_error!(MalformedXML, "one request may delete at most {OBJECTS_LIMIT} objects"));
    }
    let marker = bucket_marker(&bucket)?;
    caller.require_to_see(marker.as_str())?;
    store.require_bucket(&marker).await?;
    // The list may have taken long to arrive.
    caller.revalidate(&store.client).await?;
    let keys: Vec<S3Result<Key>> = delete.objects.iter().map(|object| checked_key(caller, &bucket, object)).collect();
    let allowed: Vec<Key> = keys.iter().flatten().cloned().collect();
    let mut results = store.delete_all(allowed).await.into_iter();
    if let Some(error) = results.as_slice().iter().find_map(|result| result.as_ref().err()) {
        tracing::warn!(%error, bucket, "cannot delete all objects of a request");
    }
    let (mut deleted, mut errors) = (Vec::new(), Vec::new());
    for (ObjectIdentifier { key, version_id, .. }, checked) in delete.objects.into_iter().zip(keys) {
        let key = Some(key);
        match checked.and_then(|_| results.next().expect("each allowed key has a result").map_err(Into::into)) {
            Ok(()) if delete.quiet == Some(true) => {}
            Ok(()) => deleted.push(DeletedObject { key, version_id, ..Default::default() }),
            Err(error) => {
                let (code, message) = (Some(error.code().as_str().to_owned()), error.message().map(str::to_owned));
                errors.push(dto::Error { code, key, message, version_id });
            }
        }
    }
    Ok(S3Response::new(DeleteObjectsOutput { deleted: Some(deleted), errors: Some(errors), ..Default::default() }))
}

fn checked_key(caller: &Caller, bucket: &str, object: &ObjectIdentifier) -> S3Result<Key> {
    let has_condition = object.e_tag.is_some() || object.last_modified_time.is_some() || object.size.is_some();
    if has_condition || object.version_id.as_deref().is_some_and(|id| id != "null") {
        return Err(s3_error!(NotImplemented, "DeleteObjects supports neither conditions nor versions"));
    }
    let key = ObjectName::new(bucket, &object.key)?.key;
    caller.require(Right::Delete, key.as_str())?;
    Ok(key)
}
