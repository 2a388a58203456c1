use std::fs;

use cairn_tests::binary::profile_directory;
use tempfile::TempDir;

/// Creates a temporary directory on the same disk as the test clusters.
pub(super) fn scratch_directory() -> TempDir {
    let parent = profile_directory().join("clusters");
    fs::create_dir_all(&parent).expect("cannot write to the target directory");
    tempfile::Builder::new().prefix("bench-").tempdir_in(parent).expect("cannot create a temporary directory")
}
