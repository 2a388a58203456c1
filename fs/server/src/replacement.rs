//! `cairn server replace-disk`: marks an empty disk, and waits until the old disk's daemons have exited.
//!
//! A daemon keeps serving from a detached disk until the server kills it. Until then, the cluster appears redundant.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use cairn_daemon::process::Process;
use cairn_report::Failure;
use futures_util::future::{join_all, try_join_all};
use tokio::time::timeout;

use crate::config::absolute;
use crate::disk::{Disk, RUN_DIR};
use crate::encryption::ENCRYPTED_DIR;
use crate::failure::ServerFailure;

/// Time for the server to notice a detached disk and to kill its daemons.
const EXIT_TIMEOUT: Duration = Duration::from_mins(1);

/// Allows the empty disk at `path` to replace a lost one, and returns its absolute path. `force` accepts a directory
/// that is not a mount point.
pub async fn replace_disk(path: &Path, force: bool) -> Result<PathBuf, Failure> {
    let disk = Disk::at(absolute(path)?);
    // The new disk's daemons cannot start before the disk is marked.
    let old = daemons_of(&disk).await?;
    disk.mark_as_replacement(force).await?;
    let Ok(exited) = timeout(EXIT_TIMEOUT, try_join_all(old.iter().map(Process::wait_for_exit))).await else {
        let why = format!("marked {disk}, but a daemon of the old disk does not exit; reboot this host");
        return Err(ServerFailure::Daemon(why).into());
    };
    exited.map_err(|source| Failure::System { action: "wait for the old disk's daemons", source })?;
    Ok(disk.path.clone())
}

/// Returns the nodes and masters whose disk's path now leads to `disk`.
async fn daemons_of(disk: &Disk) -> Result<Vec<Process>, ServerFailure> {
    let daemons = disk.access("list the daemons of", |_| running_daemons()).await?;
    let checks = daemons.into_iter().map(|(process, path)| {
        let (pid, new) = (process.pid(), disk.path.clone());
        async move {
            // A path that fails or hangs does not lead to a usable new disk.
            let is_same = Disk::at(path).access("read", move |path| leads_to(pid, path, &new)).await;
            (is_same == Ok(true)).then_some(process)
        }
    });
    Ok(join_all(checks).await.into_iter().flatten().collect())
}

/// Returns each node and master that a server has started, with the path of its disk.
fn running_daemons() -> io::Result<Vec<(Process, PathBuf)>> {
    let mut daemons = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let Ok(pid) = entry?.file_name().to_string_lossy().parse::<u32>() else { continue };
        // The process may have exited since the listing.
        let Ok(command_line) = fs::read(format!("/proc/{pid}/cmdline")) else { continue };
        if let Some(path) = disk_in(&command_line) {
            daemons.extend(Process::open(pid)?.map(|process| (process, path.to_owned())));
        }
    }
    Ok(daemons)
}

/// Returns the disk's path if `command_line` is that of a server's node or master.
fn disk_in(command_line: &[u8]) -> Option<&Path> {
    let mut words = command_line.split(|byte| *byte == 0).skip(1).map(OsStr::from_bytes);
    let (command, flag, directory) = (words.next()?, words.next()?, Path::new(words.next()?).parent()?);
    let is_daemon = (command == "node" || command == "master") && flag == "--config" && directory.ends_with(RUN_DIR);
    let root = directory.parent().filter(|_| is_daemon)?;
    if root.ends_with(ENCRYPTED_DIR) { root.parent() } else { Some(root) }
}

/// Returns whether the process `pid`, which may be in a container, reaches `directory` at `path`.
fn leads_to(pid: u32, path: &Path, directory: &Path) -> io::Result<bool> {
    // Reading another user's root directory needs a capability that containers lack.
    let theirs = match fs::metadata(format!("/proc/{pid}/root{}", path.display())) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => fs::metadata(path)?,
        found => found?,
    };
    fs::metadata(directory).map(|ours| (ours.dev(), ours.ino()) == (theirs.dev(), theirs.ino()))
}

#[test]
fn only_nodes_and_masters_of_a_server_have_a_disk() {
    assert_eq!(disk_in(b"cairn\0node\0--config\0/mnt/a b/run/node.toml\0--log\0"), Some(Path::new("/mnt/a b")));
    assert_eq!(disk_in(b"cairn\0s3\0--config\0/mnt/a/run/s3.toml\0"), None);
    assert_eq!(disk_in(b"cairn\0master\0--config\0/etc/cairn/master.toml\0"), None);
    assert_eq!(disk_in(b"cairn\0node\0--config\0/a/cairn-encrypted/run/node.toml\0"), Some(Path::new("/a")));
    assert_eq!(disk_in(b""), None);
}
