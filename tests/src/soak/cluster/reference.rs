//! The reference cluster: three hosts with four disks each, layout 4+2 and credentials. A fourth host runs the clients
//! and the gateway. Separately started daemons use the same ports and directories as those of `cairn server`.

mod configuration;
mod hardware_faults;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{self, Command};
use std::sync::Arc;
use std::time::Duration;

use nix::fcntl::{FcntlArg, fcntl};
use nix::sys::signal::Signal;

use super::{Cluster, ClusterKind, GATEWAY};
use crate::binary::{cairn_binary, has_gateway};
use crate::host_cluster::FIRST_NODE_PORT;
use crate::hosts::Hosts;
use crate::power_cut_disk::PowerCutDisk;
use crate::soak::testbed::await_recovery;
use crate::{COMMAND_DEADLINE, CommandOutput, ForegroundDaemon, Process, fuse, http, wait};

pub(in crate::soak) const SERVER_HOSTS: [usize; 3] = [1, 2, 3];
pub(in crate::soak) const CLIENT_HOST: usize = 4;
pub(in crate::soak) const NODE_PORTS: RangeInclusive<u16> = FIRST_NODE_PORT..=FIRST_NODE_PORT + DISKS_PER_HOST - 1;
const DISKS_PER_HOST: u16 = 4;
/// Timeout for a daemon to become ready, including the backoff of `cairn server`.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// The output that a daemon can write while its `cairn server` is paused.
const LOG_PIPE_BYTES: i32 = 1 << 20;

pub(in crate::soak) struct Reference {
    directory: PathBuf,
    hosts: Arc<Hosts>,
    has_servers: bool,
    daemons: Vec<Daemon>,
    disks: Vec<PowerCutDisk>,
    /// The `cairn server` of each host that runs one.
    servers: RefCell<BTreeMap<usize, ForegroundDaemon>>,
    /// The separately started daemons.
    children: RefCell<BTreeMap<String, ForegroundDaemon>>,
    /// The process of each daemon's last intended start, so that an automatic restart cannot hide a crash.
    expected: RefCell<BTreeMap<String, Process>>,
}

struct Daemon {
    name: String,
    subcommand: &'static str,
    host: usize,
    port: u16,
    http_port: u16,
    /// The mount point of the daemon's disk. The gateway has none.
    disk: Option<PathBuf>,
}

impl Reference {
    /// Starts the cluster. The caller must be on the clients' host.
    pub(in crate::soak) fn new(directory: &Path, hosts: Arc<Hosts>, kind: ClusterKind) -> Self {
        let mut cluster = Self {
            directory: directory.to_owned(),
            hosts,
            has_servers: kind == ClusterKind::Server,
            daemons: Vec::new(),
            disks: Vec::new(),
            servers: RefCell::default(),
            children: RefCell::default(),
            expected: RefCell::default(),
        };
        cluster.disks.extend(all_disk_paths(directory).map(|path| PowerCutDisk::new(&path)));
        cluster.disks.iter().for_each(hardware_faults::tune);
        cluster.configure();
        cluster.boot(&SERVER_HOSTS);
        if has_gateway() {
            cluster.configure_gateway();
            await_recovery(|| cluster.start(GATEWAY));
        }
        cluster
    }

    pub(in crate::soak) fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    pub(in crate::soak) fn host_of(&self, name: &str) -> usize {
        self.daemon(name).host
    }

    /// Starts all daemons of `hosts` and waits for them.
    pub(in crate::soak) fn boot(&self, hosts: &[usize]) {
        for host in hosts.iter().filter(|_| self.has_servers) {
            let server = self.spawn(*host, "server", &format!("host-{host}"));
            self.servers.borrow_mut().insert(*host, server);
        }
        self.start_all(&self.daemons.iter().filter(|daemon| hosts.contains(&daemon.host)).collect::<Vec<_>>());
    }

