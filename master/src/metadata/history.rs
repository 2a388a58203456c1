//! Requests on the history: resolving points in time, listing the versions of a key, and managing snapshots.

mod manager;
mod points;
mod snapshots;
#[cfg(test)]
mod tests;

pub(crate) use manager::HistoryManager;
pub(crate) use points::oldest_time;
