//! The master process: configuration, startup, leadership, gRPC services and scheduled backups.

pub(crate) mod access_guard;
mod backup_reports;
pub(crate) mod backups;
mod clock_probe;
pub(crate) mod config;
pub(crate) mod daemon;
pub(crate) mod environment;
pub(crate) mod group_status;
mod handover;
pub(crate) mod leader_state;
pub(crate) mod leadership;
mod link_monitor;
mod node_probe;
pub(crate) mod service;
