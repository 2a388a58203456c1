//! Finds bad blocks in a master's log and state, and replaces both without losing the vote or an acknowledged entry.

mod fetch;
mod monitor;
mod repair;
mod scrub;

pub(super) use monitor::DamageMonitor;
pub(super) use repair::repair;
