//! Starts the daemons of a dev cluster, waits until they are ready, and reports their exits.

use std::future::pending;
use std::io;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::daemon::{Daemon, DaemonKind};
use super::directory::{ClusterDirectory, replace_file};
use super::failure::DevFailure;
use super::observer::{ClusterSnapshot, Observer, ServiceState, is_serving};
use super::startup_display::StartupDisplay;
use crate::connection::dev_section::DevSettings;
use crate::logging::log_tail;

/// Interval between status polls. The masters send no notification when a node becomes active.
const POLL_INTERVAL: Duration = Duration::from_millis(30);

/// The exit of a daemon's process.
#[derive(Debug)]
pub(crate) struct DaemonExit {
    pub(crate) name: String,
    /// The exit code or signal, as text.
    pub(crate) how: String,
    /// Length of the daemon's log file before this process started it.
    log_start: u64,
}

/// A monitor for the daemons of a cluster, both child processes and daemons that were already running.
pub(crate) struct Supervisor<'a> {
    directory: &'a ClusterDirectory,
    settings: &'a DevSettings,
    /// Timeout of each wait for daemons to become ready.
    time_limit: Duration,
    exits: JoinSet<io::Result<DaemonExit>>,
}

impl<'a> Supervisor<'a> {
    pub(crate) fn new(directory: &'a ClusterDirectory, settings: &'a DevSettings, time_limit: Duration) -> Self {
        Self { directory, settings, time_limit, exits: JoinSet::new() }
    }

    /// Starts those of `daemons` that are not running, and monitors all of them.
    pub(crate) fn start_missing(&mut self, daemons: &[Daemon]) -> Result<(), DevFailure> {
        for daemon in daemons {
            let name = daemon.name.clone();
            if let Some(process) = daemon.process(self.directory)? {
                daemon.remove_boot_file(self.directory)?;
                let exit = DaemonExit { name, how: "exit status unknown".to_owned(), log_start: 0 };
                self.exits.spawn(async move { process.wait_for_exit().await.map(|()| exit) });
            } else {
                let (mut child, log_start) = daemon.spawn(self.directory)?;
                let exit = async move { Ok(DaemonExit { name, how: child.wait().await?.to_string(), log_start }) };
                self.exits.spawn(exit);
            }
        }
        Ok(())
    }

    /// Waits for the next daemon to exit.
    pub(crate) async fn next_exit(&mut self) -> Result<DaemonExit, DevFailure> {
        let Some(exit) = self.exits.join_next().await else { return pending().await };
        exit.map_err(io::Error::from).flatten().map_err(DevFailure::process("wait for", "a daemon"))
    }

