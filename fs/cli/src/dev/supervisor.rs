use std::collections::BTreeMap;
use std::io;
use std::process::ExitStatus;

use tokio::sync::mpsc;

use super::daemon::{Daemon, StartedDaemon};
use super::directory::ClusterDirectory;
use super::failure::DevFailure;
use crate::service::{Process, log_tail};

/// The exit of a daemon's process.
#[derive(Debug)]
pub(crate) struct DaemonExit {
    pub(crate) name: String,
    how: Option<ExitStatus>,
}

impl DaemonExit {
    /// Returns the exit code or signal as text.
    pub(crate) fn how(&self) -> String {
        self.how.map_or_else(|| "exit status unknown".to_owned(), |status| status.to_string())
    }
}

/// A monitor for the exits of a cluster's daemons, both child processes and daemons that were already running.
#[derive(Debug)]
pub(crate) struct Supervisor {
    exits: mpsc::UnboundedReceiver<io::Result<DaemonExit>>,
    sender: mpsc::UnboundedSender<io::Result<DaemonExit>>,
    log_starts: BTreeMap<String, u64>,
}

impl Supervisor {
    pub(crate) fn new() -> Self {
        let (sender, exits) = mpsc::unbounded_channel();
        Self { exits, sender, log_starts: BTreeMap::new() }
    }

    /// Starts monitoring a newly spawned child process.
    pub(crate) fn watch_child(&mut self, daemon: &Daemon, started: StartedDaemon) {
        self.log_starts.insert(daemon.name.clone(), started.log_start);
        let (name, sender, mut child) = (daemon.name.clone(), self.sender.clone(), started.child);
        tokio::spawn(async move {
            let end = child.wait().await.map(|status| DaemonExit { name, how: Some(status) });
            // The receiver is dropped when `cairn dev` stops supervising.
            sender.send(end).ok();
        });
    }

    /// Starts monitoring a daemon that was already running.
    pub(crate) fn watch_existing(&self, daemon: &Daemon, process: Process) {
        let (name, sender) = (daemon.name.clone(), self.sender.clone());
        tokio::spawn(async move {
            let end = process.wait_for_exit().await.map(|()| DaemonExit { name, how: None });
            sender.send(end).ok();
        });
    }

    /// Waits for the next daemon to exit.
    pub(crate) async fn next_exit(&mut self) -> Result<DaemonExit, DevFailure> {
        let end = self.exits.recv().await.expect("the channel stays open while `self` holds a sender");
        end.map_err(DevFailure::process("wait for", "a daemon"))
    }

    /// Returns the error for a daemon that exited before it was ready, including the last lines of its log.
    pub(crate) fn early_exit_error(&self, end: &DaemonExit, directory: &ClusterDirectory) -> DevFailure {
        let log = directory.log(&end.name);
        let from = self.log_starts.get(&end.name).copied().unwrap_or(0);
        let tail = log_tail(&log, from);
        DevFailure::ExitedEarly { name: end.name.clone(), how: end.how(), log, tail }
    }
}
