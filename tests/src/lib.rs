//! Cairn's test harness: test clusters, fault injection, load generators, a linearizability checker and the soak
//! test. `DESIGN.md` describes how they fit together.

pub mod bad_blocks;
pub mod bare_cluster;
pub mod binary;
pub mod blob_load;
pub mod cache_damage;
pub mod churn;
pub mod command_output;
pub mod direct_requests;
pub mod disk_usage;
pub mod file_load;
pub mod fuse;
pub mod history;
pub mod host_cluster;
pub mod host_readings;
pub mod hosts;
pub mod http;
pub mod linearizability;
pub mod memory_group;
pub mod network;
pub mod node_stats;
pub mod numbered_keys;
pub mod offset_clock;
pub mod orphan_chunk;
pub mod pool_audit;
pub mod power_cut_disk;
mod preload;
pub mod private_hosts;
pub mod private_network;
pub mod process;
pub mod recording_client;
pub mod resident_memory;
pub mod response_log;
pub mod s3_client;
pub mod sample;
pub mod scale;
pub mod simulated_machines;
pub mod simulation;
pub mod sleeping_disks;
pub mod slow_resolver;
pub mod small_disk;
pub mod soak;
pub mod status;
pub mod store_group;
pub mod tools;
pub mod value_load;
pub mod vote_request;
pub mod wait;
pub mod watchdog;
pub mod workload;

mod dev_cluster;
mod foreground_daemon;
mod key_watcher;
mod mount;
mod options;
mod stop_on_drop;
mod two_mounts;

// Cargo.toml gives the reason for this dependency.
use criterion as _;

pub use command_output::CommandOutput;
pub use dev_cluster::{COMMAND_DEADLINE, DevCluster};
pub use foreground_daemon::ForegroundDaemon;
pub use key_watcher::{KeyWatcher, WatchedChange};
pub use mount::Mount;
pub use options::ClusterOptions;
pub use process::Process;
pub use stop_on_drop::StopOnDrop;
pub use two_mounts::TwoMounts;
