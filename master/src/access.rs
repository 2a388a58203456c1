//! Access control: the stored access keys, and the guard that authorizes each request.

mod deletion_log;
mod guard;
mod keys;
mod validity;

pub use deletion_log::{RemovalCause, RemovedBlob, log_removals};
pub use guard::AccessGuard;
pub use keys::{AccessKeys, own_prefixes, rights};
pub use validity::format_time;
