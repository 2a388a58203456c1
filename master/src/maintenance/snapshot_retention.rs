//! Locks and schedules of snapshots: the requests, the status, and the job that runs the schedules.

mod job;
mod manager;
mod plans;
#[cfg(test)]
mod tests;

pub(crate) use manager::SnapshotRetention;
