//! Kills a cluster at the end of its test, or when the test hangs.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use crate::fuse;
use crate::process::Process;

/// The default maximum lifetime of a cluster. Killing the daemons unblocks system calls on an unresponsive mount, which
/// turns a hang into a test failure.
pub(crate) const MAX_LIFETIME: Duration = Duration::from_mins(30);

/// A timer that kills a cluster when its lifetime expires. Dropping the watchdog cancels the timer.
#[derive(Debug)]
pub(crate) struct Watchdog {
    _alive: Sender<()>,
}

impl Watchdog {
    /// Starts a watchdog for the cluster in `dir`, which is mounted at `mount`.
    pub(crate) fn start(dir: &Path, mount: &Path, max_lifetime: Duration) -> Self {
        let (alive, ended) = mpsc::channel();
        let (dir, mount): (PathBuf, PathBuf) = (dir.to_path_buf(), mount.to_path_buf());
        thread::spawn(move || {
            if ended.recv_timeout(max_lifetime) == Err(RecvTimeoutError::Timeout) {
                fuse::notice(&format!(
                    "the watchdog is killing the cluster in {} after {max_lifetime:?}",
                    dir.display()
                ));
                kill_cluster(&dir, &mount);
            }
        });
        Self { _alive: alive }
    }
}

/// Returns the live processes that the PID files of a dev cluster refer to.
pub(crate) fn processes_of(dir: &Path) -> Vec<Process> {
    named_processes_of(dir).into_iter().map(|(_, process)| process).collect()
}

/// Returns the live processes of a dev cluster with their names, such as `master-1`, `node-3` or `mount`.
pub fn named_processes_of(dir: &Path) -> Vec<(String, Process)> {
    let files = fs::read_dir(dir.join("run")).into_iter().flatten().flatten().map(|file| file.path());
    let pid_files = files.filter(|file| file.extension().is_some_and(|extension| extension == "pid"));
    let root = dir.parent().expect("the cluster directory has no parent");
    let named = pid_files.filter_map(|file| {
        let name = file.file_stem()?.to_str()?.to_owned();
        Some((name, Process::from_pid_file(&file)?))
    });
    named.filter(|(_, process)| process.belongs_to(root)).collect()
}

/// Kills every daemon of a dev cluster and unmounts `mount`.
pub fn kill_cluster(dir: &Path, mount: &Path) {
    for process in processes_of(dir) {
        process.kill_if_alive();
    }
    fuse::detach(mount);
}
