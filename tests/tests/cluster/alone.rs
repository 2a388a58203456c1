//! Tests that need the whole machine, and so run one at a time.

mod enable_tls;
mod failover_during_jobs;
mod host_reboots;
mod large_renames;
mod largest_directory;
mod many_clients;
mod rolling_upgrade;
mod soak;
mod stopped_node;
mod wall_clocks;
