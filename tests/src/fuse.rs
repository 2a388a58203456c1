//! Helpers to detect FUSE support, inspect FUSE mounts and unmount them.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::mount::{MntFlags, umount2};

/// A shell command that unmounts other tests' FUSE and loop mounts. Scripts in a new mount namespace must run it first.
///
/// A new namespace copies all existing mounts, which would keep them alive after their tests have unmounted them. That
/// would break power cuts and tests that wait for a mount to exit. Failures are ignored, because another test may
/// remove its mount point after it was listed.
pub const UNMOUNT_OTHER_TESTS: &str = r"awk '/ - (fuse(\.cairn)?|ext4 \/dev\/loop[0-9]+) / {print $5}' /proc/self/mountinfo | xargs -r umount -il || true";

/// Returns true if tests can mount. Returns false and prints a notice if `/dev/fuse` is missing and `CAIRN_NO_FUSE=1`
/// is set.
///
/// # Panics
/// Panics if `/dev/fuse` is missing and `CAIRN_NO_FUSE=1` is not set, so that tests are never skipped silently.
#[must_use]
pub fn is_usable() -> bool {
    if Path::new("/dev/fuse").exists() {
        return true;
    }
    let wanted = std::env::var_os("CAIRN_NO_FUSE").is_some_and(|value| value == "1");
    assert!(wanted, "this test needs /dev/fuse, which is missing; set CAIRN_NO_FUSE=1 to skip the tests that mount");
    notice("skipped: no /dev/fuse, and CAIRN_NO_FUSE=1 is set");
    false
}

/// Prints a `NOTICE` line that `make test` shows even if the test passes, for example to report a skipped test.
///
/// # Panics
/// Panics if standard error is closed.
pub fn notice(text: &str) {
    let thread = std::thread::current();
    let name = thread.name().unwrap_or("a test");
    writeln!(io::stderr(), "NOTICE {name}: {text}").expect("failed to write to standard error");
}

/// Returns true if `path` is a mount point.
///
/// # Panics
/// Panics if the mount table cannot be read.
#[must_use]
pub fn is_mounted(path: &Path) -> bool {
    device(path).is_some()
}

/// Returns the FUSE mount points below `directory`.
pub(crate) fn mounts_below(directory: &Path) -> Vec<PathBuf> {
    let table = fs::read_to_string("/proc/self/mountinfo").expect("failed to read the mount table");
    let points = table.lines().filter(|line| line.contains(" - fuse")).filter_map(|line| line.split(' ').nth(4));
    points.map(PathBuf::from).filter(|point| point.starts_with(directory)).collect()
}

/// Returns the `major:minor` device number of the file system mounted at `path`.
fn device(path: &Path) -> Option<String> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").expect("failed to read the mount table");
    let path = path.to_str().expect("the path is not UTF-8");
    let mut entries = mounts.lines().map(|line| line.split(' ').collect::<Vec<_>>());
    entries.find(|words| words[4] == path).map(|words| words[2].to_owned())
}

/// Returns the number of FUSE requests that are queued for a mount's daemon or are being processed by it.
///
/// # Panics
/// Panics if the count cannot be read. Reading it requires the permissions of the user who mounted.
#[must_use]
pub fn waiting_requests(path: &Path) -> usize {
    let count = fs::read_to_string(connection(path).join("waiting"))
        .expect("failed to read the FUSE connection's request count");
    count.trim().parse().expect("the FUSE request count is not a number")
}

/// Aborts a mount's FUSE connection, which fails all requests that are waiting for the daemon.
///
/// # Panics
/// Panics if the kernel rejects the abort.
pub fn abort(path: &Path) {
    fs::write(connection(path).join("abort"), "1").expect("failed to abort the FUSE connection");
}

/// Returns the sysfs directory of a mount's FUSE connection.
fn connection(path: &Path) -> PathBuf {
    let device = device(path).unwrap_or_else(|| panic!("nothing is mounted at {}", path.display()));
    Path::new("/sys/fs/fuse/connections").join(device.trim_start_matches("0:"))
}

/// Lazily unmounts `path`, even if the mount is busy or its daemon is dead. Does nothing if `path` is not mounted.
///
/// # Panics
/// Panics if `path` is still mounted afterwards.
pub fn detach(path: &Path) {
    if !is_mounted(path) {
        return;
    }
    if umount2(path, MntFlags::MNT_DETACH).is_err() {
        let helper = Command::new("fusermount3").arg("-uz").arg(path).status();
        helper.expect("failed to run fusermount3");
    }
    assert!(!is_mounted(path), "{} is still mounted", path.display());
}

#[cfg(test)]
mod tests {
    use super::is_mounted;
    use std::path::Path;

    #[test]
    fn is_mounted_detects_only_mount_points() {
        let directory = tempfile::tempdir().unwrap();
        assert!(is_mounted(Path::new("/proc")));
        assert!(!is_mounted(directory.path()));
    }
}
