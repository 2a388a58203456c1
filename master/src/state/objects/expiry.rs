//! Decides whether the lifecycle rules of a bucket may destroy versions.
//!
//! Restored metadata lacks the later holds and extensions. So only rules that were set in the present cluster epoch apply.

use cairn_proto::wire::{self, BucketSettingKind, KeySample};

use crate::state::buckets::setting_key;
use crate::state::failure::StateError;
use crate::state::totals::unless_damaged;
use crate::state::{State, keys};

/// The state of a bucket's rules for noncurrent versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VersionExpiry {
    Off,
    Paused,
    On,
}

impl State<'_> {
    /// Returns the state of the rules of the bucket with `marker`.
    pub(crate) fn version_expiry(&self, marker: &str) -> Result<VersionExpiry, StateError> {
        let rules = self.message::<wire::BucketSetting>(&setting_key(BucketSettingKind::Lifecycle, marker))?;
        let Some(rules) = rules.filter(|rules| rules.record.expires_versions) else { return Ok(VersionExpiry::Off) };
        let is_paused = self.exists(keys::OLDER_STATE)? || self.version(keys::CLUSTER_EPOCH)? > Some(rules.version);
        Ok(if is_paused { VersionExpiry::Paused } else { VersionExpiry::On })
    }

    /// Returns the markers of the buckets whose rules are paused.
    pub(crate) fn buckets_with_paused_expiry(&self) -> Result<KeySample, StateError> {
        let mut paused = KeySample::default();
        // The record exists only after a recovery.
        let Some(recovered_at) = self.version(keys::CLUSTER_EPOCH)? else { return Ok(paused) };
        let prefix = setting_key(BucketSettingKind::Lifecycle, "");
        self.each(&prefix, |at, found| {
            let marker = String::from_utf8_lossy(&at[prefix.len()..]);
            if found.version < recovered_at
                && unless_damaged(self.version_expiry(&marker))? == Some(VersionExpiry::Paused)
            {
                paused.count += 1;
                if paused.keys.len() < KeySample::KEYS_LIMIT {
                    paused.keys.push(marker.into_owned());
                }
            }
            Ok(())
        })?;
        Ok(paused)
    }
}
