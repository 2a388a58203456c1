//! Queues of changed files, and the claims of their workers. `blobs/key_changes` adds the files.

mod claims;
mod definitions;
mod job;
mod manager;
mod results;
#[cfg(test)]
mod tests;

pub(crate) use definitions::plan_notification_setting;
pub(crate) use manager::QueueManager;
