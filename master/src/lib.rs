//! The Cairn master: the metadata service, replicated with Raft. `DESIGN.md` describes how it works.
//!
//! The modules are layers. Each imports only from the layers before it: `clock`, `store`, `state`, `cluster`,
//! `metadata`, `maintenance`, `server`.

pub mod clock;
mod cluster;
#[cfg(test)]
mod fakes;
mod maintenance;
mod metadata;
mod server;
mod state;
pub mod store;

/// The parts of the planner that `cairn server` and the commands need.
#[doc(hidden)]
pub mod plan {
    #[doc(hidden)]
    pub use crate::cluster::plan::{
        ChunkCounts, DRIVE_LABEL, MASTERS, NODE_WAS_REMOVED, ServerDisk, disks_by_host, host_in, host_of, master_name,
    };
}

pub use cairn_proto::records::Pattern;
pub use cluster::cluster_settings::setting_texts;
pub use cluster::nodes::NodeTiming;
pub use cluster::scheduler::Score;
pub use maintenance::jobs::RepairSettings;
#[doc(hidden)]
pub use maintenance::recoding::DRAIN_RECODING_JOB;
pub use server::backups::{BackupContents, BackupDirCheck, BackupStatus, verify_backup};
#[doc(hidden)]
pub use server::backups::{Rotation as BackupRotation, file_name as backup_file_name, time_of as backup_time_of};
pub use server::config::{
    BackupConfig, Config, ConfigFile, InvalidConfig, LogConfig, MemberConfig, MemoryBudget, TimingConfig,
};
pub use server::daemon::{
    ListeningMaster, Master, RunError, plan_recovery, recover, restore, restore_and_list_s3_keys, run_in,
};
#[doc(hidden)]
pub use server::daemon::{inspect_survivor, recover_survivor};
pub use server::environment::Environment;
pub use server::leader_state::Settings;
pub use state::keys;
#[doc(hidden)]
pub use state::session_clients::session_clients;
pub use state::time_format::format_time;
