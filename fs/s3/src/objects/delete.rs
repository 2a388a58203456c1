//! `DeleteObject` and `DeleteObjects`. Deleting an object or a version that does not exist succeeds.

use cairn_client::{ClientError, ObjectDeletion, Precondition, VersionLookup};
use cairn_proto::security::Right;
use s3s::dto::{
    self, DeleteObjectInput, DeleteObjectOutput, DeleteObjectsInput, DeleteObjectsOutput, DeletedObject,
    ObjectIdentifier,
};
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};

use crate::error::{precondition_failed, to_s3};
use crate::model::conditions::WriteCondition;
use crate::model::names::{ObjectName, bucket_marker};
use crate::store::{Caller, Store, explain_version_change};

/// Maximum number of objects in one request, as in S3.
const OBJECTS_LIMIT: usize = 1000;

pub(crate) async fn delete_one(
    store: &Store,
    caller: &Caller,
    request: S3Request<DeleteObjectInput>,
) -> S3Result<S3Response<DeleteObjectOutput>> {
    let S3Request { input, headers, .. } = request;
    let name = ObjectName::of_version(&input.bucket, &input.key, input.version_id.as_deref())?;
    caller.require(Right::Delete, name.key.as_str())?;
    store.require_bucket(&name.marker).await?;
    let precondition = match WriteCondition::of_request(&headers)? {
        WriteCondition::None => Precondition::None,
        condition => {
            caller.require_for(&condition, &name.key)?;
            let current = match store.client.version_attributes(&name.key, name.version).await.map_err(to_s3)? {
                VersionLookup::Found((current, _), _) => current,
                VersionLookup::DeleteMarker(_) => return Err(precondition_failed()),
                VersionLookup::Missing => return Ok(S3Response::new(DeleteObjectOutput::default())),
            };
            condition.check(Some(&current))?;
            Precondition::Blob(current.entry.blob)
        }
    };
    let deletion = ObjectDeletion { key: name.key, version: name.version, precondition };
    let authority = caller.authority(input.bypass_governance_retention == Some(true));
    let result = store.client.delete_objects(&[deletion], &authority).await.pop();
    let deleted = result.expect("each deletion has a result").map_err(explain)?;
    Ok(S3Response::new(DeleteObjectOutput {
        delete_marker: deleted.is_delete_marker.then_some(true),
        version_id: deleted.version.map(|id| id.to_string()).or(input.version_id),
        request_charged: None,
    }))
}

pub(crate) async fn delete_many(
    store: &Store,
    caller: &Caller,
    request: S3Request<DeleteObjectsInput>,
) -> S3Result<S3Response<DeleteObjectsOutput>> {
    let DeleteObjectsInput { bucket, bypass_governance_retention, delete, .. } = request.input;
    if delete.objects.len() > OBJECTS_LIMIT {
        return Err(s3_error!(MalformedXML, "one request may delete at most {OBJECTS_LIMIT} objects"));
    }
    let marker = bucket_marker(&bucket)?;
    caller.require_to_see(marker.as_str())?;
    store.require_bucket(&marker).await?;
    // The list may have taken long to arrive.
    caller.revalidate(&store.client).await?;
    let deletions: Vec<_> = delete.objects.iter().map(|object| checked_deletion(caller, &bucket, object)).collect();
    let allowed: Vec<ObjectDeletion> = deletions.iter().flatten().cloned().collect();
    let authority = caller.authority(bypass_governance_retention == Some(true));
    let results = store.client.delete_objects(&allowed, &authority).await;
    let results: Vec<_> = results.into_iter().map(|result| result.map_err(explain)).collect();
    if let Some(error) = results.iter().find_map(|result| result.as_ref().err()?.source()) {
        tracing::warn!(%error, bucket, "cannot delete all objects of a request");
    }
    let (mut results, mut deleted, mut errors) = (results.into_iter(), Vec::new(), Vec::new());
    for (ObjectIdentifier { key, version_id, .. }, checked) in delete.objects.into_iter().zip(deletions) {
        let key = Some(key);
        match checked.and_then(|_| results.next().expect("each allowed deletion has a result")) {
            Ok(_) if delete.quiet == Some(true) => {}
            Ok(done) => deleted.push(DeletedObject {
                delete_marker: done.is_delete_marker.then_some(true),
                delete_marker_version_id: done.version.filter(|_| done.is_delete_marker).map(|id| id.to_string()),
                key,
                version_id,
            }),
            Err(error) => {
                let (code, message) = (Some(error.code().as_str().to_owned()), error.message().map(str::to_owned));
                errors.push(dto::Error { code, key, message, version_id });
            }
        }
    }
    Ok(S3Response::new(DeleteObjectsOutput { deleted: Some(deleted), errors: Some(errors), ..Default::default() }))
}

fn checked_deletion(caller: &Caller, bucket: &str, object: &ObjectIdentifier) -> S3Result<ObjectDeletion> {
    if object.e_tag.is_some() || object.last_modified_time.is_some() || object.size.is_some() {
        return Err(s3_error!(NotImplemented, "DeleteObjects supports no conditions"));
    }
    let ObjectName { key, version, .. } = ObjectName::of_version(bucket, &object.key, object.version_id.as_deref())?;
    caller.require(Right::Delete, key.as_str())?;
    Ok(ObjectDeletion { key, version, precondition: Precondition::None })
}

fn explain(error: ClientError) -> S3Error {
    match error {
        ClientError::KeyChanged { .. } => precondition_failed(),
        error => explain_version_change(error, None),
    }
}
