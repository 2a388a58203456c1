//! Administrative calls: masters, nodes, clients, settings, access keys, fsck and orphan recovery.

mod access_keys;
mod chunk_check;
mod clients;
mod cluster;
mod invitations;
mod masters;
mod metadata_scans;
mod nodes;
mod orphans;

pub use chunk_check::ChunkFault;
pub use metadata_scans::{Inspection, MasterBackup};
