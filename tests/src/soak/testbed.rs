//! The cluster and the mounts of a run.

use std::cell::Cell;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde::de::DeserializeOwned;

use super::client::run_cairn;
use super::cluster::{Cluster, GATEWAY, Reference};
use super::event::{Place, View};
use super::tenant::{QUOTA_BYTES, Tenant};
use super::tree::TREE_PREFIX;
use super::{disk_caches, open_files};
use crate::binary::cairn_binary;
use crate::status::ClusterStatus;
use crate::{COMMAND_DEADLINE, CommandOutput, Mount, Process, fuse, wait};

/// Timeout for each recovery step. A step takes seconds on an idle machine.
pub(super) const RECOVERY_TIMEOUT: Duration = Duration::from_mins(3);
/// The mount that has `write_path=relay`.
pub(super) const RELAYING_MOUNT: Place = Place::MOUNTS[1];
/// Pause between polls, each of which runs a command.
const POLL_PAUSE: Duration = Duration::from_millis(400);

pub(super) struct Testbed {
    /// The mounts, indexed by [`Place`], one for each [`View`]. Declared first so that they are dropped before the cluster.
    mounts: [Vec<Mount>; 2],
    pub(super) cluster: Box<dyn Cluster>,
    /// The host that had the latest fault of a host or its links.
    pub(super) last_failed_host: Cell<Option<usize>>,
    directory: PathBuf,
}

impl Testbed {
    pub(super) fn start(directory: &Path, cluster: Box<dyn Cluster>) -> Self {
        let mut testbed = Self {
            mounts: [Vec::new(), Vec::new()],
            cluster,
            last_failed_host: Cell::new(None),
            directory: directory.to_owned(),
        };
        testbed.await_ready();
        for mount in Place::MOUNTS {
            testbed.create_tenant(Tenant(mount));
            testbed.remount(mount);
        }
        testbed
    }

    /// Creates a tenant's access key and quota, if the cluster has credentials.
    fn create_tenant(&self, tenant: Tenant) {
        let Some(administrator) = self.cluster.access_key() else { return };
        let files = [administrator.with_file_name("authority.pem"), tenant.access_key(&administrator)];
        let ([authority, output], prefix) = (files.map(|file| file.display().to_string()), tenant.key(""));
        self.command(&["key", "create", &tenant.name(), "--all", &prefix, "--authority", &authority, "-o", &output]);
        self.command(&["quota", "set", &prefix, "--bytes", &format!("{QUOTA_BYTES}B")]);
    }

    /// Starts the processes of a mount, replacing the previous ones.
    pub(super) fn remount(&mut self, mount: Place) {
        self.mounts[mount as usize].clear();
        let tenant_prefix = Tenant(mount).key("");
        for view in View::ALL {
            let mut access_key = self.cluster.access_key();
            let path = self.directory.join(view.mount_name(mount));
            let cache = disk_caches::settings(&self.directory, &view.mount_name(mount), "");
            let mut options = match view {
                View::Flat => Vec::new(),
                View::Directories => vec!["-o", "directories", "--prefix", TREE_PREFIX],
                View::Tenant => {
                    let Some(administrator) = access_key else { continue };
                    access_key = Some(Tenant(mount).access_key(&administrator));
                    vec!["-o", "directories", "--prefix", &tenant_prefix]
                }
            };
            if let Some(file) = &access_key {
                options.extend(["--access-key", file.to_str().expect("the path is valid UTF-8")]);
            }
            if mount == Place::MOUNTS[0] {
                options.extend(cache.iter().flat_map(|setting| ["-o", setting.as_str()]));
            }
            if mount == RELAYING_MOUNT && relays_writes() {
                options.extend(["-o", "write_path=relay"]);
            }
            let started = Mount::start(&path, &self.cluster.masters(), &options, &path.with_extension("log"));
            self.mounts[mount as usize].push(started);
        }
    }

    pub(super) fn mount_processes(&self, mount: Place) -> Vec<Process> {
        self.mounts[mount as usize].iter().map(Mount::process).collect()
    }

