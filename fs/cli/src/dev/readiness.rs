use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval, timeout};

use super::daemon::{Daemon, DaemonKind};
use super::directory::{ClusterDirectory, replace_file};
use super::failure::DevFailure;
use super::observer::{ClusterSnapshot, Observer, ServiceState, is_serving};
use super::startup_display::StartupDisplay;
use super::supervisor::{DaemonExit, Supervisor};
use crate::config_file::dev_section::DevSettings;

/// Interval between status polls. The masters send no notification when a node becomes active.
const POLL_INTERVAL: Duration = Duration::from_millis(30);

/// Waits until each of `daemons` is ready, or is known to be out of service. Fails if a daemon exits or the timeout
/// expires.
pub(crate) async fn wait_ready(
    directory: &ClusterDirectory,
    settings: &DevSettings,
    daemons: &[Daemon],
    supervisor: &mut Supervisor,
    display: &mut StartupDisplay,
    time_limit: Duration,
) -> Result<(), DevFailure> {
    let ready = async {
        let mut observer = Observer::of(directory, settings);
        let mut ticks = interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while daemons.iter().any(|daemon| display.is_waiting_for(daemon)) {
            tokio::select! {
                end = supervisor.next_exit() => {
                    let end = end?;
                    match removed_daemon(directory, daemons, &end, &mut observer).await {
                        Some(daemon) => {
                            display.mark_finished(daemon, ServiceState::Removed, &rejoin_hint(directory, daemon));
                        }
                        None => return Err(supervisor.early_exit_error(&end, directory)),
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
    directory: &ClusterDirectory,
    daemon: &Daemon,
    supervisor: &mut Supervisor,
    display: &mut StartupDisplay,
    time_limit: Duration,
) -> Result<(), DevFailure> {
    let answering = async {
        let mut ticks = interval(POLL_INTERVAL);
        loop {
            tokio::select! {
                end = supervisor.next_exit() => return Err(supervisor.early_exit_error(&end?, directory)),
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
