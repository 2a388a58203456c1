//! Encrypted backups in an S3 bucket. `fs/docs/reference/s3-backups.md` has the format and the protocol.

mod check;
mod config;
mod create;
mod damage_notes;
mod format;
mod inventory;
mod packer;
mod pieces;
mod protocol;
mod prune;
mod read_plan;
mod restore;
mod s3;
mod settings;
mod storage;
mod table;
mod vanished;
mod verify;

#[doc(hidden)]
pub use crate::restore::SettingCounts;
#[doc(hidden)]
pub use config::{Location, TargetConfig};
#[doc(hidden)]
pub use create::{CreateOptions, Created};
#[doc(hidden)]
pub use inventory::ListedBackup;
#[doc(hidden)]
pub use restore::ChosenBackup;
#[doc(hidden)]
pub use s3::Traffic;
#[doc(hidden)]
pub use settings::SavedSettings;
#[doc(hidden)]
pub use storage::Target;
#[doc(hidden)]
pub use verify::Verified;
