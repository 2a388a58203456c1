use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_mount::fuse::clear_stale;
use clap::Args;

use super::control::request_umount;
use super::failure::MountFailure;
use super::mount_point::{is_mounted, mount_point};
use crate::output::{ExitStatus, Failure, console, plural};

/// Arguments of `cairn umount`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn umount /mnt/blobs")]
pub(crate) struct UmountArguments {
    /// Mount point
    path: PathBuf,
}

impl UmountArguments {
    pub(crate) fn subject(&self) -> String {
        format!("umount {}", self.path.display())
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let path = mount_point(&self.path)?;
        // Check the mount table first. Containers can share abstract sockets but not mounts, so the control socket may
        // belong to another container's mount.
        if !is_mounted(&path)? {
            return Err(MountFailure::NotMounted(path).into());
        }
        let Some(outcome) = request_umount(&path).await.map_err(MountFailure::ConnectionLost)? else {
            remove_stale_mount(&path)?;
            console::message(format_args!("removed the stale mount at {}", path.display()));
            return Ok(ExitStatus::Done);
        };
        if !outcome.failures.is_empty() {
            return Err(MountFailure::DataNotStored(outcome.failures).into());
        }
        if let Some(limit) = outcome.users_limit_s {
            let limit = humantime::format_duration(Duration::from_secs(limit));
            console::message(format_args!(
                "unmounted {}, but applications still have files open; each file is stored when it is closed, \
                 or with its current contents after {limit}",
                path.display()
            ));
            return Ok(ExitStatus::Done);
        }
        let committed = match outcome.committed {
            0 => String::new(),
            count => format!("; stored the current contents of {}", plural(count as u64, "open file")),
        };
        console::message(format_args!("unmounted {}{committed}", path.display()));
        Ok(ExitStatus::Done)
    }
}

/// Removes a stale Cairn mount. Fails if the mount is still served by an unreachable process.
fn remove_stale_mount(path: &Path) -> Result<(), MountFailure> {
    clear_stale(path)?;
    if is_mounted(path)? { Err(MountFailure::ProcessUnreachable(path.to_owned())) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::{MountFailure, UmountArguments};
    use crate::mount::control::ControlSocket;

    #[tokio::test]
    async fn umount_ignores_mount_in_another_namespace() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().canonicalize().unwrap();
        let other = ControlSocket::bind(&path).unwrap();
        let failure = tokio::select! {
            _ = other.accept_umount_request(|| true) => panic!("the other mount received the request"),
            ended = UmountArguments { path: path.clone() }.run() => ended.unwrap_err(),
        };
        assert_eq!(failure.to_string(), MountFailure::NotMounted(path).to_string());
    }
}
