//! A cluster of separately started masters and nodes on simulated hosts, without credentials.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, thread};

use nix::sys::signal::Signal;
use tempfile::TempDir;

use crate::bare_cluster::create_cluster_directory;
use crate::binary::cairn_binary;
use crate::hosts::Hosts;
use crate::status::ClusterStatus;
use crate::{COMMAND_DEADLINE, CommandOutput, ForegroundDaemon, Mount, Process, fuse, http, wait};

/// The port of every master.
pub const MASTER_PORT: u16 = 7001;
/// The port of the first node on each host. Further nodes use the following ports.
pub const FIRST_NODE_PORT: u16 = 7011;
/// The distance from a daemon's port to its HTTP port.
pub const HTTP_PORT_OFFSET: u16 = 100;

/// Daemons on [`Hosts`], with the default timeouts. The last host runs the clients.
///
/// Dropping the cluster kills its daemons and removes its directory. After a panic, the logs are kept.
#[derive(Debug)]
pub struct HostCluster {
    daemons: BTreeMap<String, Daemon>,
    masters: Vec<String>,
    hosts: Hosts,
    root: TempDir,
}

#[derive(Debug)]
struct Daemon {
    subcommand: &'static str,
    host: usize,
    port: u16,
    running: Option<ForegroundDaemon>,
}

impl HostCluster {
    /// Creates `servers` hosts and one more for the clients. Starts no daemon.
    #[must_use]
    pub fn new(servers: usize) -> Self {
        let (hosts, root) = (Hosts::new(servers + 1), create_cluster_directory());
        Self { daemons: BTreeMap::new(), masters: Vec::new(), hosts, root }
    }

    /// Starts `master-1`, `master-2` and so on, one on each of `hosts`. `extra` is appended to their configuration.
    pub fn start_masters(&mut self, hosts: &[usize], extra: &str) {
        self.masters = hosts.iter().map(|host| format!("{}:{MASTER_PORT}", self.hosts.address(*host))).collect();
        let members = members_setting(&self.masters);
        for (id, host) in (1..).zip(hosts) {
            let daemon = Daemon { subcommand: "master", host: *host, port: MASTER_PORT, running: None };
            self.add(&format!("master-{id}"), daemon, &format!("id = {id}\n{members}\n{extra}"));
        }
    }

    /// Starts a new node and returns its name: `node-1`, `node-2` and so on. `extra` is appended to its configuration.
    pub fn add_node(&mut self, host: usize, extra: &str) -> String {
        let name = format!("node-{}", self.nodes().count() + 1);
        let port = self.nodes().filter(|node| node.host == host).map(|node| node.port + 1).max();
        let daemon = Daemon { subcommand: "node", host, port: port.unwrap_or(FIRST_NODE_PORT), running: None };
        self.add(&name, daemon, &format!("masters = {:?}\n{extra}", self.masters));
        name
    }

    fn nodes(&self) -> impl Iterator<Item = &Daemon> {
        self.daemons.values().filter(|daemon| daemon.subcommand == "node")
    }

    fn add(&mut self, name: &str, daemon: Daemon, settings: &str) {
        let (ip, port, data) = (self.hosts.address(daemon.host), daemon.port, self.data(name));
        let addresses = format!("listen = '{ip}:{port}'\nhttp = '{ip}:{}'", port + HTTP_PORT_OFFSET);
        let text = format!("name = '{name}'\ndir = '{}'\n{addresses}\ninsecure = true\n{settings}\n", data.display());
        fs::write(self.config(name), text).expect("failed to write to the test directory");
        self.daemons.insert(name.to_owned(), daemon);
        self.start(name);
    }

    /// Waits until every node is active and the cluster accepts writes.
    #[track_caller]
    pub fn wait_ready(&self) {
        wait::until_true("every node is active", COMMAND_DEADLINE, || {
            let nodes = self.try_status().map_or_default(|status| status.nodes);
            nodes.iter().filter(|node| node.state == "active").count() == self.nodes().count()
        });
        self.run(&["ready", "--wait"]).expect_success();
    }

    /// Starts a stopped daemon on its data, without waiting for it.
    pub fn start(&mut self, name: &str) {
        let config = self.config(name);
        let daemon = self.daemons.get_mut(name).expect("no daemon has this name");
        assert!(daemon.running.is_none(), "{name} was not stopped");
        let arguments = [daemon.subcommand, "--config", config.to_str().expect("the path is not UTF-8")];
        let log = config.with_extension("log");
        daemon.running = Some(self.hosts.daemon(daemon.host, &cairn_binary(), &arguments, &log));
    }

    /// Sends `signal` to a daemon and waits for it to exit.
    #[track_caller]
    pub fn stop(&mut self, name: &str, signal: Signal) {
        self.stop_together(&[name.to_owned()], signal);
    }

    /// Sends `signal` to all daemons of a host and waits for them to exit. The host stays connected.
    #[track_caller]
    pub fn stop_host(&mut self, host: usize, signal: Signal) {
        self.stop_together(&self.daemons_on(host), signal);
    }

