//! Backup files of the masters: verification.

mod contents;

pub use contents::{BackupContents, verify_backup};

pub(crate) use contents::{backup_time, inspect};
