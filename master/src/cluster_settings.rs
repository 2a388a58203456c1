//! Cluster-wide settings, stored in one record that applies whichever master is elected.
//!
//! The first elected master initializes the record from its configuration. After that, only `cairn settings set`
//! changes it. Conflicting values in a master's configuration are logged and ignored.

mod contradictions;
mod manager;
mod partial_settings;
mod settings;
#[cfg(test)]
mod tests;

pub use contradictions::{contradictions, log_config_conflicts};
pub use manager::{SettingsManager, current, initialize_settings};
pub use partial_settings::{describe, merge_settings, texts};
pub use settings::ClusterSettings;
pub(crate) use settings::whole_ms;