    /// Waits until each of `daemons` is ready, or is known to be out of service. Fails if a daemon exits or the timeout
    /// expires.
    pub(crate) async fn wait_ready(
        &mut self,
        daemons: &[Daemon],
        display: &mut StartupDisplay,
    ) -> Result<(), DevFailure> {
        let Self { directory, time_limit, .. } = *self;
        let ready = async {
            let mut observer = Observer::of(directory, self.settings);
            let mut ticks = interval(POLL_INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            while daemons.iter().any(|daemon| display.is_waiting_for(daemon)) {
                tokio::select! {
                    end = self.next_exit() => {
                        let end = end?;
                        match removed_daemon(directory, daemons, &end, &mut observer).await {
                            Some(daemon) => {
                                display.mark_finished(daemon, ServiceState::Removed, &rejoin_hint(directory, daemon));
                            }
                            None => return Err(early_exit_error(end, directory)),
                        }
                    }
                    _ = ticks.tick() => poll(directory, daemons, &mut observer, display).await?,
                }
            }
            Ok(())
        };
        let in_time = timeout(time_limit, ready).await;
        in_time.unwrap_or_else(|_| Err(timeout_error(directory, display, time_limit)))
    }

    /// Waits until a daemon responds at its address. Fails if the daemon exits or the timeout expires.
    pub(crate) async fn wait_until_serving(
        &mut self,
        daemon: &Daemon,
        display: &mut StartupDisplay,
    ) -> Result<(), DevFailure> {
        let Self { directory, time_limit, .. } = *self;
        let answering = async {
            let mut ticks = interval(POLL_INTERVAL);
            loop {
                tokio::select! {
                    end = self.next_exit() => return Err(early_exit_error(end?, directory)),
                    _ = ticks.tick() => if is_serving(directory, daemon).await {
                        display.mark_finished(daemon, ServiceState::Ready, "");
                        return Ok(());
                    },
                }
            }
        };
        let in_time = timeout(time_limit, answering).await;
        in_time.unwrap_or_else(|_| Err(timeout_error(directory, display, time_limit)))
    }
}

/// Returns the error for a daemon that exited before it was ready, including the last lines of its log.
fn early_exit_error(DaemonExit { name, how, log_start }: DaemonExit, directory: &ClusterDirectory) -> DevFailure {
    let log = directory.log(&name);
    DevFailure::ExitedEarly { name, how, tail: log_tail(&log, log_start), log }
}

fn timeout_error(directory: &ClusterDirectory, display: &StartupDisplay, time_limit: Duration) -> DevFailure {
    DevFailure::StartTimeout {
        seconds: time_limit.as_secs(),
        waiting: display.waiting().join(", "),
        logs: directory.logs(),
    }
}

async fn poll(
    directory: &ClusterDirectory,
    daemons: &[Daemon],
    observer: &mut Observer,
    display: &mut StartupDisplay,
) -> Result<(), DevFailure> {
    let snapshot = observer.poll().await;
    for daemon in daemons.iter().filter(|_| snapshot.elected) {
        if !display.is_waiting_for(daemon) || !is_new_boot(directory, daemon, &snapshot) {
            continue;
        }
        match snapshot.service_state(daemon) {
            Some(ServiceState::Removed) => {
                display.mark_finished(daemon, ServiceState::Removed, &rejoin_hint(directory, daemon));
            }
            Some(service_state) if is_serving(directory, daemon).await => {
                record_boot(directory, daemon, &snapshot)?;
                display.mark_finished(daemon, service_state, if snapshot.is_elected(daemon) { "elected" } else { "" });
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns the daemon that exited, if it did so because it was removed from the cluster.
async fn removed_daemon<'a>(
    directory: &ClusterDirectory,
    daemons: &'a [Daemon],
    end: &DaemonExit,
    observer: &mut Observer,
) -> Option<&'a Daemon> {
    let daemon = daemons.iter().find(|daemon| daemon.name == end.name)?;
    let is_removed = match daemon.kind {
        // A master with a removal marker exits immediately, often before any other master can list the members.
        DaemonKind::Master => {
            directory.removal_marker(&daemon.name).exists() || observer.is_master_removed(&daemon.name).await
        }
        DaemonKind::Node => matches!(observer.poll().await.service_state(daemon), Some(ServiceState::Removed)),
        DaemonKind::Mount | DaemonKind::Gateway => false,
    };
    is_removed.then_some(daemon)
}

/// Returns a hint on how a removed node can rejoin. Returns an empty string for a master, which cannot rejoin.
fn rejoin_hint(directory: &ClusterDirectory, daemon: &Daemon) -> String {
    match daemon.kind {
        DaemonKind::Node => {
            format!("permanently; to add it as a new node, delete {}", directory.data(&daemon.name).display())
        }
        DaemonKind::Master | DaemonKind::Mount | DaemonKind::Gateway => String::new(),
    }
}

/// Returns true if the masters report the newly started process. For a while after a node exits, they still report its
/// previous boot as active.
fn is_new_boot(directory: &ClusterDirectory, daemon: &Daemon, snapshot: &ClusterSnapshot) -> bool {
    let before = std::fs::read_to_string(directory.boot_file(&daemon.name)).ok();
    before.is_none() || snapshot.boot(daemon) != before
}

fn record_boot(directory: &ClusterDirectory, daemon: &Daemon, snapshot: &ClusterSnapshot) -> Result<(), DevFailure> {
    match snapshot.boot(daemon) {
        Some(boot) if daemon.kind == DaemonKind::Node => replace_file(&directory.boot_file(&daemon.name), &boot),
        _ => Ok(()),
    }
}
