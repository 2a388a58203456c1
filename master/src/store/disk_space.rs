//! Free space on a master's data disk: monitoring, refusal of growth, and reclamation.

mod thresholds;
mod monitor;
mod handover;
mod reserve;
mod shortage;

pub(super) use monitor::DiskSpaceMonitor;
pub(super) use handover::hand_over_on_low_space;
pub(super) use reserve::release_start_reserve;
