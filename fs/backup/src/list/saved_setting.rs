//! The settings of a bucket, which the record of its marker contains.

use std::time::SystemTime;

use cairn_client::{Client, ClientError};
use cairn_proto::records::{Key, PublicBlock, bucket_of};
use cairn_proto::wire::{BucketSetting, BucketSettingKind, PublicAction, PublicGrant};
use serde::{Deserialize, Serialize};

use super::saved_version::SavedBucket;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SavedSetting {
    kind: String,
    document: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    grants: Vec<SavedGrant>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    expires_versions: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SavedGrant {
    action: String,
    prefix: String,
    exact: bool,
}

/// Disables the rules of a lifecycle `document` whose date has passed, because they would delete restored objects.
#[must_use]
pub fn disable_past_rules(document: &str, now: SystemTime) -> String {
    let convert = |rule: &str| {
        let date = rule.split_once("<Date>").and_then(|(_, rest)| rest.split('<').next());
        if date.is_none_or(|date| humantime::parse_rfc3339(date).is_ok_and(|date| date > now)) {
            return rule.to_owned();
        }
        rule.replace("<Status>Enabled<", "<Status>Disabled<")
    };
    document.split_inclusive("</Rule>").map(convert).collect()
}

/// Returns whether the bucket with `marker` is known to keep the objects with a public ACL private.
pub(crate) async fn suspends_acls(client: &Client, marker: &str) -> Result<bool, ClientError> {
    match client.bucket_settings(&Key::try_from(marker)?, &PublicBlock::KINDS).await {
        Ok(found) => Ok(PublicBlock::Acls.applies(&found.settings)),
        Err(ClientError::KeyNotFound { .. } | ClientError::AccessDenied { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

impl SavedSetting {
    /// Returns the current settings if `key` is the marker of a bucket, and still has the file number `file`.
    pub(crate) async fn read_all(client: &Client, key: &str, file: u64) -> Result<Vec<Self>, ClientError> {
        if bucket_of(key) != Some(key) {
            return Ok(Vec::new());
        }
        match client.bucket_settings(&Key::try_from(key)?, BucketSettingKind::ALL).await {
            Ok(found) if found.file == file => Ok(found.settings.into_iter().map(Self::of).collect()),
            Ok(_) | Err(ClientError::KeyNotFound { .. }) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    fn of(setting: BucketSetting) -> Self {
        let save = |grant: PublicGrant| SavedGrant {
            action: grant.action().name().to_owned(),
            prefix: grant.prefix,
            exact: grant.is_exact,
        };
        Self {
            kind: setting.kind().name().to_owned(),
            document: setting.document,
            grants: setting.grants.into_iter().map(save).collect(),
            expires_versions: setting.expires_versions,
        }
    }

    /// Returns whether the setting belongs in a [`SavedBucket`] instead of the marker's record.
    pub(crate) fn concerns_versions(&self) -> bool {
        SavedBucket::KINDS.iter().any(|kind| kind.name() == self.kind)
    }

    pub(crate) fn publishes(&self) -> bool {
        !self.grants.is_empty()
    }

    pub(crate) fn may_block_public_access(&self) -> bool {
        PublicBlock::KINDS.iter().any(|kind| kind.name() == self.kind)
    }

    /// Returns whether the setting has notification rules, which a restore stores after all files.
    pub(crate) fn notifies(&self) -> bool {
        self.kind == BucketSettingKind::Notification.name()
    }

    /// Disables the lifecycle rules whose `Date` is not after `now`, because they would delete the restored objects.
    /// Gateways store the rules in one form, with escaped text and without white space between the elements.
    pub(crate) fn with_past_rules_disabled(settings: &[Self], now: SystemTime) -> Vec<Self> {
        let mut settings = settings.to_vec();
        for setting in settings.iter_mut().filter(|setting| setting.kind == BucketSettingKind::Lifecycle.name()) {
            setting.document = disable_past_rules(&setting.document, now);
        }
        settings
    }

    /// Converts the setting. With an unknown name, the result fails [`BucketSetting::check`].
    pub(crate) fn to_wire(&self) -> BucketSetting {
        let grant = |saved: &SavedGrant| {
            let actions = [PublicAction::Read, PublicAction::List, PublicAction::Locate];
            let action = actions.into_iter().find(|action| action.name() == saved.action).unwrap_or_default();
            PublicGrant { action: action.into(), prefix: saved.prefix.clone(), is_exact: saved.exact }
        };
        let kind = BucketSettingKind::ALL.iter().copied().find(|kind| kind.name() == self.kind).unwrap_or_default();
        BucketSetting {
            grants: self.grants.iter().map(grant).collect(),
            expires_versions: self.expires_versions,
            ..BucketSetting::new(kind, self.document.clone())
        }
    }
}
