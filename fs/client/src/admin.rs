//! Administrative calls: masters, nodes, settings, access keys, fsck and orphan recovery.

mod access_keys;
mod chunk_check;
mod cluster_settings;
mod cluster_status;
mod inspection;
mod master_backup;
mod masters;
mod nodes;
mod orphans;

pub use chunk_check::ChunkFault;
pub use inspection::Inspection;
pub use master_backup::MasterBackup;