    /// Kills all processes that an interrupted run has started, and removes its disks.
    pub(in crate::soak) fn kill_interrupted(directory: &Path) {
        hardware_faults::thaw_all(directory);
        let children = Process::new(process::id()).children();
        let daemons: Vec<Process> = children.iter().flat_map(|child| child.children()).collect();
        Process::kill_all(&[children, daemons].concat());
        remove_disks(directory);
    }

    fn daemon(&self, name: &str) -> &Daemon {
        self.daemons.iter().find(|daemon| daemon.name == name).unwrap_or_else(|| panic!("no daemon is named {name}"))
    }

    fn daemons_on(&self, host: usize) -> impl Iterator<Item = &Daemon> {
        self.daemons.iter().filter(move |daemon| daemon.host == host)
    }

    /// Returns a node's disk and all daemons that use it.
    fn disk_of(&self, node: &str) -> (&PowerCutDisk, Vec<&Daemon>) {
        let path = self.daemon(node).disk.as_deref();
        let disk = self.disks.iter().find(|disk| Some(disk.path()) == path).expect("a node has a disk");
        (disk, self.daemons.iter().filter(|daemon| daemon.disk.as_deref() == path).collect())
    }

    fn names(&self, subcommand: &str) -> Vec<String> {
        let daemons = self.daemons.iter().filter(|daemon| daemon.subcommand == subcommand);
        daemons.map(|daemon| daemon.name.clone()).collect()
    }

    fn server(&self, host: usize) -> Option<Process> {
        self.servers.borrow().get(&host).map(ForegroundDaemon::process)
    }

    /// Returns a daemon's live process, which `cairn server` may have restarted.
    fn current_process(&self, daemon: &Daemon) -> Option<Process> {
        let process = match self.server(daemon.host) {
            Some(server) => {
                let config = daemon.disk.as_ref()?.join(format!("run/{}.toml", daemon.subcommand));
                server.children().into_iter().find(|child| child.belongs_to(&config))
            }
            None => self.children.borrow().get(&daemon.name).map(ForegroundDaemon::process),
        };
        process.filter(|process| process.is_alive())
    }

    fn processes<'a>(&self, daemons: impl IntoIterator<Item = &'a Daemon>) -> Vec<Process> {
        daemons.into_iter().filter_map(|daemon| self.current_process(daemon)).collect()
    }

    fn spawn(&self, host: usize, subcommand: &str, name: &str) -> ForegroundDaemon {
        let config = self.config(name);
        let arguments = [subcommand, "--config", config.to_str().expect("the path is valid UTF-8")];
        self.hosts.daemon(host, &cairn_binary(), &arguments, &config.with_extension("log"))
    }

    fn launch(&self, daemon: &Daemon) {
        if let Some(server) = self.server(daemon.host) {
            server.signal(Signal::SIGCONT);
        } else if self.current_process(daemon).is_none() {
            let child = self.spawn(daemon.host, daemon.subcommand, &daemon.name);
            self.children.borrow_mut().insert(daemon.name.clone(), child);
        }
    }

    fn start_all(&self, daemons: &[&Daemon]) {
        for daemon in daemons {
            self.launch(daemon);
        }
        for daemon in daemons {
            await_recovery(|| self.start(&daemon.name));
        }
    }

    fn pause_server(&self, host: usize) {
        let Some(server) = self.server(host) else { return };
        pause(&[server]);
        // Opening fails if the daemon has just exited.
        let outputs = server.children().into_iter().map(|child| File::open(format!("/proc/{}/fd/2", child.id())));
        for pipe in outputs.flatten() {
            fcntl(&pipe, FcntlArg::F_SETPIPE_SZ(LOG_PIPE_BYTES)).expect("cannot enlarge a daemon's log pipe");
        }
    }

    /// Empties a node's disk, and follows the procedure for a new disk. A host's first disk also holds its master.
    fn replace_disk(&self, node: &str) {
        let (disk, daemons) = self.disk_of(node);
        Process::kill_all(&self.processes(daemons.clone()));
        let mut empty = Command::new("find");
        CommandOutput::run(empty.arg(disk.path()).args(["-mindepth", "1", "-delete"]), COMMAND_DEADLINE)
            .expect_success();
        self.launch(self.daemon(node));
        let mut replace = self.hosts.command(self.host_of(node), &cairn_binary());
        CommandOutput::run(replace.args(["server", "replace-disk"]).arg(disk.path()), COMMAND_DEADLINE)
            .expect_success();
        self.start_all(&daemons);
    }
}

