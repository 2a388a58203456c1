//! A cluster whose masters and nodes are child processes of the test, with configuration files that the test writes.

#[cfg(test)]
mod tests;

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use cairn_proto::transport::ReservedAddress;
use tempfile::TempDir;

use crate::bad_blocks::BadBlocks;
use crate::binary::{cairn_binary, clusters_directory, subject_binary};
use crate::foreground_daemon::ForegroundDaemon;
use crate::fuse::notice;
use crate::offset_clock::OffsetClock;
use crate::process::Process;
use crate::{COMMAND_DEADLINE, CommandOutput, wait};

/// Timeout for a daemon to exit after a signal.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Number of lines of each log that a failed test prints.
const LOG_TAIL_LINES: usize = 25;

/// Raft log limits that cause several purges between two faults.
const SHORT_LOGS: &str = "[log]\nkeep_entries = 200\nsnapshot_every_entries = 150\n";

/// Lets garbage collection free the files that a test deletes. Must precede all tables.
const NO_HISTORY: &str = "history = \"off\"\n";

/// Timeouts that let sessions expire and garbage collection run several times in one test.
const SHORT_TIMEOUTS: &str = "[timing]\nsession_timeout = \"3s\"\ncollection_grace = \"500ms\"\n";

/// The binary and mode with which a daemon runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DaemonMode {
    /// The regular `cairn` binary.
    Cairn,
    /// `cairn-subject` with syncs disabled, so that no write is durable.
    Unsynced,
    /// `cairn-subject` with a wall clock that the test can shift.
    OffsetClock,
}

/// A configured daemon, which may or may not be running.
#[derive(Debug)]
struct Daemon {
    name: String,
    kind: &'static str,
    program: DaemonMode,
    running: Option<ForegroundDaemon>,
}

/// A cluster of masters and nodes that run as child processes. Dropping the cluster kills them.
#[derive(Debug)]
pub struct BareCluster {
    // Declared before `root`, so that the daemons exit before their directory is removed.
    daemons: Vec<Daemon>,
    members: Vec<(u64, String)>,
    layout: String,
    short_logs: bool,
    short_timeouts: bool,
    preload: Option<PathBuf>,
    held: Vec<ReservedAddress>,
    root: TempDir,
}

fn hold_address() -> ReservedAddress {
    ReservedAddress::on_loopback().expect("failed to reserve a loopback port")
}

/// Creates a temporary cluster directory.
///
/// # Panics
/// Panics if the directory cannot be created.
#[must_use]
pub fn create_cluster_directory() -> TempDir {
    tempfile::Builder::new().prefix("bare-").tempdir_in(clusters_directory()).expect("failed to create a directory")
}

impl BareCluster {
    /// Writes configuration files for `count` masters without starting them.
    #[must_use]
    pub fn with_masters(count: u64, layout: &str, program: DaemonMode) -> Self {
        let held: Vec<_> = (0..count).map(|_| hold_address()).collect();
        let members: Vec<(u64, String)> = (1..).zip(held.iter().map(|held| held.address().to_string())).collect();
        let listen = members.clone();
        let mut cluster = Self::with_members(members, &listen, layout, program);
        cluster.held = held;
        cluster
    }

    /// Like [`Self::with_masters`], but with explicit addresses: masters advertise `members` and bind to `listen`.
    #[must_use]
    pub fn with_members(
        members: Vec<(u64, String)>,
        listen: &[(u64, String)],
        layout: &str,
        program: DaemonMode,
    ) -> Self {
        let mut cluster = Self {
            daemons: Vec::new(),
            members,
            layout: layout.to_owned(),
            short_logs: false,
            short_timeouts: false,
            preload: None,
            held: Vec::new(),
            root: create_cluster_directory(),
        };
        for (id, listen) in listen {
            cluster.set_listen(*id, listen);
            cluster.daemons.push(Daemon { name: master_name(*id), kind: "master", program, running: None });
        }
        cluster
    }

    /// Configures the masters to snapshot and purge their Raft logs frequently. Call this before starting them.
    #[must_use]
    pub fn with_short_logs(mut self) -> Self {
        self.short_logs = true;
        for (id, address) in &self.members {
            self.set_listen(*id, address);
        }
        self
    }

