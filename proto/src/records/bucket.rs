//! The settings of buckets, and the rights that changing them needs.

use prost::Message;

use super::{DELIMITER, LockSetting, NotificationRule, VersioningMode, disables_acls};
use crate::Refusal;
use crate::security::{MANAGE_VERSIONS, Right, is_granted, may_manage_versions, may_publish};
use crate::wire::{BucketSetting, BucketSettingKind, Grant, PublicAction, PublicGrant};

/// Maximum size of one encoded setting.
pub const BUCKET_SETTING_LIMIT_BYTES: usize = 128 << 10;
/// Maximum number of keys that one step of a lifecycle pass deletes.
pub const EXPIRED_KEYS_LIMIT: usize = 256;

/// Returns the marker of the top-level directory that is or contains `key`.
#[must_use]
pub fn bucket_of(key: &str) -> Option<&str> {
    key.find(DELIMITER).map(|end| &key[..=end])
}

impl BucketSettingKind {
    /// All kinds, in order.
    pub const ALL: &'static [Self] = &[
        Self::Acl,
        Self::Policy,
        Self::Cors,
        Self::Tags,
        Self::Lifecycle,
        Self::Ownership,
        Self::PublicAccessBlock,
        Self::Versioning,
        Self::ObjectLock,
        Self::Notification,
    ];
    /// The kinds that have grants.
    pub const PUBLIC: &'static [Self] = &[Self::Acl, Self::Policy];

    /// Returns the name of the kind in store keys, backups and messages.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Unspecified => "unknown",
            Self::Acl => "acl",
            Self::Policy => "policy",
            Self::Cors => "cors",
            Self::Tags => "tags",
            Self::Lifecycle => "lifecycle",
            Self::Ownership => "ownership",
            Self::PublicAccessBlock => "public-access-block",
            Self::Versioning => "versioning",
            Self::ObjectLock => "object-lock",
            Self::Notification => "notification",
        }
    }
}

impl PublicAction {
    /// Returns the name of the action in backups and messages.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Unspecified => "unknown",
            Self::Read => "read",
            Self::List => "list",
            Self::Locate => "locate",
        }
    }
}

impl PublicGrant {
    /// Returns whether the grant allows `action` on a key, or on the prefix of a listing.
    #[must_use]
    pub fn allows(&self, action: PublicAction, key: &str) -> bool {
        self.action() == action && if self.is_exact { key == self.prefix } else { key.starts_with(&self.prefix) }
    }
}

impl BucketSetting {
    /// Returns a setting without grants. An empty `document` removes the setting.
    #[must_use]
    pub fn new(kind: BucketSettingKind, document: String) -> Self {
        Self { kind: kind.into(), document, ..Self::default() }
    }

    /// Fails unless the setting can be stored for the bucket with `marker`.
    pub fn check(&self, marker: &str) -> Result<(), Refusal> {
        let may_grant = BucketSettingKind::PUBLIC.contains(&self.kind()) && !self.document.is_empty();
        let is_valid = |grant: &PublicGrant| {
            may_grant && grant.action() != PublicAction::Unspecified && grant.prefix.starts_with(marker)
        };
        if bucket_of(marker) != Some(marker) {
            Err(Refusal::invalid(format!("{marker:?} is not the marker of a bucket")))
        } else if self.kind() == BucketSettingKind::Unspecified || !self.grants.iter().all(is_valid) {
            Err(Refusal::invalid("the bucket setting has an unknown kind or an invalid grant"))
        } else if self.encoded_len() > BUCKET_SETTING_LIMIT_BYTES {
            Err(Refusal::invalid(format!("a bucket setting may have at most {BUCKET_SETTING_LIMIT_BYTES} bytes")))
        } else {
            match self.kind() {
                BucketSettingKind::Versioning => VersioningMode::parse(&self.document).map(drop),
                BucketSettingKind::ObjectLock => LockSetting::parse(&self.document).map(drop),
                BucketSettingKind::Notification => NotificationRule::parse_all(&self.document).map(drop),
                _ => Ok(()),
            }
        }
    }

    /// Returns whether storing the setting needs the right to manage versions.
    #[must_use]
    #[doc(hidden)]
    pub fn manages_versions(&self) -> bool {
        self.expires_versions
            || self.kind() == BucketSettingKind::ObjectLock
            || (self.kind() == BucketSettingKind::Versioning && self.document != VersioningMode::Enabled.name())
    }

    /// Returns the name and the prefix of a right that `grants` lack to store the setting in the bucket with `marker`.
    /// Nobody can give the public a right that they do not have.
    #[must_use]
    pub fn missing_right<'a>(&'a self, grants: &[Grant], marker: &'a str) -> Option<(&'static str, &'a str)> {
        if self.manages_versions() && !may_manage_versions(grants, marker) {
            return Some((MANAGE_VERSIONS, marker));
        }
        let lacks = |right: Right, start: &'a str| (!is_granted(grants, right, start)).then_some((right.name(), start));
        let passes_on = |grant: &'a PublicGrant| match grant.action() {
            PublicAction::Read => lacks(Right::Read, &grant.prefix),
            PublicAction::List => lacks(Right::List, &grant.prefix),
            PublicAction::Locate | PublicAction::Unspecified => None,
        };
        match self.kind() {
            BucketSettingKind::Ownership if disables_acls(self) => lacks(Right::Write, marker),
            // The events reveal the names of all objects.
            BucketSettingKind::Notification => [Right::Read, Right::Write, Right::Delete, Right::List]
                .into_iter()
                .find_map(|right| lacks(right, marker)),
            BucketSettingKind::Cors
            | BucketSettingKind::Tags
            | BucketSettingKind::Lifecycle
            | BucketSettingKind::Versioning
            | BucketSettingKind::ObjectLock => lacks(Right::Write, marker).or_else(|| lacks(Right::Delete, marker)),
            _ if may_publish(grants, marker) => self.grants.iter().find_map(passes_on),
            _ => Some(("publish", marker)),
        }
    }
}
