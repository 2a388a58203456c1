//! Requests on the history: resolving points in time, listing versions and changes, and managing snapshots.

mod changes;
#[cfg(test)]
mod cost_tests;
mod key_changes;
mod lost_settings;
mod manager;
mod owner_filters;
mod points;
mod prefix_walk;
mod snapshots;
#[cfg(test)]
mod tests;
mod times;

pub(crate) use manager::HistoryManager;
pub(crate) use points::oldest_time;
pub(crate) use snapshots::{SNAPSHOTS_LIMIT, claimed_snapshots, plan_create};
pub(crate) use times::HistoryTimes;