    /// Configures the masters to expire idle sessions and collect deleted blobs within seconds. Call this before
    /// starting them.
    #[must_use]
    pub fn with_short_timeouts(mut self) -> Self {
        self.short_timeouts = true;
        for (id, address) in &self.members {
            self.set_listen(*id, address);
        }
        self
    }

    /// Lets `blocks` make files unreadable for the daemons. Call this before starting them.
    #[must_use]
    pub fn with_bad_blocks(self, blocks: &BadBlocks) -> Self {
        self.preloading(blocks.library())
    }

    /// Loads `library` into the daemons. Call this before starting them.
    #[must_use]
    pub fn preloading(mut self, library: PathBuf) -> Self {
        self.preload = Some(library);
        self
    }

    /// Rewrites a master's configuration with a new listen address, which takes effect at the next start.
    ///
    /// # Panics
    /// Panics if the configuration file cannot be written.
    pub fn set_listen(&self, id: u64, listen: &str) {
        let (name, layout) = (master_name(id), &self.layout);
        let data = self.data(&name);
        let mut config = format!("id = {id}\nname = {name:?}\ndir = {:?}\nlisten = {listen:?}\n", path_str(&data));
        writeln!(config, "layout = {layout:?}").expect("writing to a string cannot fail");
        if self.short_timeouts {
            config.push_str(NO_HISTORY);
        }
        if self.short_logs {
            config.push_str(SHORT_LOGS);
        }
        if self.short_timeouts {
            config.push_str(SHORT_TIMEOUTS);
        }
        for (id, address) in &self.members {
            let name = master_name(*id);
            let member = format!("[[members]]\nid = {id}\nname = {name:?}\naddress = {address:?}");
            writeln!(config, "{member}").expect("writing to a string cannot fail");
        }
        fs::write(self.config(&name), config).expect("failed to write to the test directory");
    }

    /// Writes the configuration of a new node without starting the node.
    ///
    /// # Panics
    /// Panics if the configuration file cannot be written.
    pub fn add_node(&mut self, name: &str, program: DaemonMode) {
        let held = hold_address();
        let (dir, listen, masters) = (self.data(name), held.address().to_string(), self.addresses());
        let dir = path_str(&dir);
        let config = format!("name = {name:?}\ndir = {dir:?}\nlisten = {listen:?}\nmasters = {masters:?}\n");
        fs::write(self.config(name), config).expect("failed to write to the test directory");
        self.held.push(held);
        self.daemons.push(Daemon { name: name.to_owned(), kind: "node", program, running: None });
    }

    /// Starts a master with an unused id that waits for `cairn master add`. Returns its address.
    ///
    /// # Panics
    /// Panics if the configuration file cannot be written.
    pub fn start_joining_master(&mut self) -> String {
        let id = self.daemons.iter().filter(|daemon| daemon.kind == "master").count() as u64 + 1;
        let (name, held) = (master_name(id), hold_address());
        let (dir, listen, join) = (self.data(&name), held.address().to_string(), self.addresses());
        let dir = path_str(&dir);
        let config = format!("id = {id}\nname = {name:?}\ndir = {dir:?}\nlisten = {listen:?}\njoin = {join:?}\n");
        fs::write(self.config(&name), config).expect("failed to write to the test directory");
        self.held.push(held);
        self.daemons.push(Daemon { name: name.clone(), kind: "master", program: DaemonMode::Cairn, running: None });
        self.start(&name);
        listen
    }

    /// Sets a node's storage limit, which takes effect at the next start.
    ///
    /// # Panics
    /// Panics if the configuration file cannot be written.
    pub fn set_node_limit(&self, name: &str, limit: &str) {
        let path = self.config(name);
        let mut config = fs::read_to_string(&path).expect("failed to read the node's configuration");
        writeln!(config, "limit = {limit:?}").expect("writing to a string cannot fail");
        fs::write(&path, config).expect("failed to write to the test directory");
    }

    /// Sets a top-level key in a daemon's configuration, which takes effect at the next start.
    ///
    /// # Panics
    /// Panics if the configuration file cannot be written.
    pub fn configure(&self, name: &str, key: &str, value: impl Into<toml::Value>) {
        self.set(name, key, Some(value.into()));
    }

