//! A cluster of real daemons on this machine, started by `cairn dev`.

mod faults;
mod inspection;
mod settling;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use tempfile::TempDir;

use crate::binary::{cairn_binary, clusters_directory};
use crate::command_output::CommandOutput;
use crate::disk_usage::allocated_bytes;
use crate::fuse;
use crate::mount::Mount;
use crate::options::ClusterOptions;
use crate::process::Process;
use crate::status::{ClusterStatus, DaemonStatus, DevStatus};
use crate::wait;
use crate::watchdog::{Watchdog, kill_cluster};

/// Timeout for `cairn dev --daemon` to report that the cluster is ready.
const START_DEADLINE: Duration = Duration::from_secs(90);
/// Timeout for a restarted daemon to serve requests.
const REJOIN_DEADLINE: Duration = Duration::from_mins(1);
/// Timeout for an ordinary command against a healthy cluster.
pub const COMMAND_DEADLINE: Duration = Duration::from_mins(1);
/// The lowest base port of a test cluster. Base ports are 100 apart; by default, `cairn dev` tries lower ports first.
const FIRST_BASE_PORT: u16 = 10_000;
const PORT_RANGES: u16 = 220;
/// Number of bytes of each log that a failed test prints.
const LOG_TAIL_BYTES: usize = 3000;

/// A range of ports that is claimed against all other test processes.
#[derive(Debug)]
struct PortRange {
    base: u16,
    /// Like a port, an abstract socket belongs to the network namespace and is released when the process ends.
    _claim: UnixDatagram,
}

impl PortRange {
    /// Returns `None` if another cluster has claimed the range.
    fn claim(number: u16) -> Option<Self> {
        let base = FIRST_BASE_PORT + 100 * number;
        let name = SocketAddr::from_abstract_name(format!("cairn-test-ports-{base}")).expect("the name is short");
        match UnixDatagram::bind_addr(&name) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => None,
            claim => Some(Self { base, _claim: claim.expect("failed to claim a port range") }),
        }
    }
}

/// A `cairn dev` cluster in a temporary directory.
///
/// Dropping the cluster kills its daemons and removes the directory. After a panic, the logs are kept and their tails
/// are printed.
#[derive(Debug)]
pub struct DevCluster {
    root: Option<TempDir>,
    options: ClusterOptions,
    ports: Option<PortRange>,
    masters: String,
    _watchdog: Watchdog,
}

impl DevCluster {
    /// Starts a cluster and waits until it is ready.
    ///
    /// # Panics
    /// Panics if the cluster fails to start.
    #[must_use]
    #[track_caller]
    pub fn start(options: ClusterOptions) -> Self {
        let parent = options.parent.clone().unwrap_or_else(clusters_directory);
        let root =
            tempfile::Builder::new().prefix("cluster-").tempdir_in(parent).expect("failed to create a directory");
        let dir = root.path().join("dev");
        let mut cluster = Self {
            ports: None,
            masters: String::new(),
            _watchdog: Watchdog::start(&dir, &root.path().join("mount"), options.max_lifetime),
            root: Some(root),
            options,
        };
        if let Some(existing) = &cluster.options.existing {
            // Its ports are in `cairn.toml`.
            fs::rename(existing, &dir).expect("failed to move the existing cluster");
            cluster.restart();
        } else {
            fs::create_dir(&dir).expect("failed to write to the test directory");
            cluster.start_on_free_ports();
        }
        cluster.masters = cluster.master_addresses();
        cluster
    }

    /// Turns the history off, for a test that waits until deleted data is collected.
    ///
    /// # Panics
    /// Panics if the command fails.
    #[must_use]
    #[track_caller]
    pub fn without_history(self) -> Self {
        self.run(&["settings", "set", "--history", "off"]).expect_success();
        self
    }

    /// Starts the cluster on a port range that no other test cluster has claimed, so that the ports stay free while
    /// the cluster is stopped.
    #[track_caller]
    fn start_on_free_ports(&mut self) {
        // A random start avoids the range that the previous test has just left.
        let first = rand::random_range(0..PORT_RANGES);
        for ports in (first..PORT_RANGES).chain(0..first).filter_map(PortRange::claim) {
            self.ports = Some(ports);
            let started = self.start_command(START_DEADLINE);
            if started.succeeded() || !started.stderr.contains("is not free") {
                started.expect_success();
                return;
            }
        }
        panic!("no free port range for a cluster");
    }

    /// Starts every daemon on its existing data, as after a reboot, and waits until the cluster is ready.
    #[track_caller]
    pub fn restart(&self) {
        self.start_command(START_DEADLINE).expect_success();
    }

