//! Free space on a master's data disk: monitoring, refusal of growth, and reclamation.

mod handover;
mod monitor;
mod reserve;
mod shortage;
mod thresholds;

pub(super) use handover::hand_over_on_low_space;
pub(super) use monitor::DiskSpaceMonitor;
pub(super) use reserve::release_start_reserve;
