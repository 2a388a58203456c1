//! The metadata service of Cairn. See `DESIGN.md`.

pub mod access;
pub mod administration;
pub mod adoption;
pub mod backups;
pub mod blobs;
pub mod clock;
pub mod cluster_settings;
mod config;
mod environment;
pub mod failure;
pub mod fsck;
mod garbage;
pub mod group;
pub mod inventory;
pub mod jobs;
pub mod keys;
pub mod kv;
pub mod leader_state;
pub mod leadership;
mod lease;
pub mod ledger;
pub mod lineage;
pub mod nodes;
pub mod records;
pub mod scheduler;
mod serials;
mod server;
pub mod service;
pub mod sessions;
pub mod state;
pub mod status;
pub mod store;
mod stripes;
pub mod transactions;
pub mod watching;

#[cfg(test)]
mod fakes;

pub use config::{BackupConfig, Config, InvalidConfig, LogConfig, MemberConfig, TimingConfig};
pub use environment::Environment;
pub use server::{ListeningMaster, Master, RunError, plan_recovery, recover, restore, run_in};
