use nix::sys::signal::Signal;

use super::daemon::{daemons, find};
use super::directory::ClusterDirectory;
use super::failure::DevFailure;
use crate::output::{ExitStatus, Failure, console};

/// Kills one daemon with SIGKILL. Leaves its pid file, so that `dev status` shows it as dead.
pub(crate) async fn run(directory: &ClusterDirectory, name: &str) -> Result<ExitStatus, Failure> {
    let settings = directory.existing_settings()?;
    let daemons = daemons(directory, &settings);
    let daemon = find(&daemons, name)?;
    let process = daemon.process(directory)?.ok_or_else(|| DevFailure::NotRunning(name.to_owned()))?;
    process.signal(Signal::SIGKILL).map_err(DevFailure::process("kill", name))?;
    process.wait_for_exit().await.map_err(DevFailure::process("wait for", name))?;
    console::message(format_args!(" {name:10} killed (pid {})", process.pid()));
    Ok(ExitStatus::Done)
}
