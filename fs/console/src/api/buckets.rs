//! Lists and creates buckets, and changes their settings.

use std::time::Duration;

use cairn_client::{BucketVersioning, ClientError, FoundDirectory};
use cairn_health::QuotaLine;
use cairn_proto::records::{ChangeTime, DELIMITER, Key, PublicBlock, VersioningMode, bucket_of};
use cairn_proto::security::Right;
use cairn_proto::wire::{
    BucketSetting, BucketSettingKind, GetBucketSettingsResponse, ListPublicResponse, Quota, QuotaLimits,
};
use cairn_s3::for_console::{check_bucket_name, public_read_policy};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{directory_page, paths};
use crate::call::{Call, User};
use crate::error::{Code, Result};
use crate::reply::{self, Reply};

/// Number of top-level names that one page examines.
const PAGE_LIMIT: u16 = 1000;
/// Maximum number of buckets whose settings are read at a time.
const CONCURRENT_BUCKETS: usize = 16;
/// Time limit for waiting until a new quota applies.
const COUNT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Bucket {
    pub(super) name: String,
    /// `None` if the user may not read it. The bucket may then be only a directory.
    pub(super) versioning: Option<BucketVersioning>,
}

/// Returns the bucket that is or contains `key`.
pub(super) async fn containing(user: &User, key: &str) -> Result<Option<Bucket>> {
    let name = bucket_of(key).and_then(|marker| marker.strip_suffix(DELIMITER));
    let Some(name) = name.filter(|name| check_bucket_name(name)) else { return Ok(None) };
    let (marker, name) = (marker(name)?, name.to_owned());
    if !user.account.expects(Right::Read, marker.as_str()) {
        return Ok(Some(Bucket { name, versioning: None }));
    }
    match user.client.bucket_versioning(&marker).await {
        Ok(versioning) => Ok(Some(Bucket { name, versioning: Some(versioning) })),
        Err(ClientError::KeyNotFound { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

pub(super) const fn versioning_name(mode: Option<VersioningMode>) -> &'static str {
    match mode {
        None => "off",
        Some(VersioningMode::Enabled) => "enabled",
        Some(VersioningMode::Suspended) => "suspended",
    }
}

pub(super) fn marker(name: &str) -> Result<Key> {
    if !check_bucket_name(name) {
        return Err(Code::Invalid.because("a bucket's name needs 3 to 63 lower-case letters, digits, dots and hyphens"));
    }
    Ok(Key::try_from(format!("{name}{DELIMITER}"))?)
}

pub(crate) async fn list(Call { user, input, .. }: Call) -> Reply {
    let [after] = input.parameters(["after"])?;
    let after = after.map(Key::try_from).transpose()?;
    let (page, _) = directory_page::read(&user.client.view(), &user.account, "", after.as_ref(), PAGE_LIMIT).await?;
    let (quotas, public) = (user.client.quotas().await?, user.client.list_public().await?);
    let lines = stream::iter(page.directories).map(|(marker, found)| describe(&user, marker, found, &quotas, &public));
    let lines: Vec<Option<Value>> = lines.buffered(CONCURRENT_BUCKETS).try_collect().await?;
    Ok(reply::json(&json!({
        "buckets": lines.into_iter().flatten().collect::<Value>(),
        "next": page.continue_after.as_ref().map(Key::as_str),
        "public_allowed": public.allows_public_access,
    })))
}

/// Reads the settings that make a bucket public, and those that limit this.
async fn public_settings(user: &User, marker: &Key) -> Result<GetBucketSettingsResponse> {
    Ok(user
        .client
        .bucket_settings(marker, &[BucketSettingKind::PUBLIC, PublicBlock::KINDS.as_slice()].concat())
        .await?)
}

/// Returns the reason why S3 would refuse or ignore a public policy, if there is one.
fn public_obstacle(found: &GetBucketSettingsResponse) -> Option<&'static str> {
    if !found.allows_public_access {
        return Some("the cluster allows no public access; run cairn settings set --public-access on first");
    }
    let is_blocked = [PublicBlock::NewPolicy, PublicBlock::Policy].iter().any(|switch| switch.applies(&found.settings));
    is_blocked
        .then_some("the bucket has a public access block; remove it with aws s3api delete-public-access-block first")
}

/// Describes a top-level directory, if it is a bucket.
async fn describe(
    user: &User,
    marker: Key,
    found: FoundDirectory,
    quotas: &[Quota],
    public: &ListPublicResponse,
) -> Result<Option<Value>> {
    let Some(Bucket { name, versioning }) = containing(user, marker.as_str()).await? else { return Ok(None) };
    let (mut access, mut is_suspended, mut obstacle) = (None, false, None);
    if versioning.is_some() {
        let found = public_settings(user, &marker).await?;
        let granting = found.settings.iter().filter(|setting| !setting.grants.is_empty());
        let (active, suspended): (Vec<_>, Vec<_>) =
            granting.partition(|it| found.allows_public_access && !PublicBlock::suspends(&found.settings, it.kind()));
        let grants: Vec<_> = active.into_iter().flat_map(|setting| setting.grants.clone()).collect();
        let has_public_objects =
            found.allows_public_access && public.objects.iter().any(|objects| objects.marker == marker.as_str());
        access = Some(match grants {
            _ if grants == public_read_policy(&marker).grants => "read",
            _ if grants.is_empty() && !has_public_objects => "private",
            _ => "custom",
        });
        (is_suspended, obstacle) = (!suspended.is_empty(), public_obstacle(&found));
    }
    Ok(Some(json!({
        "name": name,
        "created_ms": found.marker.map(|marker| ChangeTime::of_blob(marker.entry.blob).0 / 1_000_000),
        "versioning": versioning.map(|it| versioning_name(it.mode)),
        "object_lock": versioning.is_some_and(|it| it.lock.is_some()),
        "public": access,
        "public_suspended": is_suspended,
        "public_blocked": obstacle.is_some(),
        "quota": quotas.iter().find(|quota| quota.prefix == marker.as_str()).cloned().map(QuotaLine::from),
    })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewBucket {
    name: String,
}

pub(crate) async fn create(Call { user, mut input, .. }: Call) -> Reply {
    paths::create_marker(&user, marker(&input.document::<NewBucket>().await?.name)?).await?;
    Ok(reply::done())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct QuotaChange {
    name: String,
    limit_bytes: Option<u64>,
    limit_keys: Option<u64>,
}

pub(crate) async fn set_quota(Call { user, mut input, .. }: Call) -> Reply {
    let QuotaChange { name, limit_bytes: bytes, limit_keys: keys } = input.document().await?;
    let limits = bytes.or(keys).map(|_| QuotaLimits { bytes, keys });
    let marker = marker(&name)?;
    user.client.set_quota(marker.as_str(), limits).await?;
    let counted = timeout(COUNT_TIMEOUT, user.client.wait_until_quota_applies(marker.as_str())).await;
    Ok(reply::json(&json!({"applies": counted.ok().transpose()?.is_some()})))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct VersioningChange {
    name: String,
    enabled: bool,
}

pub(crate) async fn set_versioning(Call { user, mut input, .. }: Call) -> Reply {
    let VersioningChange { name, enabled } = input.document().await?;
    let mode = if enabled { VersioningMode::Enabled } else { VersioningMode::Suspended };
    user.client.set_bucket_setting(&marker(&name)?, &mode.into(), None).await?;
    Ok(reply::done())
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PublicChange {
    name: String,
    public: bool,
}

pub(crate) async fn set_public(Call { user, mut input, .. }: Call) -> Reply {
    let PublicChange { name, public } = input.document().await?;
    let marker = marker(&name)?;
    if public {
        if let Some(why) = public_obstacle(&public_settings(&user, &marker).await?) {
            return Err(Code::Refused.because(why));
        }
        user.client.set_bucket_setting(&marker, &public_read_policy(&marker), None).await?;
        return Ok(reply::done());
    }
    for kind in [BucketSettingKind::Policy, BucketSettingKind::Acl] {
        user.client.set_bucket_setting(&marker, &BucketSetting::new(kind, String::new()), None).await?;
    }
    if user.client.list_public().await?.objects.iter().any(|it| it.marker == marker.as_str()) {
        return Err(Code::Refused.because(
            "the bucket's policy and ACL are removed, but some objects are still public by their own ACL; cairn status \
             lists them, and aws s3api put-object-acl --acl private closes one",
        ));
    }
    Ok(reply::done())
}
