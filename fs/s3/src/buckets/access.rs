//! The operations on a bucket's ACL, policy and ownership.

use cairn_client::Key;
use cairn_proto::records::disables_acls;
use cairn_proto::security::Right;
use cairn_proto::wire::{BucketSetting, BucketSettingKind, PublicAction, PublicGrant};
use http::HeaderMap;
use s3s::dto::{self, ObjectOwnership};
use s3s::{S3Request, S3Response, S3Result, s3_error};

use crate::model::acl;
use crate::model::names::bucket_marker;
use crate::model::object::owner;
use crate::model::policy::public_grants;
use crate::store::{Caller, Store};

const OWNERSHIPS: [&str; 3] =
    [ObjectOwnership::BUCKET_OWNER_ENFORCED, ObjectOwnership::BUCKET_OWNER_PREFERRED, ObjectOwnership::OBJECT_WRITER];

/// Returns the ACL `public-read`. As in S3, it allows listing the bucket, but not reading its objects.
fn public_acl(marker: &Key) -> BucketSetting {
    let list = PublicGrant { action: PublicAction::List.into(), prefix: marker.to_string(), is_exact: false };
    BucketSetting { grants: vec![list], ..BucketSetting::new(BucketSettingKind::Acl, acl::PUBLIC_READ.to_owned()) }
}

/// Returns the setting that `CreateBucket` asks for.
pub(super) fn initial_setting(marker: &Key, headers: &HeaderMap) -> S3Result<Option<BucketSetting>> {
    let is_enforced = headers
        .get("x-amz-object-ownership")
        .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(ObjectOwnership::BUCKET_OWNER_ENFORCED.as_bytes()));
    match (acl::is_public(headers)?, is_enforced) {
        (true, true) => {
            Err(s3_error!(InvalidBucketAclWithObjectOwnership, "BucketOwnerEnforced excludes a public ACL"))
        }
        (true, false) => Ok(Some(public_acl(marker))),
        (false, true) => Ok(Some(BucketSetting::new(
            BucketSettingKind::Ownership,
            ObjectOwnership::BUCKET_OWNER_ENFORCED.to_owned(),
        ))),
        (false, false) => Ok(None),
    }
}

pub(crate) async fn get_acl(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::GetBucketAclInput>,
) -> S3Result<S3Response<dto::GetBucketAclOutput>> {
    let document = store.read_setting(caller, &request.input.bucket, BucketSettingKind::Acl).await?;
    Ok(S3Response::new(dto::GetBucketAclOutput { grants: Some(acl::grants(document.is_some())), owner: Some(owner()) }))
}

/// Changes the ACL. A writer may confirm that the bucket is private.
pub(crate) async fn put_acl(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::PutBucketAclInput>,
) -> S3Result<S3Response<dto::PutBucketAclOutput>> {
    let marker = bucket_marker(&request.input.bucket)?;
    if acl::is_public_with(&request.headers, request.input.access_control_policy)? {
        caller.require_to_publish(marker.as_str())?;
        store.require_public_acls(&marker).await?;
        store.change_setting(caller, &marker, &public_acl(&marker)).await?;
    } else if !caller.may(Right::Write, marker.as_str())
        || store.setting(&marker, BucketSettingKind::Acl).await?.is_some()
    {
        store.write_setting(caller, &request.input.bucket, BucketSettingKind::Acl, None).await?;
    }
    Ok(S3Response::new(dto::PutBucketAclOutput::default()))
}

pub(crate) async fn get_policy(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::GetBucketPolicyInput>,
) -> S3Result<S3Response<dto::GetBucketPolicyOutput>> {
    let document = store.read_setting(caller, &request.input.bucket, BucketSettingKind::Policy).await?;
    let policy = document.ok_or_else(|| s3_error!(NoSuchBucketPolicy, "the bucket has no policy"))?;
    Ok(S3Response::new(dto::GetBucketPolicyOutput { policy: Some(policy) }))
}

