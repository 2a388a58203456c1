//! A group of masters in one process, on a simulated network and real disks.

mod clock;
mod faulty_key_value;
mod host;
mod registry;
mod service;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use cairn_fs::client::{Client, ClientOptions};
use cairn_master::clock::{Clock, SystemClock};
use cairn_master::store::{LeaseOptions, LogLimits, LogOptions, Member, ReplicatedStore, StoreOptions};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::time::timeout;

pub use clock::GroupClock;
use clock::SimulatedDate;
use host::{Host, RunningMaster};
pub use registry::MasterRegistry;
pub use service::ServiceVariant;

use crate::network::{Network, Peer};

/// Timeout for events that must eventually happen.
pub const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

/// The configuration of a [`StoreGroup`].
#[derive(Debug, Clone)]
pub struct GroupOptions {
    /// The number of masters.
    pub size: u64,
    /// The limits on the length of the Raft logs.
    pub limits: LogLimits,
    /// The seed for the network's delays and losses.
    pub seed: u64,
}

/// A group of in-process masters, each with its real store, managers and services.
///
/// Each master has its own runtime, so that a simulated crash can stop all its tasks at once.
#[derive(Debug)]
pub struct StoreGroup {
    network: Network,
    clock: GroupClock,
    /// Applies only in simulated time.
    pub(crate) date: Arc<SimulatedDate>,
    root: TempDir,
    members: Vec<Member>,
    limits: LogLimits,
    service: ServiceVariant,
    hosts: Vec<Option<Host>>,
    registry: MasterRegistry,
    crashes: u64,
}

impl StoreGroup {
    /// Creates the group's directory and network without starting any master.
    pub fn new(options: &GroupOptions, clock: GroupClock, service: ServiceVariant) -> Self {
        let member = |id: u64| Member { id, name: format!("master-{id}"), address: format!("10.0.0.{id}:7000") };
        Self {
            network: Network::new(options.seed),
            root: clock.create_directory(),
            clock,
            date: SimulatedDate::starting_now(),
            members: (1..=options.size).map(member).collect(),
            limits: options.limits,
            service,
            hosts: (0..options.size).map(|_| None).collect(),
            registry: MasterRegistry::default(),
            crashes: 0,
        }
    }

    /// Creates a group that runs in real time and starts all its masters.
    pub async fn start(options: &GroupOptions) -> Self {
        let mut group = Self::new(options, GroupClock::Real, ServiceVariant::Correct);
        for id in group.ids() {
            group.restart(id).await;
        }
        group
    }

    /// Returns the group's simulated network.
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Returns the registry of running masters.
    pub fn registry(&self) -> &MasterRegistry {
        &self.registry
    }

    /// Returns the options for a client that connects through the simulated network. `number` must be unique.
    pub fn client_options(&self, number: u64) -> ClientOptions {
        let masters = self.members.iter().map(|member| member.address.clone()).collect();
        let connector = self.network.connector(Peer::Client(number));
        ClientOptions { connector, ..ClientOptions::new(masters, format!("client {number}")) }
    }

    /// Connects a new client to the elected master.
    pub async fn client(&self, number: u64) -> Client {
        let connecting = Client::connect(self.client_options(number));
        connecting.await.unwrap_or_else(|error| panic!("client {number}: {error}"))
    }

    /// Returns the IDs of all masters.
    pub fn ids(&self) -> Vec<u64> {
        self.members.iter().map(|member| member.id).collect()
    }

    /// Returns a master's store, or `None` if the master is not running.
    pub fn store(&self, id: u64) -> Option<Arc<ReplicatedStore>> {
        self.registry.store(id)
    }

    /// Returns a master's data directory.
    pub fn dir(&self, id: u64) -> PathBuf {
        self.root.path().join(format!("master-{id}"))
    }

    /// Returns the number of snapshots that a master has installed. Each one starts a new generation of its state.
    pub fn snapshots_installed(&self, id: u64) -> u64 {
        let generations = std::fs::read_dir(self.dir(id).join("state")).into_iter().flatten().flatten();
        let numbers = generations.filter_map(|generation| generation.file_name().to_str()?.parse::<u64>().ok());
        numbers.max().map_or(0, |newest| newest - 1)
    }

