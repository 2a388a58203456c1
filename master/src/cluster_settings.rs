//! What belongs to the cluster and not to each master: one record, which counts whoever is elected.
//!
//! The first master that is elected writes it, from its configuration; from then on only a command changes it. What a
//! master's configuration says otherwise is told and does not count.

mod contradictions;
mod manager;
mod named;
mod settings;
#[cfg(test)]
mod tests;

pub use contradictions::{contradictions, tell_contradictions};
pub use manager::{SettingsManager, current, establish};
pub use named::{merged, texts};
pub use settings::ClusterSettings;
pub(crate) use settings::whole_ms;
