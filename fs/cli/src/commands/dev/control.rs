//! `cairn dev stop`, `start` and `kill`.

use std::time::Duration;

use cairn_daemon::process::{DAEMON_STOP_TIMEOUT, Process, StopOutcome, become_directory_owner};
use cairn_report::{ExitStatus, Failure};
use futures_util::future::try_join_all;
use nix::sys::signal::Signal;

use super::daemon::{Daemon, DaemonKind, daemons, find};
use super::directory::ClusterDirectory;
use super::failure::DevFailure;
use super::startup_display::StartupDisplay;
use super::supervisor::Supervisor;
use crate::connection::dev_section::DevSettings;
use crate::output::{ConsoleReporter, console};

/// Timeout for a mount to finish its pending writes and exit.
const MOUNT_STOP_TIMEOUT: Duration = Duration::from_mins(1);

/// Stops the cluster. If another `cairn dev` supervises the cluster, signals that process first and waits for it.
pub(crate) async fn stop(directory: &ClusterDirectory) -> Result<ExitStatus, Failure> {
    let settings: DevSettings = directory.existing_settings()?;
    if let Some(pid) = directory.lock_holder()? {
        let holder = Process::open(pid).map_err(DevFailure::process("find", "the other `cairn dev`"))?;
        // Check the lock again after opening the pidfd: if the holder has exited, its pid may have been reused.
        if let Some(holder) = holder.filter(|_| directory.lock_holder().is_ok_and(|now| now == Some(pid))) {
            holder.signal(Signal::SIGTERM).map_err(DevFailure::process("stop", "the other `cairn dev`"))?;
            holder.wait_for_exit().await.map_err(DevFailure::process("wait for", "the other `cairn dev`"))?;
        }
    }
    let _lock = directory.lock()?;
    stop_all(directory, &daemons(directory, &settings)).await
}

/// Stops all running daemons. The gateway and the mount stop first, so that they can finish their writes. The nodes
/// stop next, while they can still notify the masters.
pub(crate) async fn stop_all(directory: &ClusterDirectory, daemons: &[Daemon]) -> Result<ExitStatus, Failure> {
    let mut killed = Vec::new();
    for kind in [DaemonKind::Gateway, DaemonKind::Mount, DaemonKind::Node, DaemonKind::Master] {
        let of_kind = daemons.iter().filter(|daemon| daemon.kind == kind);
        let stopped = try_join_all(of_kind.map(|daemon| stop_one(directory, daemon))).await?;
        killed.extend(stopped.into_iter().flatten());
    }
    if killed.is_empty() { Ok(ExitStatus::Done) } else { Err(DevFailure::StopTimeout(killed.join(", ")).into()) }
}

/// Stops one daemon. Returns its name if it had to be killed.
async fn stop_one(directory: &ClusterDirectory, daemon: &Daemon) -> Result<Option<String>, DevFailure> {
    let Some(process) = daemon.process(directory)? else {
        daemon.remove_pid_file(directory)?;
        return Ok(None);
    };
    let time_limit = if daemon.kind == DaemonKind::Mount { MOUNT_STOP_TIMEOUT } else { DAEMON_STOP_TIMEOUT };
    let outcome = process.stop(time_limit).await.map_err(DevFailure::process("stop", &daemon.name))?;
    let killed = (outcome == StopOutcome::Killed).then(|| daemon.name.clone());
    daemon.remove_pid_file(directory)?;
    console::message(format_args!(" {:10} {}", daemon.name, if killed.is_some() { "killed" } else { "stopped" }));
    Ok(killed)
}

/// Timeout for a daemon to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts one daemon, unless it is running, and waits until it is ready. A master or gateway is ready once it responds,
/// because an election depends on other daemons.
pub(crate) async fn start(directory: &ClusterDirectory, name: &str) -> Result<ExitStatus, Failure> {
    let settings = directory.existing_settings()?;
    let daemons = daemons(directory, &settings);
    let daemon = find(&daemons, name)?;
    if let Some(process) = daemon.process(directory)? {
        console::message(format_args!(" {name:10} is already running (pid {})", process.pid()));
        return Ok(ExitStatus::Done);
    }
    // A daemon that ran as root would refuse the other daemons.
    become_directory_owner(&directory.data(name), &ConsoleReporter)?;
    let (mut supervisor, this) = (Supervisor::new(directory, &settings, START_TIMEOUT), std::slice::from_ref(daemon));
    supervisor.start_missing(this)?;
    let mut display = StartupDisplay::new(this);
    let ready = match daemon.kind {
        DaemonKind::Master | DaemonKind::Gateway => supervisor.wait_until_serving(daemon, &mut display).await,
        DaemonKind::Node | DaemonKind::Mount => supervisor.wait_ready(this, &mut display).await,
    };
    display.close();
    ready?;
    Ok(ExitStatus::Done)
}

/// Kills one daemon with SIGKILL. Leaves its pid file, so that `dev status` shows it as dead.
pub(crate) async fn kill(directory: &ClusterDirectory, name: &str) -> Result<ExitStatus, Failure> {
    let settings = directory.existing_settings()?;
    let daemons = daemons(directory, &settings);
    let daemon = find(&daemons, name)?;
    let process = daemon.process(directory)?.ok_or_else(|| DevFailure::NotRunning(name.to_owned()))?;
    process.signal(Signal::SIGKILL).map_err(DevFailure::process("kill", name))?;
    process.wait_for_exit().await.map_err(DevFailure::process("wait for", name))?;
    console::message(format_args!(" {name:10} killed (pid {})", process.pid()));
    Ok(ExitStatus::Done)
}
