//! Bucket settings, public objects and lifecycle passes. `buckets.proto` describes the calls.

use cairn_proto::ids::BlobId;
use cairn_proto::records::{Key, LockSetting, VersioningMode};
use cairn_proto::wire::buckets_client::BucketsClient;
use cairn_proto::wire::{self, BucketSetting, BucketSettingKind, S3Signer};

use crate::capabilities::Feature;
use crate::client::Client;
use crate::error::ClientError;
use crate::master_calls::CallKind;

/// The versioning and the object lock of a bucket. Each is `None` until it is first set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct BucketVersioning {
    pub mode: Option<VersioningMode>,
    pub lock: Option<LockSetting>,
}

#[doc(hidden)]
impl Client {
    /// Returns settings of the bucket with `marker`, or `None` if the elected master is too old to have any.
    pub async fn bucket_settings(
        &self,
        marker: &Key,
        kinds: &[BucketSettingKind],
    ) -> Result<Option<wire::GetBucketSettingsResponse>, ClientError> {
        let kinds = kinds.iter().map(|kind| (*kind).into()).collect();
        let request = wire::GetBucketSettingsRequest { marker: marker.to_string(), kinds };
        let call = self.connection.call(CallKind::Idempotent, "read the bucket's settings");
        self.connection.masters.call_if_implemented(call, BucketsClient::GET_BUCKET_SETTINGS, request).await
    }

    /// Returns the versioning and the object lock of the bucket with `marker`.
    pub async fn bucket_versioning(&self, marker: &Key) -> Result<BucketVersioning, ClientError> {
        let kinds = [BucketSettingKind::Versioning, BucketSettingKind::ObjectLock];
        let settings = self.bucket_settings(marker, &kinds).await?.unwrap_or_default().settings;
        let [mode, lock] = kinds.map(|kind| Some(settings.iter().find(|it| it.kind() == kind)?.document.as_str()));
        Ok(BucketVersioning {
            mode: mode.map(VersioningMode::parse).transpose().map_err(ClientError::invalid_response)?,
            lock: lock.map(LockSetting::parse).transpose().map_err(ClientError::invalid_response)?,
        })
    }

    /// Replaces or removes a setting of the bucket with `marker`.
    pub async fn set_bucket_setting(
        &self,
        marker: &Key,
        setting: &BucketSetting,
        on_behalf_of: Option<S3Signer>,
    ) -> Result<(), ClientError> {
        self.store_bucket_setting(marker, setting, on_behalf_of, false).await
    }

    /// Sets a setting of a bucket that has returned. Notification rules then report its present objects as created.
    #[doc(hidden)]
    pub async fn restore_bucket_setting(&self, marker: &Key, setting: &BucketSetting) -> Result<(), ClientError> {
        self.store_bucket_setting(marker, setting, None, true).await
    }

    async fn store_bucket_setting(
        &self,
        marker: &Key,
        setting: &BucketSetting,
        on_behalf_of: Option<S3Signer>,
        reports_existing: bool,
    ) -> Result<(), ClientError> {
        const OPERATION: &str = "change the bucket's settings";
        if setting.needs_format_9() {
            self.connection.require(Feature::Versions, OPERATION).await?;
        }
        let request = |id| wire::SetBucketSettingRequest {
            request: Some(id),
            marker: marker.to_string(),
            setting: Some(setting.clone()),
            on_behalf_of: on_behalf_of.clone(),
            reports_existing,
        };
        self.connection.mutate(OPERATION, BucketsClient::SET_BUCKET_SETTING, request).await.map(drop)
    }

    /// Makes an object public or private, if `key` still points at `blob`.
    pub async fn set_public(
        &self,
        key: &Key,
        blob: BlobId,
        is_public: bool,
        on_behalf_of: Option<S3Signer>,
    ) -> Result<(), ClientError> {
        let request = |id| wire::SetPublicRequest {
            request: Some(id),
            key: key.to_string(),
            blob: blob.to_wire(),
            is_public,
            on_behalf_of: on_behalf_of.clone(),
        };
        let response = self.connection.mutate("change the object's ACL", BucketsClient::SET_PUBLIC, request).await;
        self.connection.key_cache.invalidate(key);
        self.connection.changed(response?.applied_index);
        Ok(())
    }

    /// Lists what is public. Returns `None` if the elected master is too old for public access.
    pub async fn list_public(&self) -> Result<Option<wire::ListPublicResponse>, ClientError> {
        let call = self.connection.call(CallKind::Overview, "list what is public");
        self.connection.masters.call_if_implemented(call, BucketsClient::LIST_PUBLIC, wire::ListPublicRequest {}).await
    }

    /// Returns a page of the lifecycle passes that are due.
    pub async fn lifecycle_passes(
        &self,
        start_after: String,
    ) -> Result<wire::ListLifecyclePassesResponse, ClientError> {
        let request = wire::ListLifecyclePassesRequest { start_after };
        let call = self.connection.call(CallKind::Idempotent, "list the lifecycle passes");
        let page = self.connection.masters.call_if_implemented(call, BucketsClient::LIST_LIFECYCLE_PASSES, request);
        Ok(page.await?.unwrap_or_default())
    }

    /// Returns the ages of keys, or `None` if the elected master is too old to know them.
    pub async fn key_ages(
        &self,
        request: wire::GetKeyAgesRequest,
    ) -> Result<Option<wire::GetKeyAgesResponse>, ClientError> {
        let call = self.connection.call(CallKind::Idempotent, "read the ages of keys");
        self.connection.masters.call_if_implemented(call, BucketsClient::GET_KEY_AGES, request).await
    }

    /// Deletes the unchanged `expired` keys and the unlocked versions, and records `pass`. Returns its new version.
    pub async fn advance_lifecycle_pass(
        &self,
        pass: &wire::LifecyclePass,
        expired: &[wire::ListedKey],
        expired_versions: &[wire::ExpiredVersion],
    ) -> Result<u64, ClientError> {
        let request = |id| wire::AdvanceLifecyclePassRequest {
            request: Some(id),
            pass: Some(pass.clone()),
            expired: expired.to_vec(),
            expired_versions: expired_versions.to_vec(),
        };
        let response = self.connection.mutate("delete expired objects", BucketsClient::ADVANCE_LIFECYCLE_PASS, request);
        Ok(response.await?.applied_index)
    }
}
