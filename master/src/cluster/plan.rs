//! The plan for the hardware of `cairn server`: the places of masters and backups, the layout, and what may fail.
//!
//! Each decision is a pure function of the status. [`Planner`] adds the servers' reports and the waiting times.

#![allow(missing_docs, reason = "the module is not part of the public API")]

mod backup_places;
mod disk_tolerance;
mod host_reports;
mod layout;
mod layout_job;
mod machines;
mod master_steps;
mod planner;
mod server_disks;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use super::nodes::NODE_WAS_REMOVED;
pub use super::scheduler::ChunkCounts;
pub(crate) use layout_job::LayoutJob;
pub use master_steps::MASTERS;
pub(crate) use planner::Planner;
pub use server_disks::{DRIVE_LABEL, ServerDisk, disks_by_host, host_in, host_of, master_name};
