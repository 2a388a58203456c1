//! Bucket settings, public objects and lifecycle passes. `buckets.proto` describes the calls.

use cairn_proto::ids::BlobId;
use cairn_proto::records::{Key, LockSetting, VersioningMode};
use cairn_proto::wire::buckets_client::BucketsClient;
use cairn_proto::wire::{self, BucketSetting, BucketSettingKind, S3Signer};

use crate::client::Client;
use crate::error::ClientError;

/// The versioning and the object lock of a bucket. Each is `None` until it is first set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct BucketVersioning {
    pub mode: Option<VersioningMode>,
    pub lock: Option<LockSetting>,
}

#[doc(hidden)]
impl Client {
    /// Returns settings of the bucket with `marker`.
    pub async fn bucket_settings(
        &self,
        marker: &Key,
        kinds: &[BucketSettingKind],
    ) -> Result<wire::GetBucketSettingsResponse, ClientError> {
        let kinds = kinds.iter().map(|kind| (*kind).into()).collect();
        let request = wire::GetBucketSettingsRequest { marker: marker.to_string(), kinds };
        self.connection.send_idempotent("read the bucket's settings", BucketsClient::GET_BUCKET_SETTINGS, request).await
    }

    /// Returns the versioning and the object lock of the bucket with `marker`.
    pub async fn bucket_versioning(&self, marker: &Key) -> Result<BucketVersioning, ClientError> {
        let kinds = [BucketSettingKind::Versioning, BucketSettingKind::ObjectLock];
        let settings = self.bucket_settings(marker, &kinds).await?.settings;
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

    /// Lists what is public.
    pub async fn list_public(&self) -> Result<wire::ListPublicResponse, ClientError> {
        self.connection.overview("list what is public", BucketsClient::LIST_PUBLIC, wire::ListPublicRequest {}).await
    }

    /// Returns a page of the lifecycle passes that are due.
    pub async fn lifecycle_passes(
        &self,
        start_after: String,
    ) -> Result<wire::ListLifecyclePassesResponse, ClientError> {
        let request = wire::ListLifecyclePassesRequest { start_after };
        self.connection
            .send_idempotent("list the lifecycle passes", BucketsClient::LIST_LIFECYCLE_PASSES, request)
            .await
    }

    /// Returns the ages of keys.
    pub async fn key_ages(&self, request: wire::GetKeyAgesRequest) -> Result<wire::GetKeyAgesResponse, ClientError> {
        self.connection.send_idempotent("read the ages of keys", BucketsClient::GET_KEY_AGES, request).await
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
