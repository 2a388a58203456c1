//! A cluster that starts with one master, and whose nodes are real or simulated. Its methods panic if they fail.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use cairn_codec::Layout;
use cairn_fs::client::{Client, ClientError, ClientOptions};
use cairn_proto::transport::{Liveness, ReservedAddress, TcpConnector, channel};
use cairn_proto::wire;
use cairn_tests::{ForegroundDaemon, Process, numbered_keys, wait, workload};
use nix::sys::signal::Signal;
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};

use super::generated_state::generate;
use crate::scratch::scratch_directory;
use crate::simulated_files::size_bytes;
use crate::simulated_node::SimulatedNode;

/// Timeout for work that grows with the number of files.
pub(super) const WORK_TIMEOUT: Duration = Duration::from_mins(30);
/// Timeout for all other events.
pub(super) const EVENT_TIMEOUT: Duration = Duration::from_mins(2);
const SIMULATED_NODES: u32 = 100;
/// Number of lines of each master's log that are shown after a failure.
const SHOWN_LINES: usize = 25;

pub(super) struct Cluster {
    pub(super) layout: Layout,
    pub(super) files: u32,
    /// The highest peak memory of the masters that were killed in this step, in MiB.
    killed_peak: f64,
    /// The number of removed masters, whose ids cannot be used again.
    removed_masters: usize,
    /// The running masters, by their number from 1 to 3.
    pub(super) masters: BTreeMap<usize, ForegroundDaemon>,
    pub(super) nodes: BTreeMap<usize, ForegroundDaemon>,
    pub(super) simulated: Vec<SimulatedNode>,
    client: Option<Client>,
    runtime: Runtime,
    program: PathBuf,
    /// Further lines of the masters' configuration.
    settings: String,
    /// The addresses of three masters, and then those of the nodes.
    addresses: Vec<ReservedAddress>,
    root: TempDir,
}

impl Cluster {
    pub(super) fn start(program: PathBuf, layout: Layout, settings: String) -> Self {
        let reserve = |_| ReservedAddress::on_loopback().expect("cannot reserve a port");
        let mut cluster = Self {
            layout,
            files: 0,
            killed_peak: 0.0,
            removed_masters: 0,
            masters: BTreeMap::new(),
            nodes: BTreeMap::new(),
            simulated: Vec::new(),
            client: None,
            runtime: Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("cannot start Tokio"),
            program,
            settings,
            addresses: (0..3 + layout.chunks() + 2).map(reserve).collect(),
            root: scratch_directory(),
        };
        cluster.start_master(1);
        cluster.connect();
        cluster.run(&["node", "rebalance", "stop"]);
        cluster
    }

    pub(super) fn connect(&mut self) {
        let connect = || self.runtime.block_on(Client::connect(ClientOptions::new(self.addresses(), "bench")));
        let client = wait::until("the master serves", EVENT_TIMEOUT, || connect().ok());
        let _entered = self.runtime.enter();
        self.client = Some(client);
    }

    pub(super) fn addresses(&self) -> Vec<String> {
        self.addresses[..3].iter().map(|held| held.address().to_string()).collect()
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.root.path().join(name).display().to_string()
    }

    fn write_config(&self, name: &str, address: usize, settings: &str) -> String {
        let (file, listen) = (self.path(&format!("{name}.toml")), self.addresses[address].address());
        let text = format!("name = {name:?}\ndir = {:?}\nlisten = \"{listen}\"\n{settings}", self.path(name));
        fs::write(&file, text).expect("cannot write a configuration");
        file
    }

    /// Writes the configuration of a master, and returns its path. Master 1 founds the group.
    pub(super) fn master_config(&self, number: usize) -> String {
        let (name, first) = (format!("master-{number}"), self.addresses[0].address());
        let group = match number {
            1 => format!("id = 1\nmembers = [{{ id = 1, name = {name:?}, address = \"{first}\" }}]"),
            _ => format!("id = {}\njoin = [\"{first}\"]", number + self.removed_masters),
        };
        let layout = format!("{}+{}", self.layout.data(), self.layout.code());
        self.write_config(&name, number - 1, &format!("layout = {layout:?}\n{group}\n{}", self.settings))
    }

    fn spawn(&self, name: &str, arguments: &[&str]) -> ForegroundDaemon {
        ForegroundDaemon::spawn(&self.program, arguments, self.path(&format!("{name}.log")).as_ref())
    }

    pub(super) fn start_master(&mut self, number: usize) {
        let master = self.spawn(&format!("master-{number}"), &["master", "--config", &self.master_config(number)]);
        self.masters.insert(number, master);
    }

    pub(super) fn kill_master(&mut self, number: usize) {
        let peak = self.masters.remove(&number).and_then(|master| peak_mib(master.process()));
        self.killed_peak = self.killed_peak.max(peak.unwrap_or(0.0));
    }

    /// Kills a master, and deletes its data.
    pub(super) fn erase_master(&mut self, number: usize) {
        self.kill_master(number);
        let dir = PathBuf::from(self.path(&format!("master-{number}")));
        if dir.exists() {
            fs::remove_dir_all(dir).expect("cannot delete a master's data");
        }
    }

    /// Returns the number of the elected master.
    pub(super) fn elected(&self) -> usize {
        let elected = self.call(Client::status).masters.into_iter().find(|master| master.elected);
        let address = elected.expect("a master is elected").address;
        1 + self.addresses().iter().position(|known| *known == address).expect("a known master")
    }

