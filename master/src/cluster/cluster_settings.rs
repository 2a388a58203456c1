//! Cluster-wide settings, stored in one record that applies whichever master is elected.
//!
//! The first elected master initializes the record from its configuration. After that, only `cairn settings set`
//! changes it. Conflicting values in a master's configuration are logged and ignored.

mod contradictions;
mod manager;
mod partial_settings;
#[cfg(test)]
mod tests;

pub(crate) use contradictions::{contradictions, log_config_conflicts};
pub(crate) use manager::{SettingsManager, current, initialize_settings};
pub use partial_settings::setting_texts;
pub(crate) use partial_settings::{describe, merge_settings};
