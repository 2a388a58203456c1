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
pub(super) const WORK_TIMEOUT: Duration = Duration::from_hours(2);
/// Timeout for all other events.
pub(super) const EVENT_TIMEOUT: Duration = Duration::from_mins(2);
const SIMULATED_NODES: u32 = 100;

pub(super) struct Cluster {
    pub(super) layout: Layout,
    /// The running masters, by id.
    pub(super) masters: BTreeMap<usize, ForegroundDaemon>,
    nodes: BTreeMap<usize, ForegroundDaemon>,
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
        let connect = || cluster.runtime.block_on(Client::connect(ClientOptions::new(cluster.addresses(), "bench")));
        cluster.client = Some(wait::until("the master serves", EVENT_TIMEOUT, || connect().ok()));
        cluster.run(&["node", "rebalance", "stop"]);
        cluster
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
    pub(super) fn master_config(&self, name: &str, id: usize) -> String {
        let first = self.addresses[0].address();
        let group = match id {
            1 => format!("members = [{{ id = 1, name = {name:?}, address = \"{first}\" }}]"),
            _ => format!("join = [\"{first}\"]"),
        };
        let layout = format!("{}+{}", self.layout.data(), self.layout.code());
        self.write_config(name, id - 1, &format!("id = {id}\nlayout = {layout:?}\n{group}\n{}", self.settings))
    }

    fn spawn(&self, name: &str, arguments: &[&str]) -> ForegroundDaemon {
        ForegroundDaemon::spawn(&self.program, arguments, self.path(&format!("{name}.log")).as_ref())
    }

    pub(super) fn start_master(&mut self, id: usize) {
        let name = format!("master-{id}");
        self.masters.insert(id, self.spawn(&name, &["master", "--config", &self.master_config(&name, id)]));
    }

    /// Starts two more nodes than the layout needs, and writes `files` files.
    pub(super) fn load(&mut self, files: u32) {
        for number in 0..self.layout.chunks() + 2 {
            let name = format!("node-{number}");
            let config = self.write_config(&name, 3 + number, &format!("masters = {:?}", self.addresses()));
            self.nodes.insert(number, self.spawn(&name, &["node", "--config", &config]));
        }
        self.wait_for("all nodes accept writes", |status| status.writable_nodes == self.nodes.len() as u64);
        let random = bytes::Bytes::from(workload::random_bytes(1, 16 << 20));
        let create = move |client, number: u32| {
            let start = (number as usize % 2048) << 13;
            let contents = random.slice(start..start + usize::try_from(size_bytes(number.into())).expect("8 KiB"));
            async move { numbered_keys::create_file(client, number, &contents).await }
        };
        numbered_keys::for_each(&self.addresses(), 0..files, create).expect("cannot write a file");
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
        let (mut command, mut peak) = (self.spawn("commands", arguments), 0.0);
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
