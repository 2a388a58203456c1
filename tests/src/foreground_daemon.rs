//! A daemon that runs as a child process of the test and logs to a file.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use crate::binary::cairn_binary;
use crate::process::Process;
use crate::wait;

/// A `cairn master`, `cairn node` or `cairn mount` child process. Dropping this value kills the process.
#[derive(Debug)]
pub struct ForegroundDaemon {
    child: Child,
    log: PathBuf,
}

impl ForegroundDaemon {
    /// Starts `cairn` with `arguments` and appends its output to the file `log`.
    ///
    /// # Panics
    /// Panics if the process cannot be spawned.
    #[must_use]
    pub fn start(arguments: &[&str], log: &Path) -> Self {
        Self::spawn(&cairn_binary(), arguments, log)
    }

    /// Starts `program` with `arguments` and appends its output to the file `log`.
    ///
    /// # Panics
    /// Panics if the process cannot be spawned.
    #[must_use]
    pub fn spawn(program: &Path, arguments: &[&str], log: &Path) -> Self {
        Self::spawn_command(Command::new(program).args(arguments), log)
    }

    /// Like [`Self::spawn`], for a prepared command.
    ///
    /// # Panics
    /// Panics if the process cannot be spawned.
    #[must_use]
    pub fn spawn_command(command: &mut Command, log: &Path) -> Self {
        let output = File::options().create(true).append(true).open(log);
        let output = output.unwrap_or_else(|error| panic!("cannot open {}: {error}", log.display()));
        let child = command
            .stdin(Stdio::null())
            .stdout(output.try_clone().expect("failed to duplicate a file descriptor"))
            .stderr(output)
            .spawn()
            .expect("failed to spawn the daemon");
        Self { child, log: log.to_path_buf() }
    }

    /// Returns the daemon's process.
    #[must_use]
    pub fn process(&self) -> Process {
        Process::new(self.child.id())
    }

    /// Returns the exit status, or `None` if the daemon is still running.
    ///
    /// # Panics
    /// Panics if the status of the child process cannot be queried.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("failed to wait for the child process")
    }

    /// Waits for the daemon to exit and returns its exit status.
    #[track_caller]
    pub fn wait_for_exit(&mut self, deadline: Duration) -> ExitStatus {
        let Some(status) = wait::within(deadline, || self.exit_status()) else {
            panic!("the daemon is still running after {deadline:?}; its log:\n{}", self.read_log());
        };
        status
    }

    /// Returns the daemon's complete log.
    ///
    /// # Panics
    /// Panics if the log file cannot be read.
    #[must_use]
    pub fn read_log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_else(|error| panic!("cannot read {}: {error}", self.log.display()))
    }
}

impl Drop for ForegroundDaemon {
    fn drop(&mut self) {
        if self.exit_status().is_none() {
            self.child.kill().expect("failed to kill the child process");
            self.child.wait().expect("failed to wait for the child process");
        }
    }
}
