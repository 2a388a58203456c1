//! A wrapper around a running `cairn watch` process.

use std::process::ExitStatus;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde::Deserialize;

use crate::dev_cluster::DevCluster;
use crate::foreground_daemon::ForegroundDaemon;
use crate::wait;

/// Timeout for the watcher to become ready, to pause or to exit.
const DEADLINE: Duration = Duration::from_secs(30);
/// The prefix of the watcher's status messages. All other lines are events.
const MESSAGE_PREFIX: &str = "cairn: ";

/// A running `cairn watch` process. Dropping this value kills the process.
#[derive(Debug)]
pub struct KeyWatcher {
    daemon: ForegroundDaemon,
}

/// A line of `cairn watch --json`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct WatchedChange {
    /// The Raft log index of the change.
    pub index: u64,
    /// The key that changed.
    pub key: String,
    /// The kind of change.
    pub change: String,
    /// The UUID of the key's blob, or `None` if the key was removed.
    pub uuid: Option<String>,
    /// The blob's size in bytes.
    pub size: Option<u64>,
}

impl KeyWatcher {
    /// Starts `cairn watch` with `arguments` and waits until it is ready to report changes.
    ///
    /// # Panics
    /// Panics if the watcher does not become ready in time.
    #[must_use]
    #[track_caller]
    pub fn start(cluster: &DevCluster, arguments: &[&str]) -> Self {
        let log = cluster.scratch_dir("test-logs").join(format!("watch-{}.log", arguments.join("-").replace('/', "_")));
        let arguments = [&["watch", "--masters", cluster.masters()], arguments].concat();
        let watcher = Self { daemon: ForegroundDaemon::start(&arguments, &log) };
        wait::until_true("the watcher is ready", DEADLINE, || watcher.read_log().contains("ready\n"));
        watcher
    }

    /// Returns the watcher's complete output, including status messages.
    #[must_use]
    pub fn read_log(&self) -> String {
        self.daemon.read_log()
    }

    /// Returns the complete event lines printed so far.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let output = self.read_log();
        let whole = output.rsplit_once('\n').map_or("", |(whole, _)| whole);
        whole.lines().filter(|line| !line.is_empty() && !line.starts_with(MESSAGE_PREFIX)).map(str::to_owned).collect()
    }

    /// Waits for exactly `count` event lines and returns them.
    ///
    /// # Panics
    /// Panics if fewer lines arrive within `deadline`, or if there are more.
    #[track_caller]
    pub fn wait_lines(&self, count: usize, deadline: Duration) -> Vec<String> {
        let Some(lines) = wait::within(deadline, || Some(self.lines()).filter(|lines| lines.len() >= count)) else {
            panic!("fewer than {count} changes were reported within {deadline:?}; output:\n{}", self.read_log());
        };
        assert_eq!(lines.len(), count, "the watcher reported too many changes:\n{}", self.read_log());
        lines
    }

    /// Like [`Self::wait_lines`], but parses the lines of a watcher that was started with `--json`.
    ///
    /// # Panics
    /// Panics if the number of lines is wrong or a line cannot be parsed.
    #[track_caller]
    pub fn wait_changes(&self, count: usize, deadline: Duration) -> Vec<WatchedChange> {
        let parsed = |line: String| serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"));
        self.wait_lines(count, deadline).into_iter().map(parsed).collect()
    }

    /// Pauses the watcher with SIGSTOP.
    pub fn freeze(&self) {
        let process = self.daemon.process();
        process.signal(Signal::SIGSTOP);
        process.wait_stopped(DEADLINE);
    }

    /// Resumes the watcher with SIGCONT.
    pub fn thaw(&self) {
        self.daemon.process().signal(Signal::SIGCONT);
    }

    /// Sends SIGINT, as Ctrl-C does, and returns the watcher's exit status.
    #[track_caller]
    pub fn stop(mut self) -> ExitStatus {
        self.daemon.process().signal(Signal::SIGINT);
        self.daemon.wait_for_exit(DEADLINE)
    }
}
