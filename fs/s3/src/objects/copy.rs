//! `CopyObject`. The copy shares the chunks of its source, except for the last row. It is written again if a placement
//! rule forbids that, because S3 clients have no other way to copy.

use std::sync::Arc;
use std::time::SystemTime;

use cairn_client::{Composition, FoundBlob, Precondition, UserAttributes};
use cairn_proto::records::DELIMITER;
use cairn_proto::security::Right;
use http::{HeaderMap, HeaderValue};
use s3s::dto::{CopyObjectInput, CopyObjectOutput, CopyObjectResult, CopySource};
use s3s::{S3ErrorCode, S3Request, S3Response, S3Result, s3_error};

use crate::error::{precondition_failed, to_s3};
use crate::model::checksum::{Algorithm, Checksum, Hasher, checksum_fields};
use crate::model::conditions::{Verdict, WriteCondition, check_read};
use crate::model::names::ObjectName;
use crate::model::object::{etag_of, last_modified, modified_at, properties_of, to_s3_etag};
use crate::model::stored_headers::StoredHeaders;
use crate::model::tags::Tags;
use crate::model::version::{Versioned, modified, read_id, written_id};
use crate::model::{acl, lock};
use crate::store::{Caller, Contents, SIZE_LIMIT_BYTES, Store, WritePlan};

pub(crate) async fn copy(
    store: &Store,
    caller: &Caller,
    request: S3Request<CopyObjectInput>,
) -> S3Result<S3Response<CopyObjectOutput>> {
    let S3Request { input, headers, .. } = request;
    let name = ObjectName::new(&input.bucket, &input.key)?;
    let new_headers = replacement(&headers, "x-amz-metadata-directive", StoredHeaders::of_request)?;
    let new_tags = replacement(&headers, "x-amz-tagging-directive", Tags::of_request)?;
    let algorithm = input.checksum_algorithm.map(|name| Algorithm::parse(name.as_str())).transpose()?;
    let (condition, lock) = (WriteCondition::of_request(&headers)?, lock::of_request(&headers)?);
    let mut plan = WritePlan::object(store, caller, &name, &condition, lock).await?;
    plan = plan.publishing(store, caller, &name, acl::is_public(&headers)?).await?;
    let (source_name, (source, source_version)) = open_source(store, caller, &input.copy_source, &headers).await?;
    let (file, mut other_attributes) = (source.stamped_entry(), UserAttributes::default());
    // A copy that names a version restores it, like a copy from another object.
    if source_name.key == name.key && source_name.version.and(source_version).is_none() {
        let sets_storage =
            input.storage_class.is_some() || input.server_side_encryption.is_some() || plan.lock().is_some();
        if new_headers.is_none() && new_tags.is_none() && algorithm.is_none() && !sets_storage {
            return Err(s3_error!(InvalidRequest, "a copy of an object onto itself must replace its metadata"));
        }
        // Only the metadata changes, so the file keeps its owner, and a concurrent write must not be undone.
        plan = plan.updating(&file.entry, modified_at(file.entry.attributes, SystemTime::now()));
        other_attributes = source.user_attributes().clone();
    } else if source_name.key.as_str().ends_with(DELIMITER) == name.key.as_str().ends_with(DELIMITER) {
        plan = plan.copying_access(file.entry.attributes);
    }
    let mut properties = properties_of(&file, source.user_attributes());
    properties.headers = new_headers.unwrap_or(properties.headers);
    properties.tags = new_tags.unwrap_or(properties.tags);
    let stored_algorithm = properties.checksum.as_ref().map(|checksum| checksum.algorithm);
    if let Some(algorithm) = algorithm.filter(|algorithm| Some(*algorithm) != stored_algorithm) {
        properties.checksum = Some(compute_checksum(store, &source, algorithm).await?);
    }
    let contents = if store.client.may_share_blob(&source_name.key, &source, &name.key).await.map_err(to_s3)? {
        let is_inline = source.segments().iter().all(|segment| segment.contents.is_some());
        let copy = Composition::of_blob(source);
        Contents::Shared(if is_inline { copy } else { copy.adoptable(name.key.clone(), Precondition::None) })
    } else if source.blob().size_bytes > SIZE_LIMIT_BYTES {
        return Err(s3_error!(InvalidRequest, "a copy to or from this pool may have at most 5 GiB; copy it in parts"));
    } else {
        let mut writer = Box::new(store.client.writer(name.key.clone(), Precondition::None, None));
        writer.write_blob(source).await.map_err(|error| plan.explain(error))?;
        Contents::Written(writer)
    };
    let etag = etag_of(&file);
    let committed = plan.commit(store, contents, Some(etag), properties.encode_into(&other_attributes)?).await?;
    let mut result = CopyObjectResult {
        e_tag: Some(to_s3_etag(etag)),
        last_modified: Some(last_modified(&committed.entry.attributes)),
        ..Default::default()
    };
    if let Some(checksum) = properties.checksum {
        checksum.write_to(checksum_fields!(result));
    }
    Ok(S3Response::new(CopyObjectOutput {
        copy_object_result: Some(result),
        version_id: written_id(committed.version),
        copy_source_version_id: read_id(source_version),
        ..Default::default()
    }))
}

