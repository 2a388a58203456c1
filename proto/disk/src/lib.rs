//! Crash-safe file operations for the daemons and the command line: atomic replacement, directory syncs, sparse
//! files, and detection of truncated RocksDB manifests.

mod atomic_file;
mod file_system_id;
mod inodes;
mod manifest_mark;
mod manifest_watcher;
mod remedy;
mod replace_file;
mod sparse_file;
mod torn_record;

pub use atomic_file::AtomicFile;
pub use file_system_id::file_system_id;
#[doc(hidden)]
pub use inodes::Inodes;
pub use manifest_mark::{ManifestError, check_manifest, remove_manifest_mark};
pub use manifest_watcher::ManifestWatcher;
pub use remedy::remedy;
pub use replace_file::{DATA_DIR_MODE, create_data_dir, if_exists, parent_of, replace_file, sync_dir};
pub use sparse_file::{HoleCursor, Piece, append_hole};
pub use torn_record::truncate_torn_record;
