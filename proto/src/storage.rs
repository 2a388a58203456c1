//! Disk helpers for the daemons: atomic file replacement, detection of truncated `RocksDB` manifests, and the file
//! format of master backups.

mod atomic_file;
mod backup_file;
mod manifest_mark;
mod manifest_watcher;
mod replace_file;
mod torn_record;

pub use atomic_file::AtomicFile;
pub use backup_file::{BackupFileError, BackupReader, BackupWriter};
pub use manifest_mark::{ManifestError, check_manifest, remove_manifest_mark};
pub use manifest_watcher::ManifestWatcher;
pub use replace_file::{DATA_DIR_MODE, create_data_dir, parent_of, replace_file, sync_dir};
pub use torn_record::truncate_torn_record;

/// The former name of [`AtomicFile`].
#[deprecated(note = "renamed to `AtomicFile`")]
pub type DraftFile = AtomicFile;
