//! End-to-end tests: real daemons, a real kernel mount, the programs people use.
//!
//! One binary, so that its tests share the machine by one lock. `DESIGN.md` says how to run the long versions.

#![allow(clippy::unwrap_used, reason = "all of this binary is test code, functions beside the tests included")]
#![allow(clippy::print_stdout, reason = "what a fault did is shown with a failed run")]

mod administrators;
mod alone;
mod backups;
mod bad_names;
mod bit_rot;
mod callers;
mod changed_names;
mod cluster_settings;
mod command_line;
mod copying;
mod crash_points;
mod damaged_data;
mod datacenters;
mod dead_masters;
mod dead_nodes;
mod devices;
mod drains;
mod earlier_formats;
mod earlier_program;
mod followed_files;
mod fsck;
mod fstab;
mod full_masters;
mod full_nodes;
mod garbage;
mod installed;
mod key_value_benchmark;
mod key_values;
mod killed_comparison;
mod killed_mount;
mod late_answers;
mod locks;
mod long_writers;
mod lost_majority;
mod lost_targets;
mod many_readers;
mod many_writers;
mod masters_killed_at_work;
mod memory;
mod monitoring;
mod move_crash_points;
mod moved_names;
mod node_events;
mod older_masters;
mod one_version;
mod open_files;
mod operating_guide;
mod ordinary_users;
mod power_cut;
mod programs;
mod rebalance;
mod refused_starts;
mod renames;
mod repairs;
mod request_deadline;
mod restart;
mod secured;
mod securing;
mod shell;
mod short_absences;
mod slow_connections;
mod slow_links;
mod soak;
mod space;
mod stable_listing;
mod stop_signals;
mod trusted_files;
mod visibility;
mod watching;
mod write_once;
mod writer_promises;
