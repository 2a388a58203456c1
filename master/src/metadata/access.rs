//! Access control: the stored access keys, their validity, and the audit log of deletions.

mod deletion_log;
mod keys;
mod validity;

pub(crate) use deletion_log::{RemovalCause, RemovedBlob, log_removals};
pub(crate) use keys::access_key_record;
pub(crate) use keys::{AccessKeys, own_prefixes, rights};
pub(crate) use validity::check_valid;
pub use validity::format_time;
