//! The hosts, disks and masters in a cluster's status, and the layout and the places of the masters that fit them.
//!
//! Everything is a pure function of the status, so the servers and the health verdict reach the same plan.

#![allow(missing_docs, reason = "the crate is not part of the public API")]

mod layout;
mod master_plan;
mod server_disks;
pub mod testing;

pub use layout::{ChunkCounts, active_and_needed_nodes, disks_by_host, host_in, host_of};
pub use master_plan::{MASTERS, Step, next_step};
pub use server_disks::{DRIVE_LABEL, ServerDisk, is_server_master, master_name};