    /// Runs `cairn dev` with this cluster's options. Does not check the exit status.
    #[track_caller]
    pub fn start_command(&self, deadline: Duration) -> CommandOutput {
        let mut command = self.program();
        command.args(["dev", "--daemon", "--dir"]).arg(self.dir());
        command.arg("--masters").arg(self.options.masters.to_string());
        command.arg("--nodes").arg(self.options.nodes.to_string());
        command.arg("--devices").arg(self.options.devices.to_string());
        command.arg("--layout").arg(&self.options.layout);
        if self.options.write_once {
            command.args(["--overwrite", "worm"]);
        }
        if let Some(ports) = &self.ports {
            command.arg("--base-port").arg(ports.base.to_string());
        }
        if self.options.secure {
            command.arg("--secure");
        }
        if self.options.s3 {
            command.arg("--s3");
        }
        if self.options.directories {
            command.arg("--directories");
        }
        if self.options.mounted {
            fs::create_dir_all(self.mount_path()).expect("failed to write to the test directory");
            command.arg("--mount").arg(self.mount_path());
        }
        CommandOutput::run(&mut command, deadline)
    }

    fn program(&self) -> Command {
        let mut command = Command::new(cairn_binary());
        command.envs(self.options.preload.iter().map(|library| ("LD_PRELOAD", library)));
        command
    }

    fn root(&self) -> &Path {
        self.root.as_ref().expect("the directory is only taken on drop").path()
    }

    /// Returns the `--dir` of `cairn dev`.
    #[must_use]
    pub fn dir(&self) -> PathBuf {
        self.root().join("dev")
    }

    /// Returns the mount point that `cairn dev` uses if the options request a mount.
    #[must_use]
    pub fn mount_path(&self) -> PathBuf {
        self.root().join("mount")
    }

    /// Creates a scratch directory for the test on the cluster's disk, and returns its path.
    ///
    /// # Panics
    /// Panics if the directory cannot be created.
    #[must_use]
    pub fn scratch_dir(&self, name: &str) -> PathBuf {
        let directory = self.root().join(name);
        fs::create_dir_all(&directory).expect("failed to write to the test directory");
        directory
    }

    /// Returns the path of the credentials file `name` of a secured cluster.
    #[must_use]
    pub fn credentials(&self, name: &str) -> PathBuf {
        self.dir().join("security").join(format!("{name}.pem"))
    }

