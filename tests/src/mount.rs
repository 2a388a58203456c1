//! An additional mount of a cluster, with its own daemon.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use crate::foreground_daemon::ForegroundDaemon;
use crate::fuse;
use crate::process::Process;
use crate::wait;

/// Timeout for a mount to become usable after its daemon starts.
const MOUNT_DEADLINE: Duration = Duration::from_secs(30);
/// The prefix of the line that a mount prints when it is ready, shortly after it appears in the mount table.
const READY: &str = "mounted at ";

/// A mount and its daemon. Dropping this value unmounts it.
#[derive(Debug)]
pub struct Mount {
    path: PathBuf,
    daemon: ForegroundDaemon,
}

impl Mount {
    /// Mounts the cluster of `masters` at `path`, creating the directory if needed.
    ///
    /// # Panics
    /// Panics if the mount does not become ready in time.
    #[must_use]
    #[track_caller]
    pub fn start(path: &Path, masters: &str, options: &[&str], log: &Path) -> Self {
        fs::create_dir_all(path).unwrap_or_else(|error| panic!("cannot create {}: {error}", path.display()));
        let text = path.to_str().expect("the path is not UTF-8");
        let mut arguments = vec!["mount", text, "--masters", masters];
        arguments.extend(options);
        // Successive mounts may share a log file, so skip its existing content.
        let said_before = fs::read(log).map_or(0, |output| output.len());
        let mut mount = Self { path: path.to_path_buf(), daemon: ForegroundDaemon::start(&arguments, log) };
        let is_ready =
            |mount: &Self| mount.daemon.read_log()[said_before..].lines().any(|line| line.starts_with(READY));
        let up =
            wait::within(MOUNT_DEADLINE, || (mount.daemon.exit_status().is_some() || is_ready(&mount)).then_some(()));
        assert!(
            up.is_some() && fuse::is_mounted(path),
            "failed to mount; the daemon's log:\n{}",
            mount.daemon.read_log()
        );
        mount
    }

    /// Returns the mount point.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the process of the mount's daemon.
    #[must_use]
    pub fn process(&self) -> Process {
        self.daemon.process()
    }

    /// Waits for the mount's daemon to exit and returns its exit status.
    #[track_caller]
    pub fn wait_end(&mut self, deadline: Duration) -> ExitStatus {
        self.daemon.wait_for_exit(deadline)
    }

    /// Returns the complete log of the mount's daemon.
    #[must_use]
    pub fn read_log(&self) -> String {
        self.daemon.read_log()
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        fuse::detach(&self.path);
    }
}
