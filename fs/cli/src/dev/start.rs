use std::time::Duration;

use super::daemon::{DaemonKind, daemons, find};
use super::directory::ClusterDirectory;
use super::readiness::{wait_ready, wait_until_serving};
use super::startup_display::StartupDisplay;
use super::supervisor::Supervisor;
use crate::output::{ExitStatus, Failure, console};

/// Timeout for a daemon to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts one daemon, unless it is running, and waits until it is ready. A master or gateway is ready once it responds,
/// because an election depends on other daemons.
pub(crate) async fn run(directory: &ClusterDirectory, name: &str) -> Result<ExitStatus, Failure> {
    let settings = directory.existing_settings()?;
    let daemons = daemons(directory, &settings);
    let daemon = find(&daemons, name)?;
    if let Some(process) = daemon.process(directory)? {
        console::message(format_args!(" {name:10} is already running (pid {})", process.pid()));
        return Ok(ExitStatus::Done);
    }
    let mut supervisor = Supervisor::new();
    supervisor.watch_child(daemon, daemon.spawn(directory)?);
    let this = std::slice::from_ref(daemon);
    let mut display = StartupDisplay::new(this);
    let ready = match daemon.kind {
        DaemonKind::Master | DaemonKind::Gateway => {
            wait_until_serving(directory, daemon, &mut supervisor, &mut display, START_TIMEOUT).await
        }
        DaemonKind::Node | DaemonKind::Mount => {
            wait_ready(directory, &settings, this, &mut supervisor, &mut display, START_TIMEOUT).await
        }
    };
    display.close();
    ready?;
    Ok(ExitStatus::Done)
}
