use cairn_report::{ExitStatus, Failure};

/// An error of `cairn server`. Each message includes the next step.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ServerFailure {
    /// The settings are invalid, or contradict the labels on the disks. A restart does not help.
    #[error("{0}")]
    Settings(String),
    /// A disk is missing or unusable.
    #[error("{0}")]
    Disk(String),
    /// This host's address is unusable, or another host disagrees with this one.
    #[error("{0}")]
    Hosts(String),
    /// A daemon could not be started or stopped, or has exited.
    #[error("{0}")]
    Daemon(String),
}

/// systemd restarts the server after all but a usage error.
impl From<ServerFailure> for Failure {
    fn from(error: ServerFailure) -> Self {
        if let ServerFailure::Settings(_) = error { Self::usage(error) } else { Self::new(ExitStatus::Failed, error) }
    }
}
