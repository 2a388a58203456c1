//! The cluster and the mounts of a run.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;

use super::event::{Place, View};
use super::slow_links::SlowLinks;
use super::tree::TREE_PREFIX;
use crate::binary::has_gateway;
use crate::watchdog::named_processes_of;
use crate::{ClusterOptions, CommandOutput, DevCluster, Mount, Process, fuse, wait};

/// Number of nodes: one more than layout 4+2 needs, so that a node can be drained or replaced.
const NODES: usize = 7;
/// The name of the gateway in `cairn dev`.
pub(super) const GATEWAY: &str = "s3";
/// Timeout for each recovery step. A step takes seconds on an idle machine.
pub(super) const RECOVERY_TIMEOUT: Duration = Duration::from_mins(3);
/// Pause between polls, each of which runs a command.
const POLL_PAUSE: Duration = Duration::from_millis(400);

pub(super) struct Testbed {
    /// The mounts, indexed by [`Place`], one for each [`View`]. Declared first so that they are dropped before the cluster.
    mounts: [Vec<Mount>; 2],
    pub(super) cluster: DevCluster,
    pub(super) links: Option<SlowLinks>,
    /// The file with the gateway's address and credentials, or `None` if the binary has no gateway.
    pub(super) s3_env: Option<PathBuf>,
    directory: PathBuf,
}

impl Testbed {
    pub(super) fn start(directory: &Path, duration: Duration, links: Option<SlowLinks>) -> Self {
        let (options, has_gateway) = (ClusterOptions::default().nodes(NODES).extend_lifetime(duration), has_gateway());
        let cluster = DevCluster::start_in(directory, if has_gateway { options.s3() } else { options });
        let s3_env = has_gateway.then(|| cluster.dir().join("s3.env"));
        let mut testbed =
            Self { mounts: [Vec::new(), Vec::new()], cluster, links, s3_env, directory: directory.to_owned() };
        for mount in Place::MOUNTS {
            testbed.remount(mount);
        }
        testbed
    }

    /// Starts the processes of a mount, replacing the previous ones.
    pub(super) fn remount(&mut self, mount: Place) {
        self.mounts[mount as usize].clear();
        for view in View::ALL {
            let path = self.directory.join(view.mount_name(mount));
            let options: &[&str] = match view {
                View::Flat => &[],
                View::Directories => &["-o", "directories", "--prefix", TREE_PREFIX],
            };
            let started = Mount::start(&path, self.cluster.masters(), options, &path.with_extension("log"));
            self.mounts[mount as usize].push(started);
        }
    }

    pub(super) fn mount_processes(&self, mount: Place) -> Vec<Process> {
        self.mounts[mount as usize].iter().map(Mount::process).collect()
    }

    /// Returns the names of the daemons and mounts that are not running.
    pub(super) fn exited_daemons(&self) -> Vec<String> {
        let running = named_processes_of(&self.cluster.dir());
        let mut names = [self.cluster.master_names(), self.cluster.node_names()].concat();
        names.extend(self.s3_env.is_some().then(|| GATEWAY.to_owned()));
        names.retain(|name| !running.iter().any(|(other, _)| other == name));
        for mount in Place::MOUNTS {
            let processes = View::ALL.into_iter().zip(self.mount_processes(mount));
            names.extend(processes.filter(|(_, process)| !process.is_alive()).map(|(view, _)| view.mount_name(mount)));
        }
        names
    }

    /// Starts a master, a node or the gateway. Retries, because `cairn dev start` times out after 30 s.
    pub(super) fn start_daemon(&self, name: &str) {
        retry(|| self.cluster.dev_start(name));
    }

    /// Retries a `cairn` command until it succeeds.
    pub(super) fn command(&self, arguments: &[&str]) -> CommandOutput {
        retry(|| self.cluster.run(arguments))
    }

    /// Retries a `cairn` command with `--json` until it succeeds, and parses its output.
    pub(super) fn query<T: DeserializeOwned>(&self, arguments: &[&str]) -> T {
        self.command(&[arguments, &["--json"]].concat()).json()
    }

    /// Copies the daemons' logs to the run directory. Returns the name and first panic line of each log that reports a
    /// panic.
    pub(super) fn save_logs(&self) -> Vec<(String, String)> {
        for log in fs::read_dir(self.cluster.dir().join("log")).expect("cannot list the cluster's logs").flatten() {
            fs::copy(log.path(), self.directory.join(log.file_name())).expect("cannot copy a log");
        }
        let files = fs::read_dir(&self.directory).expect("cannot list the run directory").flatten();
        let logs = files.filter(|file| file.path().extension().is_some_and(|extension| extension == "log"));
        let panic_in = |log: fs::DirEntry| {
            let bytes = fs::read(log.path()).expect("cannot read a log");
            let line = String::from_utf8_lossy(&bytes).lines().find(|line| line.contains("panicked"))?.to_owned();
            Some((log.file_name().to_string_lossy().into_owned(), line))
        };
        logs.filter_map(panic_in).collect()
    }
}

/// Kills the daemons and detaches the mounts of an interrupted run.
pub(super) fn kill_interrupted_run(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with("cluster-") {
            crate::watchdog::kill_cluster(&entry.path().join("dev"), &entry.path().join("mount"));
        }
    }
    for mount in Place::MOUNTS {
        for view in View::ALL {
            fuse::detach(&directory.join(view.mount_name(mount)));
        }
    }
}

/// Calls `probe` until it succeeds. Returns its last error after `limit`.
pub(super) fn poll<T>(limit: Duration, mut probe: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let mut last_error = String::new();
    let found = wait::within(limit, || {
        let result = probe().map_err(|error| last_error = error);
        result.inspect_err(|()| wait::pause(POLL_PAUSE)).ok()
    });
    found.ok_or(last_error)
}

/// Calls `probe` until it succeeds, and panics with its last error after [`RECOVERY_TIMEOUT`].
pub(super) fn await_recovery<T>(probe: impl FnMut() -> Result<T, String>) -> T {
    poll(RECOVERY_TIMEOUT, probe)
        .unwrap_or_else(|error| panic!("the cluster did not recover within {RECOVERY_TIMEOUT:?}: {error}"))
}

fn retry(mut run: impl FnMut() -> CommandOutput) -> CommandOutput {
    await_recovery(|| {
        let finished = run();
        if finished.succeeded() { Ok(finished) } else { Err(finished.to_string()) }
    })
}
