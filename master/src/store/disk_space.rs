//! Free space on a master's data disk: monitoring, refusal of growth, and reclamation.

mod monitor;
mod reserve;
mod shortage;
mod thresholds;

pub(super) use monitor::DiskSpaceMonitor;
pub(super) use reserve::release_start_reserve;
pub(super) use shortage::missing_bytes;
