//! Public access. It is consulted only if the caller's own rights do not suffice.

use std::sync::Arc;

use cairn_client::{FoundBlob, Key, VersionLookup};
use cairn_proto::records::VersionId;
use cairn_proto::records::{PublicBlock, disables_acls};
use cairn_proto::security::Right;
use cairn_proto::wire::{BucketSetting, BucketSettingKind, PublicAction, PublicGrant};
use s3s::{S3ErrorCode, S3Result, s3_error};

use super::caller::Caller;
use super::settings::explain;
use super::shared::Store;
use crate::error::{no_such_key, to_s3};
use crate::model::names::ObjectName;
use crate::model::version::Versioned;

/// The public access to a bucket that is not suspended.
pub(crate) struct PublicAccess {
    pub grants: Vec<PublicGrant>,
    applies_acls: bool,
}

impl PublicAccess {
    fn of(settings: &[BucketSetting]) -> Self {
        let active = settings.iter().filter(|setting| !PublicBlock::suspends(settings, setting.kind()));
        let grants = active.flat_map(|setting| &setting.grants).cloned().collect();
        Self { grants, applies_acls: !PublicBlock::Acls.applies(settings) }
    }

    fn allows(&self, action: PublicAction, key: &str) -> bool {
        self.grants.iter().any(|grant| grant.allows(action, key))
    }
}

impl Store {
    /// Returns the public access to a bucket, or `None` if it does not exist or nothing may be public.
    pub(crate) async fn public_access(&self, marker: &Key) -> S3Result<Option<PublicAccess>> {
        let kinds = [BucketSettingKind::PUBLIC, PublicBlock::KINDS.as_slice()].concat();
        let found = match self.settings(marker, &kinds).await {
            Err(error) if *error.code() == S3ErrorCode::NoSuchBucket => None,
            found => Some(found?).filter(|found| found.allows_public_access),
        };
        Ok(found.map(|found| PublicAccess::of(&found.settings)))
    }

    /// Returns `own`, the check of a caller's own rights, unless everyone may do `action` on `key`.
    pub(crate) async fn unless_public(&self, own: S3Result, marker: &Key, action: PublicAction, key: &str) -> S3Result {
        if own.is_err() && self.public_access(marker).await?.is_some_and(|public| public.allows(action, key)) {
            return Ok(());
        }
        own
    }

    /// Looks up an object that the caller or everyone may read. A refusal does not reveal whether it exists.
    pub(crate) async fn open_for(&self, caller: &Caller, name: &ObjectName) -> S3Result<Versioned<Arc<FoundBlob>>> {
        let Err(refusal) = caller.require(Right::Read, name.key.as_str()) else { return self.open(name).await };
        // The grants are read last, so that a withdrawn one never applies to a later write.
        let (found, version) = match self.client.look_up_object_version(&name.key, None).await.map_err(to_s3)? {
            VersionLookup::Found(blob, version) => (Some(blob), version),
            VersionLookup::DeleteMarker(_) | VersionLookup::Missing => (None, None),
        };
        // The public cannot select a version, except the only one in a bucket without versioning.
        if name.version.is_some_and(|id| id != VersionId::Null || version.is_some()) {
            return Err(refusal);
        }
        let Some(public) = self.public_access(&name.marker).await? else { return Err(refusal) };
        let allows = |action| public.allows(action, name.key.as_str());
        match found {
            Some(blob) if blob.is_public() && public.applies_acls || allows(PublicAction::Read) => {
                Ok((Arc::new(blob), version))
            }
            None if allows(PublicAction::Read) || allows(PublicAction::List) => Err(no_such_key()),
            _ => Err(refusal),
        }
    }

    /// Fails if the caller has lost the access with which it opened `name`. Passes if the masters do not respond.
    pub(super) async fn revalidate(&self, caller: &Caller, name: &ObjectName) -> S3Result {
        if caller.may(Right::Read, name.key.as_str()) {
            return caller.revalidate(&self.client).await;
        }
        let refusal = self.open_for(caller, name).await.err();
        refusal.filter(|error| *error.code() == S3ErrorCode::AccessDenied).map_or(Ok(()), Err)
    }

    /// Fails unless the cluster and the bucket with `marker` accept public ACLs.
    pub(crate) async fn require_public_acls(&self, marker: &Key) -> S3Result {
        let found = self.settings(marker, &PublicBlock::KINDS).await?;
        if found.settings.iter().any(disables_acls) {
            return Err(s3_error!(AccessControlListNotSupported, "the bucket has BucketOwnerEnforced; use a policy"));
        }
        if PublicBlock::NewAcls.applies(&found.settings) {
            return Err(s3_error!(AccessDenied, "the bucket has BlockPublicAcls; change its public access block"));
        }
        require_allowed(found.allows_public_access)
    }

    /// Fails if the bucket with `marker` refuses a new public policy.
    pub(crate) async fn require_public_policy(&self, marker: &Key) -> S3Result {
        let found = self.settings(marker, &PublicBlock::KINDS).await?;
        if PublicBlock::NewPolicy.applies(&found.settings) {
            return Err(s3_error!(AccessDenied, "the bucket has BlockPublicPolicy; change its public access block"));
        }
        Ok(())
    }

    /// Fails unless the cluster allows public access.
    pub(crate) async fn require_public_access(&self) -> S3Result {
        require_allowed(self.client.list_public().await.map_err(to_s3)?.allows_public_access)
    }

    /// Changes the ACL of an object. A writer may confirm that an object is private.
    pub(crate) async fn set_public(&self, caller: &Caller, name: &ObjectName, is_public: bool) -> S3Result {
        let key = name.key.as_str();
        let may_change = || caller.require_to_publish(key).and_then(|()| caller.require(Right::Read, key));
        if is_public || !caller.may(Right::Write, key) {
            may_change()?;
        }
        if is_public {
            self.require_public_acls(&name.marker).await?;
        }
        let (blob, version) = self.open(name).await?;
        if blob.is_public() == is_public {
            return Ok(());
        }
        may_change()?;
        if version.is_some_and(|version| !version.is_latest) {
            return Err(s3_error!(NotImplemented, "only the current version can be public; use a presigned URL"));
        }
        self.client.set_public(&name.key, blob.entry().blob, is_public, caller.signer()).await.map_err(explain)
    }
}

fn require_allowed(is_allowed: bool) -> S3Result {
    if is_allowed {
        Ok(())
    } else {
        Err(s3_error!(AccessDenied, "the setting public_access = off forbids public access"))
    }
}
