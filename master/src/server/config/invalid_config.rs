use cairn_codec::InvalidLayout;

use super::{KEEP_ENTRIES_LIMIT, SNAPSHOT_EVERY_ENTRIES};

/// An error in a master's configuration.
#[derive(Debug, thiserror::Error)]
pub enum InvalidConfig {
    /// The layout, cell size or stripe size is invalid.
    #[error("layout: {0}")]
    Layout(#[from] InvalidLayout),
    /// The listen address cannot be resolved.
    #[error("listen = {listen:?}: {why}")]
    Listen {
        /// The configured address.
        listen: String,
        /// The resolver's error message.
        why: String,
    },
    /// The listen address is not a loopback address, and neither TLS nor `insecure` is enabled.
    #[error(
        "listen = {listen:?} is reachable from other machines, and without credentials anyone who reaches the \
         port can read and delete all data. Create credentials (cairn security init), listen on 127.0.0.1, or \
         set insecure = true (--insecure) on a trusted network"
    )]
    NotLoopback {
        /// The configured address.
        listen: String,
    },
    /// The `members`, `join` or `address` settings are inconsistent.
    #[error("members: {0}")]
    Members(String),
    /// The `[log]` settings are out of range.
    #[error(
        "log: snapshot_every_entries must be between {} and {}, and keep_entries between \
         snapshot_every_entries and {KEEP_ENTRIES_LIMIT}",
        SNAPSHOT_EVERY_ENTRIES.start(), SNAPSHOT_EVERY_ENTRIES.end()
    )]
    Log,
    /// The `[timing]` settings are inconsistent.
    #[error("timing: {0}")]
    Timing(&'static str),
    /// The `[backup]` settings are invalid.
    #[error("backup: {0}")]
    Backup(&'static str),
}
