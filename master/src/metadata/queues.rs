//! Queues of changed files, and the claims of their workers. `blobs/key_changes` adds the files.

mod claims;
mod definitions;
mod job;
mod manager;
mod open_files;
mod results;
mod search;
#[cfg(test)]
mod tests;

pub(crate) use claims::{ClaimTable, WRITTEN_POSITIONS_LIMIT};
pub(crate) use definitions::plan_notification_setting;
pub(crate) use manager::QueueManager;
pub(crate) use open_files::fail_open_files;
pub(crate) use results::plan_finish;
pub(crate) use search::{request_search, searched_prefixes};
