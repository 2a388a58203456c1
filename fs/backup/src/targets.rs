//! The backups at a target, which is a directory or a prefix of an S3 bucket. Both hold the same objects.

mod check;
mod config;
mod contents;
mod create;
mod damage_notes;
mod directory;
mod format;
mod inventory;
mod location;
mod packer;
mod pieces;
mod protocol;
mod prune;
mod read_plan;
mod restore;
mod retention;
#[cfg(feature = "s3")]
mod s3;
mod save;
mod series;
mod storage;
mod store;
mod vanished;
mod verify;

pub use config::TargetConfig;
pub use contents::{Contents, Omission};
pub use create::{CreateOptions, Created};
pub use inventory::ListedBackup;
pub use location::Location;
pub use retention::{PruneReport, Retention};
pub use save::CreateReport;
pub use storage::Target;
pub use store::Traffic;
pub use verify::VerifyReport;
