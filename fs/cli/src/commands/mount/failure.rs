use std::io;
use std::path::PathBuf;

use cairn_client::ClientError;
use cairn_mount::filesystem::FsError;
use cairn_mount::fuse::MountError;
use cairn_report::{ExitStatus, Failure};

/// An error in mounting or unmounting.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MountFailure {
    /// An operation on a file or directory failed.
    #[error("cannot {action} {}: {source}", .path.display())]
    File { action: &'static str, path: PathBuf, source: io::Error },
    /// The mount table could not be read.
    #[error("cannot read the mount table: {0}")]
    MountTable(io::Error),
    /// The kernel refused to mount or unmount.
    #[error(transparent)]
    Kernel(#[from] MountError),
    /// Cairn is already mounted at the path.
    #[error("Cairn is already mounted at {}", .0.display())]
    AlreadyMounted(PathBuf),
    /// `mount.fuse3` has mounted the directory itself, possibly with setuid files and without permission checks.
    #[error("drop_privileges is not supported; unmount the directory, and use setuid=USER to run without root")]
    MountedByHelper,
    /// The path is not a Cairn mount.
    #[error("Cairn is not mounted at {}", .0.display())]
    NotMounted(PathBuf),
    /// The mount's process is alive, but its control socket is not reachable from this namespace.
    #[error("cannot reach the process that serves the mount at {}", .0.display())]
    ProcessUnreachable(PathBuf),
    /// The mount's process did not respond to a forced unmount.
    #[error("the mount's process does not respond")]
    Unresponsive,
    /// The background process or the control socket could not be set up.
    #[error("cannot start the mount: {0}")]
    Start(io::Error),
    /// The background process exited before the mount was ready.
    #[error("the mount exited before it was ready{log}")]
    Background {
        /// The exit code, or `None` if a signal killed the process.
        exit_code: Option<i32>,
        /// The clause with the last lines of the log, if there is one.
        log: String,
    },
    /// The control connection failed before the unmount result arrived.
    #[error("lost the connection to the mount process, so the outcome is unknown: {0}")]
    ConnectionLost(io::Error),
    /// The unmount succeeded, but some files are lost or only saved as unfinished versions.
    #[error("unmounted, but some changes were not committed: {}", .0.join("; "))]
    DataNotStored(Vec<String>),
}

impl MountFailure {
    /// Returns a `map_err` closure that wraps an I/O error as [`Self::File`].
    pub(crate) fn file(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::File { action, path, source }
    }
}

impl From<MountFailure> for Failure {
    fn from(error: MountFailure) -> Self {
        let (status, next_step) = match error {
            MountFailure::Kernel(MountError::Store {
                source: FsError::Store(error @ ClientError::NotAuthenticated { .. }),
                ..
            }) => return error.into(),
            MountFailure::AlreadyMounted(_) => (ExitStatus::Exists, Some("unmount it with: cairn umount PATH")),
            MountFailure::MountedByHelper => (ExitStatus::Usage, None),
            MountFailure::NotMounted(_) => (ExitStatus::NotFound, None),
            MountFailure::ProcessUnreachable(_) => {
                (ExitStatus::Failed, Some("for a bind mount or a mount of another namespace, run: umount PATH"))
            }
            MountFailure::Unresponsive => (ExitStatus::Failed, Some("end it with kill -9, and repeat the command")),
            MountFailure::Background { exit_code: Some(code), .. } => (ExitStatus::from_code(code), None),
            _ => (ExitStatus::Failed, None),
        };
        Self::Command { message: error.to_string(), status, next_step }
    }
}