impl Cluster for Reference {
    fn masters(&self) -> String {
        self.master_addresses().join(",")
    }

    fn access_key(&self) -> Option<PathBuf> {
        Some(self.credentials("administrator"))
    }

    fn s3_env(&self) -> Option<PathBuf> {
        Some(self.directory.join("s3.env")).filter(|file| file.exists())
    }

    fn master_names(&self) -> Vec<String> {
        self.names("master")
    }

    fn node_names(&self) -> Vec<String> {
        self.names("node")
    }

    fn data(&self, name: &str) -> PathBuf {
        self.disk_of(name).0.path().join(self.daemon(name).subcommand)
    }

    fn process(&self, name: &str) -> Option<Process> {
        self.expected.borrow().get(name).copied().filter(|process| process.is_alive())
    }

    fn suspend_restarts(&self, name: &str) {
        self.pause_server(self.host_of(name));
        if self.process(name).is_none() {
            Process::kill_all(&self.processes([self.daemon(name)]));
        }
    }

    fn start(&self, name: &str) -> Result<(), String> {
        let daemon = self.daemon(name);
        self.launch(daemon);
        let address = format!("{}:{}", self.hosts.address(daemon.host), daemon.http_port);
        let mut state = "no response".to_owned();
        let ready = wait::within(START_TIMEOUT, || {
            let process = self.current_process(daemon)?;
            let response = http::get(&address, "/readyz")?;
            state = response.body;
            (response.status == 200 && process.is_alive()).then_some(process)
        });
        let process = ready.ok_or_else(|| format!("{name} is not ready: {state}"))?;
        if daemon.subcommand == "master" {
            process.prioritize();
        }
        self.expected.borrow_mut().insert(name.to_owned(), process);
        Ok(())
    }

    fn wipe(&self, name: &str) {
        if self.has_servers {
            self.replace_disk(name);
        } else {
            fs::remove_dir_all(self.data(name)).expect("cannot remove the node's directory");
        }
    }

    fn logs(&self) -> Vec<PathBuf> {
        Vec::new()
    }

    fn reference(&self) -> Option<&Reference> {
        Some(self)
    }
}

impl Drop for Reference {
    fn drop(&mut self) {
        let servers = SERVER_HOSTS.into_iter().filter_map(|host| self.server(host));
        Process::kill_all(&servers.chain(self.processes(&self.daemons)).collect::<Vec<_>>());
        self.disks.clear();
        remove_disks(&self.directory);
    }
}

/// Sends SIGSTOP and waits until it has taken effect.
fn pause(processes: &[Process]) {
    for process in processes {
        process.signal(Signal::SIGSTOP);
    }
    for process in processes {
        process.wait_stopped(COMMAND_DEADLINE);
    }
}

fn disk_paths(directory: &Path, host: usize) -> impl Iterator<Item = PathBuf> {
    (1..=DISKS_PER_HOST).map(move |disk| directory.join(format!("host-{host}-disk{disk}")))
}

fn all_disk_paths(directory: &Path) -> impl Iterator<Item = PathBuf> {
    SERVER_HOSTS.into_iter().flat_map(|host| disk_paths(directory, host))
}

/// Removes the disk images, which are too large to keep with the logs of a failed run.
fn remove_disks(directory: &Path) {
    for path in all_disk_paths(directory).filter(|path| fuse::is_mounted(path) || path.exists()) {
        fuse::detach(&path);
        if let Err(error) = fs::remove_file(path.with_extension("img")).and_then(|()| fs::remove_dir(&path)) {
            fuse::notice(&format!("could not remove the disk {}: {error}", path.display()));
        }
    }
}
