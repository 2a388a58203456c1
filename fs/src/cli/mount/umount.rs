use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;

use super::control::ask_to_umount;
use super::failure::MountFailure;
use super::point::mount_point;
use crate::cli::output::{ExitStatus, Failure, console};
use crate::fuse::{clear_stale, mounted_at};

/// `cairn umount`: ends a mount once everything written to it is stored.
#[derive(Debug, Args)]
pub(crate) struct UmountArguments {
    /// Where it is mounted
    path: PathBuf,
}

impl UmountArguments {
    pub(crate) fn subject(&self) -> String {
        format!("umount {}", self.path.display())
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let path = mount_point(&self.path)?;
        // Containers may share the names of sockets and have mounts of their own: the one that answers may be another's.
        if !is_mounted(&path)? {
            return Err(MountFailure::NotMounted(path).into());
        }
        let Some(outcome) = ask_to_umount(&path).await.map_err(MountFailure::BrokenOff)? else {
            take_away_dead(&path)?;
            console::message(format_args!("took away what a dead mount left at {}", path.display()));
            return Ok(ExitStatus::Done);
        };
        if !outcome.failures.is_empty() {
            return Err(MountFailure::Unfinished(outcome.failures).into());
        }
        if let Some(limit) = outcome.users_limit_s {
            let limit = humantime::format_duration(Duration::from_secs(limit));
            console::message(format_args!(
                "unmounted {}, where programs still have files open: each is stored when it is closed, or as it is after {limit}",
                path.display()
            ));
            return Ok(ExitStatus::Done);
        }
        let committed = match outcome.committed {
            0 => String::new(),
            count => format!(", {count} files that were still open are stored as they were"),
        };
        console::message(format_args!("unmounted {}{committed}", path.display()));
        Ok(ExitStatus::Done)
    }
}

/// Takes away a mount of ours that no process answers for.
fn take_away_dead(path: &Path) -> Result<(), MountFailure> {
    clear_stale(path)?;
    if is_mounted(path)? { Err(MountFailure::Elsewhere(path.to_owned())) } else { Ok(()) }
}

fn is_mounted(path: &Path) -> Result<bool, MountFailure> {
    Ok(mounted_at(path).map_err(MountFailure::Table)?.is_some_and(|entry| entry.is_cairn()))
}

#[cfg(test)]
mod tests {
    use super::{MountFailure, UmountArguments};
    use crate::cli::mount::control::ControlSocket;

    #[tokio::test]
    async fn a_mount_at_the_same_path_in_another_namespace_is_not_asked_to_end() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().canonicalize().unwrap();
        let other = ControlSocket::bind(&path).unwrap();
        let failure = tokio::select! {
            _ = other.umount_request(|| true) => panic!("the other mount was asked"),
            ended = UmountArguments { path: path.clone() }.run() => ended.unwrap_err(),
        };
        assert_eq!(failure.to_string(), MountFailure::NotMounted(path).to_string());
    }
}
