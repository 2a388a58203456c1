use std::io;
use std::path::PathBuf;

use cairn_report::{ExitStatus, Failure};

use super::ports::PortError;
use super::settings::SettingsError;

/// An error in starting, stopping or changing a dev cluster.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DevFailure {
    /// The requested settings are invalid.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The cluster's ports are in use.
    #[error(transparent)]
    Port(#[from] PortError),
    /// An operation on one of the cluster's files failed.
    #[error("cannot {action} {}: {source}", .path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    /// The directory has contents that do not belong to a dev cluster.
    #[error("{} is not empty and holds no dev cluster", .0.display())]
    NotClusterDirectory(PathBuf),
    /// The directory contains no dev cluster.
    #[error("no dev cluster in {}", .0.display())]
    NoCluster(PathBuf),
    /// Another `cairn dev` holds the directory lock.
    #[error("another `cairn dev` (pid {pid}) is using {}", .directory.display())]
    Busy { directory: PathBuf, pid: String },
    /// The cluster is already mounted at a different path.
    #[error("the cluster is already mounted at {}", .0.display())]
    MountedElsewhere(PathBuf),
    /// The running mount would have to be restarted to turn directories on or off.
    #[error("cannot turn directories on or off while the cluster is mounted at {}", .0.display())]
    MountedWithOtherView(PathBuf),
    /// `--no-s3` would leave a gateway running that `cairn dev stop` no longer finds.
    #[error("cannot turn S3 off while the cluster's gateway is running")]
    GatewayRunning,
    /// The cluster has no daemon with the given name.
    #[error("unknown daemon {name:?}; the cluster has {known}")]
    UnknownDaemon {
        name: String,
        /// Comma-separated names of the cluster's daemons.
        known: String,
    },
    /// The daemon is not running.
    #[error("{0} is not running")]
    NotRunning(String),
    /// An operation on a daemon's process failed.
    #[error("cannot {action} {name}: {source}")]
    Process { action: &'static str, name: String, source: io::Error },
    /// A daemon exited before it was ready.
    #[error("{name} exited ({how}) before it was ready; last lines of {}:\n{tail}", .log.display())]
    ExitedEarly {
        name: String,
        /// The exit code or signal, as text.
        how: String,
        log: PathBuf,
        /// The last lines of the log.
        tail: String,
    },
    /// Some daemons did not become ready before the timeout.
    #[error("not ready after {seconds} s: {waiting}; their logs are in {}", .logs.display())]
    StartTimeout {
        seconds: u64,
        /// Comma-separated names of the daemons that are not ready.
        waiting: String,
        /// The log directory.
        logs: PathBuf,
    },
    /// Some daemons did not stop before the timeout and were killed.
    #[error("killed {0} after the shutdown timeout")]
    StopTimeout(String),
}

impl DevFailure {
    /// Returns a `map_err` closure that wraps an I/O error as [`Self::File`].
    pub(crate) fn file(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { action, path, source }
    }

    /// Returns a `map_err` closure that wraps an I/O error as [`Self::Process`].
    pub(crate) fn process(action: &'static str, name: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let name = name.into();
        move |source| Self::Process { action, name, source }
    }
}

impl From<DevFailure> for Failure {
    fn from(error: DevFailure) -> Self {
        let (status, next_step) = match error {
            DevFailure::Settings(_) | DevFailure::UnknownDaemon { .. } => (ExitStatus::Usage, None),
            DevFailure::Port(PortError::InUse { .. }) => {
                (ExitStatus::Failed, Some("choose other ports with --base-port P"))
            }
            DevFailure::NotClusterDirectory(_) => (ExitStatus::Failed, Some("choose a new directory with --dir DIR")),
            DevFailure::NoCluster(_) => (ExitStatus::NotFound, Some("start one with: cairn dev --dir DIR")),
            DevFailure::Busy { .. }
            | DevFailure::MountedElsewhere(_)
            | DevFailure::MountedWithOtherView(_)
            | DevFailure::GatewayRunning => (ExitStatus::Failed, Some("stop it with: cairn dev stop --dir DIR")),
            DevFailure::NotRunning(_) => (ExitStatus::Failed, Some("see cairn dev status")),
            DevFailure::StartTimeout { .. } => (ExitStatus::NotReady, Some("see cairn dev status")),
            _ => (ExitStatus::Failed, None),
        };
        Self::Command { message: error.to_string(), status, next_step }
    }
}