/// Returns the result of `read` if the header `directive` says that it replaces the property of the source.
fn replacement<T>(headers: &HeaderMap, directive: &str, read: fn(&HeaderMap) -> S3Result<T>) -> S3Result<Option<T>> {
    match headers.get(directive).map(HeaderValue::as_bytes) {
        None | Some(b"" | b"COPY") => Ok(None),
        Some(b"REPLACE") => read(headers).map(Some),
        Some(_) => Err(s3_error!(InvalidArgument, "{directive} must be COPY or REPLACE")),
    }
}

/// Looks up the source of a copy, and checks the caller's right and the `x-amz-copy-source-if-*` headers.
pub(crate) async fn open_source(
    store: &Store,
    caller: &Caller,
    source: &CopySource,
    headers: &HeaderMap,
) -> S3Result<(ObjectName, Versioned<Arc<FoundBlob>>)> {
    let CopySource::Bucket { bucket, key, version_id } = source else {
        return Err(s3_error!(NotImplemented, "the source of a copy must be bucket/key"));
    };
    let name = ObjectName::of_version(bucket, key, version_id.as_deref())?;
    caller.require(Right::Read, name.key.as_str())?;
    let (blob, version) = store.open(&name).await.map_err(|error| match error.code() {
        S3ErrorCode::MethodNotAllowed => s3_error!(InvalidRequest, "the source of a copy must not be a delete marker"),
        _ => error,
    })?;
    let (etag, modified) = (etag_of(&blob.stamped_entry()), modified(&blob.stamped_entry(), version));
    match check_read(headers, "x-amz-copy-source-", etag, &modified) {
        Verdict::Proceed => Ok((name, (blob, version))),
        Verdict::NotModified | Verdict::Failed => Err(precondition_failed()),
    }
}

async fn compute_checksum(store: &Store, source: &Arc<FoundBlob>, algorithm: Algorithm) -> S3Result<Checksum> {
    if source.blob().size_bytes > SIZE_LIMIT_BYTES {
        return Err(s3_error!(InvalidRequest, "a copy with a new checksum may have at most 5 GiB; copy it in parts"));
    }
    let (reader, mut hasher) = (store.client.reader(Arc::clone(source)), Hasher::new(algorithm));
    let mut rows = reader.verified_rows();
    while let Some(row) = rows.next().await.map_err(to_s3)? {
        hasher.update(&row);
        // Cached rows and holes are read without waiting, which would keep other requests off this thread.
        tokio::task::yield_now().await;
    }
    Ok(hasher.finish())
}
