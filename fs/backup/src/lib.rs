//! The engine of `cairn backup`, for that program only. `fs/docs/reference/backups.md` has the guarantees, and this
//! crate's `DESIGN.md` the format.
//!
//! `targets` writes and reads the backups in a directory or an S3 bucket, `earlier` reads the directories of 0.7.0 and
//! before, and `restore` stores either in a cluster. The engine prints nothing: each operation returns a report, and
//! passes messages and progress to its caller.

#![allow(missing_docs, reason = "the crate is not part of the public API")]

mod copies;
mod earlier;
mod error;
mod fingerprint;
mod list;
mod restore;
mod scope;
mod sorter;
mod table;
mod targets;

#[cfg(any(test, fuzzing))]
pub use list::fuzz_target::fuzz_backup_list;
pub use list::saved_file::{SpecialFile, to_hex};
pub use list::saved_setting::disable_past_rules;
pub use list::saved_version::VersionCounts;
pub use restore::dates::lifecycle_date;
pub use restore::{Restore, RestoreOptions, RestoreReport, SettingCounts, WantedSettings};
pub use scope::Scope;
pub use targets::{
    Contents, CreateOptions, CreateReport, Created, ListedBackup, Location, Omission, PruneReport, Retention, Target,
    TargetConfig, Traffic, VerifyReport,
};
