//! Paths of the binaries under test, of their source and of their data.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{COMMAND_DEADLINE, CommandOutput};

/// Returns the cargo profile directory of the running test or benchmark, such as `target/release`.
///
/// # Panics
/// Panics if the running binary is not in a cargo target directory.
#[must_use]
pub fn profile_directory() -> PathBuf {
    let program = std::env::current_exe().expect("failed to get the path of the running binary");
    profile_directory_of(&program).unwrap_or_else(|| panic!("{} is not in a cargo target directory", program.display()))
}

/// Returns the root of the workspace under test. Prefers the path that cargo sets at run time, because the compile-time
/// path may belong to another clone that shares the target directory.
#[must_use]
pub fn workspace_root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    let mut root = PathBuf::from(package);
    root.pop();
    root
}

/// Creates and returns the parent directory of test clusters: `CAIRN_TEST_DIR`, or `clusters` in the profile directory.
///
/// # Panics
/// Panics if the directory cannot be created.
#[must_use]
pub fn clusters_directory() -> PathBuf {
    let directory =
        std::env::var_os("CAIRN_TEST_DIR").map_or_else(|| profile_directory().join("clusters"), PathBuf::from);
    std::fs::create_dir_all(&directory)
        .unwrap_or_else(|error| panic!("cannot create {}: {error}", directory.display()));
    directory
}

/// Cargo puts a program in the profile directory, and a test in `build/PACKAGE/HASH/out` below it.
fn profile_directory_of(program: &Path) -> Option<PathBuf> {
    let directory = program.parent()?;
    let directory = if directory.file_name()? == "out" { directory.ancestors().nth(4)? } else { directory };
    Some(directory.to_path_buf())
}

/// Returns the path of `cairn-subject`, which runs masters and nodes with test-only faults.
///
/// # Panics
/// Panics if the binary has not been built.
#[must_use]
pub fn subject_binary() -> PathBuf {
    built_binary("cairn-subject")
}

/// Returns the path of the `cairn` binary, or the value of `CAIRN_PROGRAM` if that is set.
///
/// The binary belongs to another package, so cargo does not build it for these tests.
///
/// # Panics
/// Panics if the binary has not been built.
#[must_use]
pub fn cairn_binary() -> PathBuf {
    std::env::var_os("CAIRN_PROGRAM").map_or_else(|| built_binary("cairn"), PathBuf::from)
}

/// Returns the value of `CAIRN_OTHER`, which `make compat` sets to the previous release, or else [`cairn_binary`].
#[must_use]
pub fn other_binary() -> PathBuf {
    std::env::var_os("CAIRN_OTHER").map_or_else(cairn_binary, PathBuf::from)
}

/// Returns true if the `cairn` binary has the S3 gateway. A build without the feature `s3` does not.
#[must_use]
pub fn has_gateway() -> bool {
    CommandOutput::run(Command::new(cairn_binary()).args(["config", "reference", "s3"]), COMMAND_DEADLINE).succeeded()
}

fn built_binary(name: &str) -> PathBuf {
    let program = profile_directory().join(name);
    assert!(
        program.is_file(),
        "{} is missing: run `cargo build --release --workspace --bin cairn` first (`make test` does)",
        program.display()
    );
    program
}

#[cfg(test)]
mod tests {
    use super::profile_directory_of;
    use std::path::{Path, PathBuf};

    #[test]
    fn tests_and_binaries_share_the_profile_directory() {
        let expected = Some(PathBuf::from("/t/release"));
        assert_eq!(profile_directory_of(Path::new("/t/release/build/cairn-tests/0123/out/cluster-0123")), expected);
        assert_eq!(profile_directory_of(Path::new("/t/release/cairn-bench")), expected);
    }
}