pub(crate) async fn put_policy(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::PutBucketPolicyInput>,
) -> S3Result<S3Response<dto::PutBucketPolicyOutput>> {
    let marker = bucket_marker(&request.input.bucket)?;
    caller.require_to_publish(marker.as_str())?;
    let grants = public_grants(&request.input.policy, marker.as_str())?;
    if !grants.is_empty() {
        store.require_public_policy(&marker).await?;
    }
    let setting = BucketSetting { grants, ..BucketSetting::new(BucketSettingKind::Policy, request.input.policy) };
    store.change_setting(caller, &marker, &setting).await?;
    Ok(S3Response::new(dto::PutBucketPolicyOutput::default()))
}

pub(crate) async fn delete_policy(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::DeleteBucketPolicyInput>,
) -> S3Result<S3Response<dto::DeleteBucketPolicyOutput>> {
    store.write_setting(caller, &request.input.bucket, BucketSettingKind::Policy, None).await?;
    Ok(S3Response::new(dto::DeleteBucketPolicyOutput::default()))
}

pub(crate) async fn policy_status(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::GetBucketPolicyStatusInput>,
) -> S3Result<S3Response<dto::GetBucketPolicyStatusOutput>> {
    let marker = store.require_visible(caller, &request.input.bucket).await?;
    let is_public = Some(store.public_access(&marker).await?.is_some_and(|public| !public.grants.is_empty()));
    Ok(S3Response::new(dto::GetBucketPolicyStatusOutput { policy_status: Some(dto::PolicyStatus { is_public }) }))
}

pub(crate) async fn get_ownership(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::GetBucketOwnershipControlsInput>,
) -> S3Result<S3Response<dto::GetBucketOwnershipControlsOutput>> {
    let document = store.read_setting(caller, &request.input.bucket, BucketSettingKind::Ownership).await?;
    let name = document.ok_or_else(|| s3_error!(OwnershipControlsNotFoundError, "the bucket accepts ACLs"))?;
    let rules = vec![dto::OwnershipControlsRule { object_ownership: name.into() }];
    Ok(S3Response::new(dto::GetBucketOwnershipControlsOutput {
        ownership_controls: Some(dto::OwnershipControls { rules }),
    }))
}

/// All objects have one owner, so the ownership decides only whether ACLs apply.
pub(crate) async fn put_ownership(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::PutBucketOwnershipControlsInput>,
) -> S3Result<S3Response<dto::PutBucketOwnershipControlsOutput>> {
    let marker = bucket_marker(&request.input.bucket)?;
    caller.require_to_publish(marker.as_str())?;
    let name = match request.input.ownership_controls.rules.as_slice() {
        [rule] if OWNERSHIPS.contains(&rule.object_ownership.as_str()) => rule.object_ownership.as_str(),
        _ => return Err(s3_error!(MalformedXML, "the controls need one rule with {}", OWNERSHIPS.join(" or "))),
    };
    let setting = BucketSetting::new(BucketSettingKind::Ownership, name.to_owned());
    if disables_acls(&setting) && store.setting(&marker, BucketSettingKind::Acl).await?.is_some() {
        return Err(s3_error!(
            InvalidBucketAclWithObjectOwnership,
            "the bucket's ACL is public; make it private first"
        ));
    }
    store.change_setting(caller, &marker, &setting).await?;
    Ok(S3Response::new(dto::PutBucketOwnershipControlsOutput::default()))
}

pub(crate) async fn delete_ownership(
    store: &Store,
    caller: &Caller,
    request: S3Request<dto::DeleteBucketOwnershipControlsInput>,
) -> S3Result<S3Response<dto::DeleteBucketOwnershipControlsOutput>> {
    store.write_setting(caller, &request.input.bucket, BucketSettingKind::Ownership, None).await?;
    Ok(S3Response::new(dto::DeleteBucketOwnershipControlsOutput::default()))
}