    /// Removes a top-level key from a daemon's configuration.
    ///
    /// # Panics
    /// Panics if the configuration file cannot be written.
    pub fn unset(&self, name: &str, key: &str) {
        self.set(name, key, None);
    }

    fn set(&self, name: &str, key: &str, value: Option<toml::Value>) {
        let path = self.config(name);
        let config = fs::read_to_string(&path).expect("failed to read the daemon's configuration");
        let others = config.lines().filter(|line| !line.starts_with(&format!("{key} =")));
        // The key goes first, because TOML assigns a key after a table header to that table.
        let line = value.map(|value| format!("{key} = {value}"));
        let lines: Vec<String> = line.into_iter().chain(others.map(str::to_owned)).collect();
        fs::write(&path, lines.join("\n") + "\n").expect("failed to write to the test directory");
    }

    /// Returns the directory that contains all files of the cluster.
    #[must_use]
    pub fn root(&self) -> &Path {
        self.root.path()
    }

    /// Returns the parent of all data directories. Tests can mount a disk there.
    #[must_use]
    pub fn disk(&self) -> PathBuf {
        self.root().join("disk")
    }

    /// Returns a daemon's data directory.
    #[must_use]
    pub fn data(&self, name: &str) -> PathBuf {
        self.disk().join(name)
    }

    /// Returns the path of a daemon's configuration file.
    #[must_use]
    pub fn config(&self, name: &str) -> PathBuf {
        self.root().join(format!("{name}.toml"))
    }

    fn log(&self, name: &str) -> PathBuf {
        self.root().join(format!("{name}.log"))
    }

    fn clock_offset(&self, name: &str) -> PathBuf {
        self.root().join(format!("{name}.offset"))
    }

