//! Helpers that run standard tools such as `cp`, `cat` and `bash` on a mount.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::binary::cairn_binary;
use crate::command_output::CommandOutput;
use crate::fuse::UNMOUNT_OTHER_TESTS;
use crate::scale::Scale;
use crate::workload::{self, SourceFile};
use crate::{COMMAND_DEADLINE, DevCluster};

/// Timeout for the largest copy or read in these tests, on a busy machine.
pub const BULK_DEADLINE: Duration = Duration::from_mins(10);

/// Copies `file` to `target` with `cp`. Does not check the exit status.
#[track_caller]
pub fn copy(file: &Path, target: &Path) -> CommandOutput {
    CommandOutput::run(Command::new("cp").arg(file).arg(target), BULK_DEADLINE)
}

/// Copies all `files` into a directory with a single `cp` command.
#[track_caller]
pub fn copy_all(files: &[SourceFile], directory: &Path) {
    let mut command = Command::new("cp");
    command.args(files.iter().map(|file| &file.path)).arg(directory);
    CommandOutput::run(&mut command, BULK_DEADLINE).expect_success();
}

/// Generates a large file and a tree of files, copies them into the cluster's mount, and returns the originals.
#[track_caller]
pub fn copy_big_file_and_tree(cluster: &DevCluster, scale: Scale) -> (SourceFile, Vec<SourceFile>) {
    let big = workload::random_file(&cluster.scratch_dir("source"), "big.bin", scale.big_file_bytes, 1);
    let tree = workload::tree(&cluster.scratch_dir("tree"), scale.tree_files, 2);
    copy(&big.path, &cluster.mount_path()).expect_success();
    copy_all(&tree, &cluster.mount_path());
    (big, tree)
}

/// Asserts that the copies in `directory`, read with `cat`, match the original `files`.
///
/// # Panics
/// Panics if a copy is missing or differs.
#[track_caller]
pub fn assert_read_back<'files>(directory: &Path, files: impl IntoIterator<Item = &'files SourceFile>) {
    let script = "set -o pipefail; while [ $# -gt 0 ]; do cat -- \"$1\" | cmp - \"$2\" || exit; shift 2; done";
    let mut command = Command::new("bash");
    command.args(["-c", script, "bash"]).current_dir(directory);
    for file in files {
        command.arg(&file.name).arg(&file.path);
    }
    CommandOutput::run(&mut command, BULK_DEADLINE).expect_success();
}

/// Asserts that the output of `cairn get` matches the original `file`.
///
/// # Panics
/// Panics if the command fails or the content differs.
#[track_caller]
pub fn assert_get_matches(cluster: &DevCluster, file: &SourceFile) {
    let script = "set -o pipefail; \"$1\" get \"$2\" - | cmp - \"$3\"";
    let mut command = Command::new("bash");
    command.args(["-c", script, "bash"]).arg(cairn_binary()).arg(&file.name).arg(&file.path);
    CommandOutput::run(command.env("CAIRN_MASTERS", cluster.masters()), BULK_DEADLINE).expect_success();
}

/// Runs a shell script in `directory`. Does not check the exit status.
#[track_caller]
pub fn shell(script: &str, directory: &Path, deadline: Duration) -> CommandOutput {
    CommandOutput::run(Command::new("bash").args(["-c", script]).current_dir(directory), deadline)
}

/// Runs a shell script as root in new mount and PID namespaces, whose mounts and processes end with the script. There,
/// `cairn` is on the `PATH` and every user may open `/dev/fuse`, as on most machines.
#[track_caller]
pub fn shell_in_namespace(script: &str, directory: &Path, cluster: &DevCluster) -> CommandOutput {
    let programs = cairn_binary();
    let prepare = "export LC_ALL=C HOME=\"$PWD\"; unset XDG_STATE_HOME
        mount --bind \"$PROGRAMS\" /usr/local/sbin
        mkdir fuse; mount -t tmpfs devices fuse; mknod -m 666 fuse/device c 10 229; mount --bind fuse/device /dev/fuse";
    let mut command = Command::new("unshare");
    command.args(["--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-c"]);
    // The trailing `:` stops the shell from exec'ing the last command. A command that replaced the shell and switched
    // users would outlive a test that timed out.
    let prepare = format!("set -e -o pipefail; {UNMOUNT_OTHER_TESTS}; {prepare}");
    command.arg(format!("{prepare}; {script}\n:")).current_dir(directory).env("CAIRN_MASTERS", cluster.masters());
    command.env("PROGRAMS", programs.parent().expect("the binary has no parent directory"));
    CommandOutput::run(&mut command, COMMAND_DEADLINE)
}

/// Returns true if `program` is on the `PATH`.
#[must_use]
pub fn is_installed(program: &str) -> bool {
    let script = "command -v -- \"$1\" > /dev/null";
    CommandOutput::run(Command::new("bash").args(["-c", script, "bash", program]), BULK_DEADLINE).succeeded()
}

/// Asserts that a program that the test depends on is installed.
///
/// # Panics
/// Panics if `program` is not on the `PATH`.
#[track_caller]
pub fn assert_installed(program: &str) {
    assert!(is_installed(program), "{program} is not installed; run `make setup` to install the test dependencies");
}

#[cfg(test)]
mod tests {
    use super::{assert_installed, assert_read_back, copy_all, is_installed};
    use crate::workload::tree;
    use std::fs;

    #[test]
    fn read_back_accepts_identical_copies() {
        let directory = tempfile::tempdir().unwrap();
        let files = tree(&directory.path().join("source"), 14, 3);
        copy_all(&files, directory.path());
        assert_read_back(directory.path(), &files);
    }

    #[test]
    #[should_panic(expected = "tree-00003.bin differ")]
    fn read_back_detects_modified_copy() {
        let directory = tempfile::tempdir().unwrap();
        let files = tree(&directory.path().join("source"), 4, 3);
        copy_all(&files, directory.path());
        fs::write(directory.path().join(&files[3].name), "changed").unwrap();
        assert_read_back(directory.path(), &files);
    }

    #[test]
    fn is_installed_detects_missing_program() {
        assert!(is_installed("cp"));
        assert!(!is_installed("no-such-program-anywhere"));
    }

    #[test]
    #[should_panic(expected = "make setup")]
    fn assert_installed_panics_for_missing_program() {
        assert_installed("no-such-program-anywhere");
    }
}
