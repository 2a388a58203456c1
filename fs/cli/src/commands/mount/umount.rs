use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use cairn_mount::fuse::clear_stale;
use cairn_report::{ExitStatus, Failure, plural, quote};
use clap::Args;
use tokio::time::timeout;

use super::control::{UmountOutcome, force_umount, request_umount};
use super::failure::MountFailure;
use super::mount_point::{is_mounted, mount_point};
use crate::output::console;

/// Delay before the command reports that it is still waiting.
const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(5);
/// Timeout for the response to a forced unmount. It expires only if the mount's process is stopped or hangs.
const FORCE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// Arguments of `cairn umount`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn umount /mnt/blobs\n  cairn umount --force /mnt/blobs")]
pub(crate) struct UmountArguments {
    /// Mount point
    path: PathBuf,

    /// Cut off the programs that use the mount, and discard the data that is not stored within three seconds. Also ends
    /// the detached mounts of this path that are still in use or wait for the cluster
    #[arg(short, long)]
    force: bool,
}

impl UmountArguments {
    pub(crate) fn subject(&self) -> String {
        format!("umount {}", self.path.display())
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let path = mount_point(&self.path)?;
        let outcome = if self.force { force(&path).await? } else { request(&path).await? };
        let Some(outcome) = outcome else {
            if !is_mounted(&path)? {
                return Err(MountFailure::NotMounted(path).into());
            }
            remove_stale_mount(&path)?;
            console::message(format_args!("removed the stale mount at {}", path.display()));
            return Ok(ExitStatus::Done);
        };
        if !outcome.failures.is_empty() {
            return Err(MountFailure::DataNotStored(outcome.failures).into());
        }
        if outcome.is_in_use {
            console::message(format_args!(
                "detached {}, but open files, working directories or bind mounts still use it; they keep working, and \
                 each file is stored when it is closed",
                path.display()
            ));
            return Ok(ExitStatus::Done);
        }
        let committed = match outcome.committed {
            0 => String::new(),
            count => format!("; committed {}", plural(count as u64, "open file")),
        };
        console::message(format_args!("unmounted {}{committed}", path.display()));
        Ok(ExitStatus::Done)
    }
}

/// Requests an unmount and waits for its outcome. Returns `None` if no process serves a mount at `path`.
async fn request(path: &Path) -> Result<Option<UmountOutcome>, MountFailure> {
    // Check the mount table first. Containers can share abstract sockets but not mounts, so the control socket may
    // belong to another container's mount.
    if !is_mounted(path)? {
        return Ok(None);
    }
    let mut response = pin!(request_umount(path));
    if let Ok(outcome) = timeout(WAIT_NOTICE_DELAY, &mut response).await {
        return outcome.map_err(MountFailure::ConnectionLost);
    }
    console::message(format_args!(
        "waiting for the cluster to store pending writes; to discard them, run: cairn umount --force {}",
        quote(&path.to_string_lossy())
    ));
    response.await.map_err(MountFailure::ConnectionLost)
}

async fn force(path: &Path) -> Result<Option<UmountOutcome>, MountFailure> {
    let response = timeout(FORCE_RESPONSE_TIMEOUT, force_umount(path)).await;
    response.map_err(|_| MountFailure::Unresponsive)?.map_err(MountFailure::ConnectionLost)
}

/// Removes a stale Cairn mount. Fails if the mount is still served by an unreachable process.
fn remove_stale_mount(path: &Path) -> Result<(), MountFailure> {
    clear_stale(path)?;
    if is_mounted(path)? { Err(MountFailure::ProcessUnreachable(path.to_owned())) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::{MountFailure, UmountArguments};
    use crate::commands::mount::control::ControlSocket;

    #[tokio::test]
    async fn umount_ignores_mount_in_another_namespace() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().canonicalize().unwrap();
        let other = ControlSocket::bind(&path).unwrap();
        let failure = tokio::select! {
            _ = other.accept_umount_request(|| true) => panic!("the other mount received the request"),
            ended = UmountArguments { path: path.clone(), force: false }.run() => ended.unwrap_err(),
        };
        assert_eq!(failure.to_string(), MountFailure::NotMounted(path).to_string());
    }
}