    /// Removes the masters that the step `add` has added.
    pub(super) fn remove_added_masters(&mut self) {
        if self.elected() != 1 {
            self.run(&["master", "transfer-leader", "1"]);
        }
        for number in 2..=self.masters.len() {
            self.run(&["master", "remove", &(number + self.removed_masters).to_string()]);
            self.erase_master(number);
        }
        self.removed_masters += 2;
    }

    /// Returns the highest memory of any master since the previous call, in MiB.
    pub(super) fn take_peak_mib(&mut self) -> f64 {
        let mut highest = std::mem::take(&mut self.killed_peak);
        for process in self.masters.values().map(ForegroundDaemon::process) {
            if let Some(peak) = peak_mib(process) {
                highest = highest.max(peak);
                fs::write(format!("/proc/{}/clear_refs", process.id()), "5").expect("cannot reset the peak memory");
            }
        }
        highest
    }

    /// Returns the last lines of the masters' logs.
    pub(super) fn log_tails(&self) -> String {
        let mut tails = Vec::new();
        for (number, master) in &self.masters {
            let log = master.read_log();
            let lines = log.lines().skip(log.lines().count().saturating_sub(SHOWN_LINES));
            tails.extend(lines.map(|line| format!("master-{number}: {line}")));
        }
        tails.join("\n")
    }

    /// Starts the real nodes that do not run. There are two more than the layout needs.
    pub(super) fn start_nodes(&mut self) {
        let stopped: Vec<_> = (0..self.layout.chunks() + 2).filter(|number| !self.nodes.contains_key(number)).collect();
        for number in stopped {
            let name = format!("node-{number}");
            let config = self.write_config(&name, 3 + number, &format!("masters = {:?}", self.addresses()));
            self.nodes.insert(number, self.spawn(&name, &["node", "--config", &config]));
        }
        self.wait_for("all nodes accept writes", |status| status.writable_nodes == self.nodes.len() as u64);
    }

    /// Writes `added` more files to the real nodes.
    pub(super) fn write_files(&mut self, added: u32) {
        let random = bytes::Bytes::from(workload::random_bytes(1, 16 << 20));
        let create = move |client, number: u32| {
            let start = (number as usize % 2048) << 13;
            let contents = random.slice(start..start + usize::try_from(size_bytes(number.into())).expect("8 KiB"));
            async move { numbered_keys::create_file(client, number, &contents).await }
        };
        numbered_keys::for_each(&self.addresses(), self.files..self.files + added, create)
            .expect("cannot write a file");
        self.files += added;
    }

    /// Starts simulated nodes, and restarts the master with the records of `files` files.
    pub(super) fn simulate(&mut self, files: u32) {
        let address = &self.addresses()[0];
        let master = self.runtime.block_on(async { channel(&TcpConnector, address, Liveness::STANDARD) });
        let master = master.expect("the address is valid");
        let start = |number| self.runtime.block_on(SimulatedNode::start_on_own_host(number, master.clone()));
        self.simulated = (0..SIMULATED_NODES).map(start).collect::<Result<_, _>>().expect("cannot simulate a node");
        self.wait_for("all nodes accept writes", |status| status.writable_nodes == u64::from(SIMULATED_NODES));
        let mut master = self.masters.remove(&1).expect("the first master runs");
        master.process().signal(Signal::SIGTERM);
        master.wait_for_exit(EVENT_TIMEOUT);
        let state = self.path("master-1/state/0000000001");
        generate(state.as_ref(), files.into(), self.layout, &self.simulated).expect("cannot generate the state");
        self.files = files;
        self.start_master(1);
    }

    pub(super) fn kill_node(&mut self, number: usize) {
        self.nodes.remove(&number);
        if let Some(node) = self.simulated.get(number) {
            node.stop.cancel();
        }
    }

    /// Repeats a request until it succeeds.
    pub(super) fn call<T>(&self, request: impl AsyncFn(&Client) -> Result<T, ClientError> + Copy) -> T {
        let (client, mut last) = (self.client.as_ref().expect("the client is connected"), None);
        let attempt = || self.runtime.block_on(request(client)).map_err(|error| last = Some(error)).ok();
        wait::within(EVENT_TIMEOUT, attempt).unwrap_or_else(|| panic!("a request keeps failing: {last:?}"))
    }

    pub(super) fn wait_for(
        &self,
        what: &str,
        holds: impl Fn(&wire::GetStatusResponse) -> bool,
    ) -> wire::GetStatusResponse {
        wait::until(what, EVENT_TIMEOUT, || Some(self.call(Client::status)).filter(&holds))
    }

    /// Runs a `cairn` command against the cluster, and returns its peak memory in MiB.
    pub(super) fn run(&self, arguments: &[&str]) -> f64 {
        self.run_offline(&[arguments, &["--masters", &self.addresses().join(",")]].concat())
    }

    /// Like [`Self::run`], for a command that contacts no master.
    pub(super) fn run_offline(&self, arguments: &[&str]) -> f64 {
        let (mut command, mut peak) = (self.spawn(&arguments[..2].join("-"), arguments), 0.0);
        let status = wait::until("the command ends", WORK_TIMEOUT, || {
            peak = peak_mib(command.process()).unwrap_or(peak);
            command.exit_status()
        });
        assert!(status.success(), "{arguments:?} failed: {}", command.read_log());
        peak
    }
}

/// Returns the peak resident memory of a process, or `None` if it has exited.
pub(super) fn peak_mib(process: Process) -> Option<f64> {
    Some(process.status_field("VmHWM:")?.strip_suffix("kB")?.trim().parse::<f64>().ok()? / 1024.0)
}
