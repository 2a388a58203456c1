//! The bucket settings that limit public access: the public access block, and the ownership.

use crate::wire::{BucketSetting, BucketSettingKind};

/// One switch of a public access block. The setting's document lists the names of those that are on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PublicBlock {
    /// Refuses new public ACLs.
    NewAcls,
    /// Suspends all public ACLs.
    Acls,
    /// Refuses a new public policy.
    NewPolicy,
    /// Suspends the policy.
    Policy,
}

impl PublicBlock {
    /// The kinds of the settings that limit public access.
    pub const KINDS: [BucketSettingKind; 2] = [BucketSettingKind::Ownership, BucketSettingKind::PublicAccessBlock];

    const fn name(self) -> &'static str {
        match self {
            Self::NewAcls => "BlockPublicAcls",
            Self::Acls => "IgnorePublicAcls",
            Self::NewPolicy => "BlockPublicPolicy",
            Self::Policy => "RestrictPublicBuckets",
        }
    }

    /// Returns the setting in which exactly `switches` are on.
    pub fn setting(switches: impl Iterator<Item = Self>) -> BucketSetting {
        let names: Vec<_> = switches.map(Self::name).collect();
        let document = if names.is_empty() { "none".to_owned() } else { names.join(" ") };
        BucketSetting::new(BucketSettingKind::PublicAccessBlock, document)
    }

    /// Returns whether one of a bucket's `settings` has the effect of this switch.
    #[must_use]
    pub fn applies(self, settings: &[BucketSetting]) -> bool {
        settings.iter().any(|setting| match setting.kind() {
            BucketSettingKind::PublicAccessBlock => setting.document.split(' ').any(|name| name == self.name()),
            _ => matches!(self, Self::NewAcls | Self::Acls) && disables_acls(setting),
        })
    }

    /// Returns whether a bucket's `settings` suspend the grants of its setting of `kind`.
    #[must_use]
    pub fn suspends(settings: &[BucketSetting], kind: BucketSettingKind) -> bool {
        let switch = if kind == BucketSettingKind::Acl { Self::Acls } else { Self::Policy };
        switch.applies(settings)
    }
}

/// Returns whether `setting` is the ownership `BucketOwnerEnforced`.
#[must_use]
pub fn disables_acls(setting: &BucketSetting) -> bool {
    setting.kind() == BucketSettingKind::Ownership && setting.document == "BucketOwnerEnforced"
}
