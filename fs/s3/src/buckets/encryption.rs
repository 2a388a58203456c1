//! The encryption of buckets. Nothing is stored: while the cluster is encrypted at rest, every bucket has `AES256`.

use cairn_proto::security::Right;
use http::StatusCode;
use s3s::dto::{self, ServerSideEncryption};
use s3s::{S3Request, S3Response, S3Result, s3_error};

use crate::error::custom;
use crate::store::{Caller, Store};

pub(crate) async fn get(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::GetBucketEncryptionInput>,
) -> S3Result<S3Response<dto::GetBucketEncryptionOutput>> {
    store.require_visible(caller, &request.input.bucket).await?;
    if !caller.has_encryption() {
        let code = "ServerSideEncryptionConfigurationNotFoundError";
        return Err(custom(code, StatusCode::NOT_FOUND, "the bucket has no such configuration"));
    }
    let sse_algorithm = ServerSideEncryption::from_static(ServerSideEncryption::AES256);
    let rule = dto::ServerSideEncryptionRule {
        apply_server_side_encryption_by_default: Some(dto::ServerSideEncryptionByDefault {
            kms_master_key_id: None,
            sse_algorithm,
        }),
        bucket_key_enabled: Some(false),
    };
    let configuration = dto::ServerSideEncryptionConfiguration { rules: vec![rule] };
    Ok(S3Response::new(dto::GetBucketEncryptionOutput { server_side_encryption_configuration: Some(configuration) }))
}

pub(crate) async fn put(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::PutBucketEncryptionInput>,
) -> S3Result<S3Response<dto::PutBucketEncryptionOutput>> {
    require_to_configure(store, caller, &request.input.bucket).await?;
    let [rule] = request.input.server_side_encryption_configuration.rules.as_slice() else {
        return Err(s3_error!(MalformedXML, "the configuration needs exactly one rule"));
    };
    if let Some(default) = &rule.apply_server_side_encryption_by_default
        && (default.sse_algorithm.as_str() != ServerSideEncryption::AES256
            || default.kms_master_key_id.as_ref().is_some_and(|id| !id.is_empty()))
    {
        return Err(s3_error!(NotImplemented, "only the algorithm AES256 is supported, without a KMS key"));
    }
    caller.require_encryption()?;
    Ok(S3Response::new(dto::PutBucketEncryptionOutput::default()))
}

/// Resets a bucket to the default, as in S3, which changes nothing.
pub(crate) async fn delete(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::DeleteBucketEncryptionInput>,
) -> S3Result<S3Response<dto::DeleteBucketEncryptionOutput>> {
    require_to_configure(store, caller, &request.input.bucket).await?;
    Ok(S3Response::new(dto::DeleteBucketEncryptionOutput::default()))
}

async fn require_to_configure(store: &Store, caller: &Caller, bucket: &str) -> S3Result {
    let marker = store.require_visible(caller, bucket).await?;
    [Right::Write, Right::Delete].into_iter().try_for_each(|right| caller.require(right, marker.as_str()))
}
