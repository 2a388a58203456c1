//! Disk helpers for the daemons: atomic file replacement, detection of truncated `RocksDB` manifests, and the file
//! format of master backups.

mod backup_file;
mod draft_file;
mod manifest_mark;
mod manifest_watch;
mod replace_file;
mod torn_record;

pub use backup_file::{BackupFileError, BackupReader, BackupWriter};
pub use draft_file::DraftFile;
pub use manifest_mark::{ManifestError, check_manifest, forget_manifest};
pub use manifest_watch::ManifestWatch;
pub use replace_file::{DATA_DIR_MODE, create_data_dir, parent_of, replace_file, sync_dir};
pub use torn_record::drop_torn_record;
