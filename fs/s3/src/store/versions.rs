//! The versioning of a bucket, and the errors of changes to versions. The masters enforce all rules.

use cairn_client::{BucketVersioning, ClientError, Key};
use cairn_proto::records::VersionId;
use cairn_proto::wire::ObjectLock;
use s3s::{S3Error, S3Result, s3_error};

use super::shared::Store;
use crate::error::{no_such_bucket, to_s3};
use crate::model::lock;
use crate::model::version::missing;

impl Store {
    /// Returns the versioning and the object lock of the bucket with `marker`. Fails unless it exists.
    pub(crate) async fn versioning(&self, marker: &Key) -> S3Result<BucketVersioning> {
        match self.client.bucket_versioning(marker).await {
            Err(ClientError::KeyNotFound { .. }) => Err(no_such_bucket()),
            found => Ok(found.map_err(to_s3)?),
        }
    }

    /// Fails unless the bucket with `marker` exists and has object lock.
    pub(crate) async fn require_object_lock(&self, marker: &Key) -> S3Result {
        self.versioning(marker).await?.lock.map(drop).ok_or_else(no_object_lock)
    }

    /// Returns the lock to commit. Fails unless the bucket with `marker` exists and can enforce the `requested` one.
    pub(super) async fn check_lock(&self, marker: &Key, requested: Option<ObjectLock>) -> S3Result<Option<ObjectLock>> {
        if requested.is_none() {
            return self.require_bucket(marker).await.map(|()| None);
        }
        match self.versioning(marker).await?.lock {
            Some(_) => Ok(requested),
            None if lock::covers(None, requested) => Ok(None),
            None => Err(no_object_lock()),
        }
    }
}

/// Converts the error of a change of the `requested` version, or else of the latest one.
pub(crate) fn explain_version_change(error: ClientError, requested: Option<VersionId>) -> S3Error {
    match error {
        ClientError::KeyNotFound { .. } => missing(requested),
        ClientError::NotAuthenticated { why, .. } => s3_error!(AccessDenied, "{why}"),
        ClientError::InvalidRequest { why } => s3_error!(InvalidArgument, "{why}"),
        error => to_s3(error),
    }
}

fn no_object_lock() -> S3Error {
    s3_error!(InvalidRequest, "the bucket has no object lock; enable it with PutObjectLockConfiguration")
}