    #[track_caller]
    fn stop_together(&mut self, names: &[String], signal: Signal) {
        for name in names {
            self.process(name).signal(signal);
        }
        for name in names {
            self.process(name).wait_for_exit(COMMAND_DEADLINE);
            self.daemons.get_mut(name).expect("no daemon has this name").running = None;
        }
    }

    /// Starts all daemons of a stopped host, without waiting for them.
    pub fn start_host(&mut self, host: usize) {
        for name in self.daemons_on(host) {
            self.start(&name);
        }
    }

    fn daemons_on(&self, host: usize) -> Vec<String> {
        self.daemons.iter().filter(|(_, daemon)| daemon.host == host).map(|(name, _)| name.clone()).collect()
    }

    /// Returns the hosts, whose links a test can cut or slow.
    pub fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    /// Returns the number of the host that runs the clients.
    pub fn client_host(&self) -> usize {
        self.hosts.numbers().count()
    }

    /// Returns the number of a daemon's host.
    pub fn host_of(&self, name: &str) -> usize {
        self.daemons[name].host
    }

    /// Returns a daemon's port.
    pub fn port_of(&self, name: &str) -> u16 {
        self.daemons[name].port
    }

    /// Returns a running daemon's integer metric that has no labels.
    #[track_caller]
    pub fn metric(&self, name: &str, metric: &str) -> u64 {
        let Daemon { host, port, .. } = self.daemons[name];
        let address = format!("{}:{}", self.hosts.address(host), port + HTTP_PORT_OFFSET);
        let value = self.hosts.enter(host, || http::metric(&address, metric));
        value.unwrap_or_else(|| panic!("{name} does not report {metric}"))
    }

    /// Returns a running daemon's process.
    #[track_caller]
    pub fn process(&self, name: &str) -> Process {
        self.daemons[name].running.as_ref().unwrap_or_else(|| panic!("{name} is stopped")).process()
    }

    /// Returns the working directory of commands, in which a test may create files.
    pub fn dir(&self) -> &Path {
        self.root.path()
    }

    fn data(&self, name: &str) -> PathBuf {
        self.dir().join("data").join(name)
    }

    /// Returns the path of a daemon's configuration file.
    pub fn config(&self, name: &str) -> PathBuf {
        self.dir().join(format!("{name}.toml"))
    }

    /// Returns the complete log of a daemon or mount.
    pub fn log(&self, name: &str) -> String {
        fs::read_to_string(self.dir().join(format!("{name}.log"))).expect("failed to read the log")
    }

    /// Returns the comma-separated master addresses, for `--masters`.
    pub fn masters(&self) -> String {
        self.masters.join(",")
    }

    /// Returns a `cairn` command that runs on `host`, with the masters in its environment.
    pub fn cairn_on(&self, host: usize, arguments: &[&str]) -> Command {
        let mut command = self.hosts.command(host, &cairn_binary());
        command.args(arguments).current_dir(self.dir()).env("CAIRN_MASTERS", self.masters());
        command
    }

    /// Runs `cairn` on the clients' host and waits for it to exit.
    #[track_caller]
    pub fn run(&self, arguments: &[&str]) -> CommandOutput {
        CommandOutput::run(&mut self.cairn_on(self.client_host(), arguments), COMMAND_DEADLINE)
    }

    /// Returns the parsed output of `cairn status`, or `None` if the command fails.
    pub fn try_status(&self) -> Option<ClusterStatus> {
        let response = self.run(&["status", "--json"]);
        response.succeeded().then(|| response.json())
    }

    /// Waits until a master is elected and returns its name.
    #[track_caller]
    pub fn elected(&self) -> String {
        wait::until("a master is elected", COMMAND_DEADLINE, || Some(self.try_status()?.elected()?.name.clone()))
    }

    /// Starts a mount on the clients' host, passing `options` to `cairn mount`. Any thread can use the mount point.
    #[must_use]
    pub fn mount(&self, name: &str, options: &[&str]) -> Mount {
        let (path, masters) = (self.dir().join(name), self.masters());
        self.hosts.enter(self.client_host(), || Mount::start(&path, &masters, options, &path.with_extension("log")))
    }
}

impl Drop for HostCluster {
    fn drop(&mut self) {
        self.daemons.clear();
        if thread::panicking() {
            self.root.disable_cleanup(true);
            if let Err(error) = fs::remove_dir_all(self.dir().join("data")) {
                fuse::notice(&format!("could not remove the daemons' data: {error}"));
            }
            fuse::notice(&format!("the logs are in {}", self.dir().display()));
        }
    }
}

/// Returns the setting `members` for masters named `master-1`, `master-2` and so on.
pub(crate) fn members_setting(addresses: &[String]) -> String {
    let member = |(id, address)| format!("{{ id = {id}, name = 'master-{id}', address = '{address}' }}");
    format!("members = [{}]", (1..).zip(addresses).map(member).collect::<Vec<_>>().join(", "))
}
