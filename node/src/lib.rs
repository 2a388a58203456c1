//! The Cairn storage node, which stores, serves, scrubs and rebuilds chunks. `DESIGN.md` describes its request path and
//! on-disk format.

// The test fixtures are shared with the integration tests and import this crate by name.
#[cfg(test)]
extern crate self as cairn_node;

mod admission;
mod config;
mod connectors;
mod device_config;
mod device_set;
mod devices;
mod disk_sleep;
mod epoch_fence;
mod fatal;
#[cfg(test)]
#[path = "../tests/node/fixtures.rs"]
#[allow(dead_code, reason = "the integration tests use the other fixtures")]
mod fixtures;
mod guard;
mod identity;
mod last_seen_state;
pub mod locality;
mod masters;
mod metrics;
mod node;
mod node_directory;
mod node_lock;
mod object_lock_use;
mod rebuild;
mod recent_ids;
mod registration;
mod relay;
mod scrub;
mod server;
mod service;
mod space_wait;
pub mod store;
pub mod stores;
mod supervisor;
mod token_keys;
mod traffic_counters;
mod writer_tokens;

pub use config::{Config, InvalidConfig};
pub use device_config::{DeviceConfig, InvalidDevices};
pub use devices::{Device, DeviceError, DeviceOptions};
#[doc(hidden)]
pub use disk_sleep::DiskSleep;
pub use fatal::FatalSignal;
pub use identity::{FORMAT_VERSION, Identity, IdentityError};
pub use locality::Locality;
pub use metrics::{NodeMetrics, NodeMetricsHandle};
pub use node_directory::NodeDirectory;
pub use registration::JoinError;
pub use server::{RunError, RunningNode, run_with};