    /// Returns the names of the daemons and mounts that are not running.
    pub(super) fn exited_daemons(&self) -> Vec<String> {
        let mut names = [self.cluster.master_names(), self.cluster.node_names()].concat();
        names.extend(self.cluster.s3_env().map(|_| GATEWAY.to_owned()));
        names.retain(|name| self.cluster.process(name).is_none());
        for mount in Place::MOUNTS {
            let processes = View::ALL.into_iter().zip(self.mount_processes(mount));
            names.extend(processes.filter(|(_, process)| !process.is_alive()).map(|(view, _)| view.mount_name(mount)));
        }
        names
    }

    pub(super) fn reference(&self) -> &Reference {
        self.cluster.reference().expect("this fault is planned only on the reference cluster")
    }

    pub(super) fn process(&self, name: &str) -> Process {
        self.cluster.process(name).unwrap_or_else(|| panic!("{name} has exited"))
    }

    /// Sends `signal` to a daemon and waits for it to exit. It stays down until [`Self::start_daemon`].
    pub(super) fn end_daemon(&self, name: &str, signal: Signal) {
        let process = self.process(name);
        self.cluster.suspend_restarts(name);
        process.signal(signal);
        process.wait_for_exit(RECOVERY_TIMEOUT);
    }

    /// Starts a master, a node or the gateway. Retries, because a start can time out on a busy machine.
    pub(super) fn start_daemon(&self, name: &str) {
        await_recovery(|| self.cluster.start(name));
    }

    /// Waits until every node is active, and the cluster accepts writes and has restored the open files.
    pub(super) fn await_ready(&self) {
        await_recovery(|| {
            let (status, mut names) = (self.query::<ClusterStatus>(&["status"]), self.cluster.node_names());
            names.retain(|name| !status.nodes.iter().any(|node| node.name == *name && node.state == "active"));
            if names.is_empty() { Ok(()) } else { Err(format!("nodes that are not active: {names:?}")) }
        });
        self.command(&["ready", "--wait"]);
    }

    /// Waits until a master is elected and returns its name.
    pub(super) fn elected(&self) -> String {
        await_recovery(|| {
            let status: ClusterStatus = self.query(&["status"]);
            Ok(status.elected().ok_or("no master is elected")?.name.clone())
        })
    }

    /// Runs a `cairn` command once.
    pub(super) fn run(&self, arguments: &[&str]) -> CommandOutput {
        run_cairn(&self.cluster.masters(), self.cluster.access_key().as_deref(), arguments)
    }

    /// Retries a `cairn` command until it succeeds.
    pub(super) fn command(&self, arguments: &[&str]) -> CommandOutput {
        await_recovery(|| {
            let finished = self.run(arguments);
            if finished.succeeded() { Ok(finished) } else { Err(finished.to_string()) }
        })
    }

    /// Retries a `cairn` command with `--json` until it succeeds, and parses its output.
    pub(super) fn query<T: DeserializeOwned>(&self, arguments: &[&str]) -> T {
        self.command(&[arguments, &["--json"]].concat()).json()
    }

    /// Copies the daemons' logs to the run directory. Returns the name and first panic line of each log that reports a
    /// panic.
    pub(super) fn save_logs(&self) -> Vec<(String, String)> {
        for log in self.cluster.logs() {
            let name = log.file_name().expect("a log has a name");
            fs::copy(&log, self.directory.join(name)).expect("cannot copy a log");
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

/// Returns true if the tested binary can relay writes.
pub(super) fn relays_writes() -> bool {
    let help = CommandOutput::run(Command::new(cairn_binary()).args(["mount", "--help"]), COMMAND_DEADLINE);
    help.text().contains("write_path=")
}

/// Kills the daemons and detaches the mounts of an interrupted run.
pub(super) fn kill_interrupted_run(directory: &Path) {
    Reference::kill_interrupted(directory);
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with("cluster-") {
            crate::watchdog::kill_cluster(&entry.path().join("dev"), &entry.path().join("mount"));
        }
    }
    fuse::detach(&directory.join(open_files::MOUNT_NAME));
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
