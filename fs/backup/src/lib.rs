//! The engine of `cairn backup`, for that program only. `fs/docs/reference/file-backups.md` has the guarantees and the
//! directory format.
//!
//! A backup directory stores each blob once, as a plain file named by its id, and one checksummed list per backup. The
//! module `off_site` stores the same lists, and the contents in encrypted packs, in an S3 bucket. The engine
//! prints nothing: each operation returns a report, and passes messages and progress to its caller.

#![allow(missing_docs, reason = "the crate is not part of the public API")]

mod copies;
mod create;
mod directory;
mod error;
mod fingerprint;
mod list;
mod locks;
#[cfg(feature = "s3")]
#[doc(hidden)]
pub mod off_site;
mod prune;
mod restore;
mod scope;
mod sorter;
mod verify;

pub use create::{CreateReport, FinishedBackup, create};
pub use directory::{BackupDirectory, Notify};
pub use error::BackupError;
#[cfg(any(test, fuzzing))]
pub use list::fuzz_target::fuzz_backup_list;
pub use list::saved_file::{SpecialFile, to_hex};
#[doc(hidden)]
pub use list::saved_setting::disable_past_rules;
#[doc(hidden)]
pub use list::saved_version::VersionCounts;
pub use prune::{PruneReport, Retention, prune};
#[doc(hidden)]
pub use restore::SettingCounts;
#[doc(hidden)]
pub use restore::dates::lifecycle_date;
pub use restore::{Restore, RestoreOptions, RestoreProblem, RestoreReport};
pub use scope::Scope;
pub use verify::{VerifyReport, verify};
