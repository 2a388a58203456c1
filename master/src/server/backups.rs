//! Backups of the masters' state: verification, and the rotating backups that `[backup]` configures.

mod contents;
mod mount_watch;
mod rotation;
mod schedule;

pub use contents::{BackupContents, verify_backup};
pub use rotation::{Rotation, file_name, time_of};
pub use schedule::{BackupDirCheck, BackupStatus};

pub(crate) use contents::{backup_time, inspect};
pub(crate) use schedule::BackupSchedule;
