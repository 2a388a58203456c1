//! Reads and changes the settings of buckets. Nothing is cached, so a change applies to every gateway's next request.

use cairn_client::{ClientError, Key};
use cairn_proto::wire::{BucketSetting, BucketSettingKind, GetBucketSettingsResponse};
use s3s::{S3Error, S3Result, s3_error};

use super::caller::Caller;
use super::shared::Store;
use crate::error::{no_such_bucket, to_s3};
use crate::model::names::bucket_marker;

impl Store {
    /// Returns the marker of a bucket. Fails unless it exists, and the caller has any right in it.
    pub(crate) async fn require_visible(&self, caller: &Caller, bucket: &str) -> S3Result<Key> {
        let marker = bucket_marker(bucket)?;
        caller.require_to_see(marker.as_str())?;
        self.require_bucket(&marker).await.map(|()| marker)
    }

    /// Returns settings of the bucket with `marker`.
    pub(crate) async fn settings(
        &self,
        marker: &Key,
        kinds: &[BucketSettingKind],
    ) -> S3Result<GetBucketSettingsResponse> {
        match self.client.bucket_settings(marker, kinds).await {
            Err(ClientError::KeyNotFound { .. }) => Err(no_such_bucket()),
            found => Ok(found.map_err(to_s3)?),
        }
    }

    /// Returns the document of one setting, without checking any rights.
    pub(crate) async fn setting(&self, marker: &Key, kind: BucketSettingKind) -> S3Result<Option<String>> {
        Ok(self.settings(marker, &[kind]).await?.settings.pop().map(|setting| setting.document))
    }

    /// Returns the document of one setting to a caller with any right in the bucket.
    pub(crate) async fn read_setting(
        &self,
        caller: &Caller,
        bucket: &str,
        kind: BucketSettingKind,
    ) -> S3Result<Option<String>> {
        let marker = bucket_marker(bucket)?;
        caller.require_to_see(marker.as_str())?;
        self.setting(&marker, kind).await
    }

    /// Replaces or removes a setting without grants.
    pub(crate) async fn write_setting(
        &self,
        caller: &Caller,
        bucket: &str,
        kind: BucketSettingKind,
        document: Option<String>,
    ) -> S3Result {
        self.change_setting(caller, &bucket_marker(bucket)?, &BucketSetting::new(kind, document.unwrap_or_default()))
            .await
    }

    /// Stores `setting`, if the caller has the rights for it.
    pub(crate) async fn change_setting(&self, caller: &Caller, marker: &Key, setting: &BucketSetting) -> S3Result {
        caller.require_to_set(setting, marker.as_str())?;
        setting.check(marker.as_str()).map_err(|refusal| s3_error!(InvalidRequest, "{refusal}"))?;
        self.client.set_bucket_setting(marker, setting, caller.signer()).await.map_err(|error| match error {
            ClientError::KeyNotFound { .. } => no_such_bucket(),
            error => explain(error),
        })
    }
}

/// Converts the error of a change of a setting or an ACL.
pub(super) fn explain(error: ClientError) -> S3Error {
    match error {
        ClientError::AccessDenied { why, .. } | ClientError::NotAuthenticated { why, .. } => {
            s3_error!(AccessDenied, "{why}")
        }
        error => to_s3(error),
    }
}
