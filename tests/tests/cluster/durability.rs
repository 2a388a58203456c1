//! Crashes, power cuts and disk damage.

mod bit_rot;
mod crash_points;
mod damaged_data;
mod fsck;
mod known_damage;
mod move_crash_points;
mod node_blocks;
mod power_cut;
mod restart;