    /// Returns the number of crashes so far.
    pub fn crashes(&self) -> u64 {
        self.crashes
    }

    /// Waits until a master is elected and returns its ID.
    pub async fn elected(&self) -> u64 {
        let elected = self.registry.elected();
        timeout(WAIT_TIMEOUT, elected).await.expect("timed out waiting for an elected master")
    }

    /// Simulates a crash: aborts all tasks of a master and waits until its files are closed.
    pub async fn crash(&mut self, id: u64) {
        let host = self.take(id);
        let dying = tokio::task::spawn_blocking(move || host.shut_down());
        timeout(WAIT_TIMEOUT, dying)
            .await
            .expect("timed out stopping the master")
            .expect("stopping the master panicked");
    }

    /// Starts a stopped master on its existing data.
    pub async fn restart(&mut self, id: u64) {
        let (options, network) = (self.options(id), self.network.clone());
        let runtime = self.clock.runtime();
        let started = runtime.spawn(host::boot(options, self.master_clock(), self.limits, network, self.service)).await;
        let master_tasks = started.expect("the master panicked during startup");
        self.put(id, runtime, master_tasks);
    }

    /// Like [`Self::crash`], but blocks. Must be called outside of a runtime.
    pub fn crash_blocking(&mut self, id: u64) {
        self.take(id).shut_down();
    }

    /// Like [`Self::restart`], but blocks. Must be called outside of a runtime.
    pub fn restart_blocking(&mut self, id: u64) {
        let (options, network) = (self.options(id), self.network.clone());
        let runtime = self.clock.runtime();
        let master_tasks =
            runtime.block_on(host::boot(options, self.master_clock(), self.limits, network, self.service));
        self.put(id, runtime, master_tasks);
    }

    /// Returns the ID and runtime of each running master.
    pub(crate) fn runtimes(&self) -> impl Iterator<Item = (u64, &Runtime)> {
        (1..).zip(&self.hosts).filter_map(|(id, host)| host.as_ref().map(|host| (id, &host.runtime)))
    }

    fn put(&mut self, id: u64, runtime: Runtime, master_tasks: RunningMaster) {
        self.registry.register(id, Arc::clone(&master_tasks.store));
        self.hosts[position(id)] = Some(Host { runtime, master_tasks });
    }

    fn take(&mut self, id: u64) -> Host {
        self.registry.unregister(id);
        self.crashes += 1;
        self.hosts[position(id)].take().expect("cannot crash a master that is not running")
    }

    fn master_clock(&self) -> Arc<dyn Clock> {
        match self.clock {
            GroupClock::Real => Arc::new(SystemClock),
            GroupClock::Simulated => Arc::clone(&self.date) as _,
        }
    }

    fn options(&self, id: u64) -> StoreOptions {
        let member = &self.members[position(id)];
        StoreOptions {
            dir: self.dir(id),
            master: id,
            name: member.name.clone(),
            address: member.address.clone(),
            members: self.members.clone(),
            join: Vec::new(),
            lease: LeaseOptions::default(),
            connector: self.network.connector(Peer::Master(id)),
            log: LogOptions::default(),
            wall_clock: self.master_clock(),
            log_writing: self.clock.log_writing(),
            min_free_bytes: None,
        }
    }
}

impl Drop for StoreGroup {
    /// Stops the masters and waits until their files are closed, because `RocksDB` must be idle when the process exits.
    fn drop(&mut self) {
        for id in self.ids() {
            self.registry.unregister(id);
        }
        let hosts: Vec<_> = self.hosts.drain(..).flatten().collect();
        // The group may be dropped inside a runtime, where Tokio forbids shutting down another runtime.
        let ended = thread::scope(|scope| scope.spawn(|| hosts.into_iter().for_each(Host::shut_down)).join());
        assert!(ended.is_ok() || thread::panicking(), "a master panicked during shutdown");
    }
}

fn position(id: u64) -> usize {
    usize::try_from(id - 1).expect("master ID out of range")
}
