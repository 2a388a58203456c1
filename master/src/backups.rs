//! Backup files of the masters: verification, and the rotating backups of the setting `[backup]`.

mod contents;
mod rotation;
mod schedule;

pub use contents::{BackupContents, verify_backup};
pub use schedule::BackupStatus;

pub(crate) use contents::{backup_time, inspect};
pub(crate) use schedule::BackupSchedule;