    /// Returns the advertised addresses of all masters.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.members.iter().map(|(_, address)| address.clone()).collect()
    }

    /// Returns a `cairn` command with `arguments` and with the cluster's masters in its environment.
    #[must_use]
    pub fn cairn(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(cairn_binary());
        command.args(arguments).current_dir(self.root()).env("CAIRN_MASTERS", self.addresses().join(","));
        command
    }

    /// Runs `cairn` with `arguments` and waits for it to exit.
    #[track_caller]
    pub fn run(&self, arguments: &[&str]) -> CommandOutput {
        CommandOutput::run(&mut self.cairn(arguments), COMMAND_DEADLINE)
    }

    /// Returns the name of the master that advertises `address`.
    ///
    /// # Panics
    /// Panics if no master has that address.
    #[must_use]
    #[track_caller]
    pub fn master_at(&self, address: &str) -> String {
        let found = self.members.iter().find(|(_, member)| member == address);
        found.map_or_else(|| panic!("no master at {address:?}"), |(id, _)| master_name(*id))
    }

    /// Returns the names of all daemons.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.daemons.iter().map(|daemon| daemon.name.clone()).collect()
    }

    /// Starts every daemon that is not running.
    pub fn start_all(&mut self) {
        for name in self.names() {
            if self.process(&name).is_none() {
                self.start(&name);
            }
        }
    }

    /// Starts a daemon on its existing data directory.
    ///
    /// # Panics
    /// Panics if the process cannot be spawned.
    pub fn start(&mut self, name: &str) {
        self.start_with(name, &[]);
    }

    /// Starts a daemon that aborts at the failpoint `point` after [`Self::arm`] has been called.
    ///
    /// # Panics
    /// Panics if the process cannot be spawned.
    pub fn start_with_failpoint(&mut self, name: &str, point: &str) {
        let arm_file = self.arm_file(name);
        // The file exists only if an earlier run was armed.
        let _ = fs::remove_file(&arm_file);
        self.start_with(name, &["--crash-at", point, "--crash-when", path_str(&arm_file)]);
    }

    /// Starts a daemon whose threads block at the failpoint `point` after [`Self::arm`], until the returned file is
    /// deleted.
    pub fn start_with_pause(&mut self, name: &str, point: &str) -> PathBuf {
        let arm_file = self.arm_file(name);
        self.start_with(name, &["--crash-at", point, "--crash-when", path_str(&arm_file), "--pause"]);
        arm_file
    }

    /// Arms a daemon's failpoint, so that the daemon aborts when it next reaches that point.
    ///
    /// # Panics
    /// Panics if the test directory is not writable.
    pub fn arm(&self, name: &str) {
        fs::write(self.arm_file(name), "").expect("failed to write to the test directory");
    }

    fn arm_file(&self, name: &str) -> PathBuf {
        self.root().join(format!("{name}.armed"))
    }

    fn start_with(&mut self, name: &str, crash: &[&str]) {
        fs::create_dir_all(self.disk()).expect("failed to write to the test directory");
        let (config, log, offset) = (self.config(name), self.log(name), self.clock_offset(name));
        let preload = self.preload.clone().map(|library| ("LD_PRELOAD", library));
        let daemon = self.daemon(name);
        let mut arguments = [crash, &[daemon.kind, "--config", path_str(&config)]].concat();
        let program = match daemon.program {
            DaemonMode::Cairn if crash.is_empty() => cairn_binary(),
            DaemonMode::Cairn => subject_binary(),
            DaemonMode::Unsynced => {
                arguments.push("--unsynced");
                subject_binary()
            }
            DaemonMode::OffsetClock => {
                if !offset.exists() {
                    OffsetClock::set(&offset, 0);
                }
                arguments.extend(["--clock-offset", path_str(&offset)]);
                subject_binary()
            }
        };
        daemon.running =
            Some(ForegroundDaemon::spawn_command(Command::new(program).args(arguments).envs(preload), &log));
    }

    /// Returns a daemon's process, or `None` if the daemon is not running.
    pub fn process(&mut self, name: &str) -> Option<Process> {
        let running = self.daemon(name).running.as_mut()?;
        running.exit_status().is_none().then(|| running.process())
    }

    /// Returns the processes of all running daemons.
    pub fn processes(&mut self) -> Vec<Process> {
        let names = self.names();
        names.iter().filter_map(|name| self.process(name)).collect()
    }

    /// Kills a daemon with SIGKILL and waits for it to exit.
    ///
    /// # Panics
    /// Panics if the daemon is not running.
    #[track_caller]
    pub fn kill(&mut self, name: &str) {
        let process = self.process(name).unwrap_or_else(|| panic!("{name} is not running"));
        process.kill();
        wait::until_true(&format!("{name} has exited"), EXIT_TIMEOUT, || self.process(name).is_none());
    }

    /// Waits for a daemon to exit and returns its exit status.
    ///
    /// # Panics
    /// Panics if the daemon was never started or does not exit in time.
    #[track_caller]
    pub fn wait_end(&mut self, name: &str) -> ExitStatus {
        let started = self.daemon(name).running.as_mut();
        started.unwrap_or_else(|| panic!("{name} was never started")).wait_for_exit(EXIT_TIMEOUT)
    }

    /// Sets the wall clock offset of a master with [`DaemonMode::OffsetClock`]. The offset survives restarts.
    pub fn move_clock(&self, name: &str, milliseconds: i64) {
        OffsetClock::set(&self.clock_offset(name), milliseconds);
    }

    /// Returns a daemon's complete log.
    #[must_use]
    pub fn read_log(&self, name: &str) -> String {
        fs::read_to_string(self.log(name)).unwrap_or_default()
    }

    /// Returns the last lines of every daemon's log.
    #[must_use]
    pub fn log_tails(&self) -> String {
        let last = |name: &String| {
            let output = self.read_log(name);
            let lines: Vec<&str> = output.lines().collect();
            format!("log of {name}:\n{}", lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n"))
        };
        self.names().iter().map(last).collect::<Vec<_>>().join("\n")
    }

    fn daemon(&mut self, name: &str) -> &mut Daemon {
        let found = self.daemons.iter_mut().find(|daemon| daemon.name == name);
        found.unwrap_or_else(|| panic!("no daemon is named {name}"))
    }
}

impl Drop for BareCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            notice(&self.log_tails());
        }
    }
}

fn master_name(id: u64) -> String {
    format!("master-{id}")
}

fn path_str(path: &Path) -> &str {
    path.to_str().expect("the path is not UTF-8")
}
