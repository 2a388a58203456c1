//! The options of a restore.

use std::collections::BTreeMap;
use std::time::SystemTime;

use cairn_proto::records::Pool;

use crate::scope::Scope;

/// The keys to restore, and how to treat them.
#[expect(clippy::struct_excessive_bools, reason = "independent command-line flags")]
pub struct RestoreOptions {
    pub wanted: Scope,
    /// Whether to replace files and values that differ.
    pub overwrite: bool,
    /// Whether to ignore the saved layouts.
    pub default_layout: bool,
    /// Whether to restore the readable lines of the newest list, even if it is damaged.
    pub salvage: bool,
    /// Whether to ignore the saved settings of buckets.
    pub no_bucket_settings: bool,
    /// Whether to restore only the current files, without their version ids and locks.
    pub no_versions: bool,
    pub settings: WantedSettings,
    /// Whether to omit the setting `encryption = required`.
    pub allows_unencrypted_disks: bool,
    /// The pools that replace those of the saved placement rules.
    pub new_pools: BTreeMap<Pool, Pool>,
    /// Lifecycle rules with a date up to this time, or up to the cluster's date, are restored as disabled.
    pub started: SystemTime,
}

/// The settings that a restore stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WantedSettings {
    Nothing,
    /// In a restore of all keys, those that protect or limit data and that the cluster lacks.
    Protection,
    /// Also public access, the access keys, the queues and all placement rules.
    All,
}