    /// Returns the variables in `s3.env` by name.
    ///
    /// # Panics
    /// Panics if the cluster has never had an S3 gateway.
    #[must_use]
    #[track_caller]
    pub fn s3_environment(&self) -> BTreeMap<String, String> {
        let text = fs::read_to_string(self.dir().join("s3.env")).expect("failed to read s3.env");
        let variables = text.lines().filter_map(|line| line.strip_prefix("export ")?.split_once('='));
        variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Returns a daemon's data directory.
    #[must_use]
    pub fn data(&self, name: &str) -> PathBuf {
        self.dir().join("data").join(name)
    }

    /// Returns a daemon's complete log.
    #[must_use]
    pub fn log(&self, name: &str) -> String {
        fs::read_to_string(self.dir().join("log").join(format!("{name}.log"))).unwrap_or_default()
    }

    /// Returns the names of the nodes.
    #[must_use]
    pub fn node_names(&self) -> Vec<String> {
        (1..=self.options.nodes).map(|number| format!("node-{number}")).collect()
    }

    /// Returns the names of the masters.
    #[must_use]
    pub fn master_names(&self) -> Vec<String> {
        (1..=self.options.masters).map(|number| format!("master-{number}")).collect()
    }

    /// Returns the daemons that `cairn dev status` lists.
    #[must_use]
    #[track_caller]
    pub fn daemons(&self) -> Vec<DaemonStatus> {
        self.dev("status", &["--json"]).expect_success().json::<DevStatus>().daemons
    }

    /// Returns a daemon's address.
    ///
    /// # Panics
    /// Panics if `cairn dev status` lists no address for the daemon.
    #[must_use]
    #[track_caller]
    pub fn address(&self, name: &str) -> String {
        let daemons = self.daemons();
        let address = daemons.iter().find(|daemon| daemon.name == name).and_then(|daemon| daemon.address.clone());
        address.unwrap_or_else(|| panic!("no address for {name} in {daemons:?}"))
    }

    /// Returns the comma-separated master addresses, for `--masters`.
    #[must_use]
    pub fn masters(&self) -> &str {
        &self.masters
    }

    fn master_addresses(&self) -> String {
        let masters = self.daemons().into_iter().filter(|daemon| daemon.name.starts_with("master-"));
        masters.filter_map(|daemon| daemon.address).collect::<Vec<_>>().join(",")
    }

    /// Returns a `cairn` command with `arguments` and with the cluster's masters in its environment.
    #[must_use]
    pub fn cairn(&self, arguments: &[&str]) -> Command {
        let mut command = self.program();
        command.args(arguments).current_dir(self.root()).env("CAIRN_MASTERS", &self.masters);
        if self.options.secure {
            command.env("CAIRN_ACCESS_KEY_FILE", self.credentials("administrator"));
        }
        command
    }

    /// Runs `cairn` with `arguments` and waits for it to exit.
    #[track_caller]
    pub fn run(&self, arguments: &[&str]) -> CommandOutput {
        CommandOutput::run(&mut self.cairn(arguments), COMMAND_DEADLINE)
    }

    #[track_caller]
    fn dev(&self, action: &str, arguments: &[&str]) -> CommandOutput {
        let mut command = self.program();
        command.args(["dev", action, "--dir"]).arg(self.dir()).args(arguments);
        CommandOutput::run(&mut command, START_DEADLINE)
    }

    /// Returns the parsed output of `cairn status`.
    #[must_use]
    #[track_caller]
    pub fn status(&self) -> ClusterStatus {
        self.run(&["status", "--json"]).expect_success().json()
    }

    /// Returns a daemon's process.
    ///
    /// # Panics
    /// Panics if the daemon is not running.
    #[must_use]
    #[track_caller]
    pub fn process(&self, name: &str) -> Process {
        let file = self.dir().join("run").join(format!("{name}.pid"));
        let process = Process::from_pid_file(&file).filter(|process| process.belongs_to(self.root()));
        process.unwrap_or_else(|| panic!("{} does not refer to a running daemon", file.display()))
    }

    /// Runs `cairn dev stop`. Does not check the exit status.
    #[track_caller]
    pub fn dev_stop(&self) -> CommandOutput {
        self.dev("stop", &[])
    }

    /// Waits until `cairn status` shows all of the named nodes in `state`.
    #[track_caller]
    pub fn wait_nodes<Name: AsRef<str>>(&self, deadline: Duration, state: &str, names: &[Name]) {
        let names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
        wait::until_true(&format!("{names:?} are {state}"), deadline, || {
            let response = self.run(&["status", "--json"]);
            response.succeeded() && {
                let status = response.json::<ClusterStatus>();
                names.iter().all(|name| status.nodes.iter().any(|node| node.name == *name && node.state == state))
            }
        });
    }

    /// Returns the addresses of the masters that the cluster was started with.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.masters.split(',').map(str::to_owned).collect()
    }

    /// Returns the disk space that the data directories of all nodes use.
    ///
    /// # Panics
    /// Panics if a data directory cannot be read.
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        self.node_names().iter().map(|name| allocated_bytes(&self.data(name))).sum()
    }

    /// Waits until a master is elected and returns its name.
    #[must_use]
    #[track_caller]
    pub fn elected(&self) -> String {
        wait::until("a master is elected", REJOIN_DEADLINE, || {
            let response = self.run(&["status", "--json"]);
            let status = response.succeeded().then(|| response.json::<ClusterStatus>())?;
            status.elected().map(|master| master.name.clone())
        })
    }

    /// Starts an additional mount of the cluster with its own daemon.
    #[must_use]
    #[track_caller]
    pub fn mount(&self, name: &str) -> Mount {
        self.mount_with(name, &[])
    }

    /// Starts an additional mount of the cluster, passing `options` to `cairn mount`.
    #[must_use]
    #[track_caller]
    pub fn mount_with(&self, name: &str, options: &[&str]) -> Mount {
        let log = self.scratch_dir("test-logs").join(format!("{name}.log"));
        Mount::start(&self.root().join(name), &self.masters, options, &log)
    }

    fn print_log_tails(&self) {
        let mut out = io::stderr();
        for directory in [self.dir().join("log"), self.root().join("test-logs")] {
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                let text = fs::read(entry.path()).unwrap_or_default();
                let tail = String::from_utf8_lossy(&text[text.len().saturating_sub(LOG_TAIL_BYTES)..]).into_owned();
                let shown = writeln!(out, "---- {} ----\n{tail}", entry.path().display());
                shown.expect("failed to write to standard error");
            }
        }
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        kill_cluster(&self.dir(), &self.mount_path());
        if thread::panicking() {
            self.print_log_tails();
            let kept = self.root.take().expect("the directory is only taken on drop").keep();
            for daemon in fs::read_dir(kept.join("dev/data")).into_iter().flatten().flatten() {
                if fs::remove_dir_all(daemon.path()).is_err() {
                    fuse::notice(&format!("could not remove {}", daemon.path().display()));
                }
            }
            fuse::notice(&format!("the logs are in {}", kept.join("dev/log").display()));
        }
    }
}
