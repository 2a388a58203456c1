mod changes;
mod messages;

use std::cell::Cell;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use cairn_proto::transport::{Liveness, ReservedAddress, Services, TcpConnector, channel, serve_all};
use cairn_proto::wire::raft_client::RaftClient;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

use super::super::raft::LogLimits;
use super::super::{
    Command, CommitError, Epoch, LeaderStatus, LeaseOptions, LogOptions, LogWriting, Member, ReplicatedStore, Store,
    StoreOptions,
};
use crate::clock::SystemClock;
use crate::store::lifecycle::open::open_with;

/// Maximum wait for an expected event.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

/// A lease too long to expire during a test, which rules out expiry as the cause of a failover.
pub(super) const LONG_LEASE: LeaseOptions = LeaseOptions {
    period: Duration::from_mins(2),
    extension: Duration::from_millis(500),
    buffer: Duration::from_millis(300),
};

pub(super) struct Cluster {
    root: TempDir,
    members: Vec<Member>,
    /// Reservations that keep a stopped member's port from being reused.
    held: Vec<ReservedAddress>,
    /// Number of initial members. The other members join later.
    initial_members: usize,
    limits: LogLimits,
    lease: LeaseOptions,
    masters: Vec<Option<Master>>,
    /// Whether election timeouts are enabled.
    elections: Cell<bool>,
}

struct Master {
    runtime: Runtime,
    store: Arc<ReplicatedStore>,
}

pub(super) fn elected_epoch(leader_status: &LeaderStatus) -> Option<Epoch> {
    match leader_status {
        LeaderStatus::Elected { epoch, .. } => Some(*epoch),
        LeaderStatus::Following { .. } => None,
    }
}

impl Cluster {
    pub(super) async fn start(size: usize, limits: impl Into<LogLimits>) -> Self {
        Self::start_with(size, limits, LeaseOptions::default()).await
    }

    pub(super) async fn start_with(size: usize, limits: impl Into<LogLimits>, lease: LeaseOptions) -> Self {
        let root = tempfile::tempdir().unwrap();
        let mut cluster = Self {
            root,
            members: Vec::new(),
            held: Vec::new(),
            initial_members: size,
            limits: limits.into(),
            lease,
            masters: Vec::new(),
            elections: Cell::new(true),
        };
        for _ in 0..size {
            cluster.define_member();
        }
        for number in 0..size {
            cluster.masters[number] = Some(cluster.launch(number).await);
        }
        cluster
    }

    /// Defines a member with the next id, without starting it. Returns its index.
    fn define_member(&mut self) -> usize {
        let (id, held) = (self.members.len() as u64 + 1, ReservedAddress::on_loopback().unwrap());
        self.members.push(Member { id, name: format!("master-{id}"), address: held.address().to_string() });
        self.held.push(held);
        self.masters.push(None);
        self.members.len() - 1
    }

    pub(super) async fn restart(&mut self, number: usize) {
        self.masters[number] = Some(self.launch(number).await);
    }

    async fn launch(&self, number: usize) -> Master {
        let (member, address) = (&self.members[number], self.held[number].address());
        let options = StoreOptions {
            dir: self.dir(number),
            master: member.id,
            name: member.name.clone(),
            address: member.address.clone(),
            members: if number < self.initial_members {
                self.members[..self.initial_members].to_vec()
            } else {
                Vec::new()
            },
            join: if number < self.initial_members { Vec::new() } else { vec![self.members[0].address.clone()] },
            lease: self.lease,
            connector: Arc::new(TcpConnector),
            log: LogOptions::default(),
            wall_clock: Arc::new(SystemClock),
            log_writing: LogWriting::Thread,
            min_free_bytes: None,
        };
        let limits = self.limits;
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let store = runtime.spawn(async move {
            let listener = TcpListener::bind(address).await.unwrap();
            let (store, service) = open_with(options, limits).await.unwrap();
            tokio::spawn(serve_all(Services::default().with(service.into_server()), listener));
            store
        });
        let store = store.await.unwrap();
        Master { runtime, store }
    }

    /// Simulates a crash: drops a master's tasks and connections, and waits until its files are closed.
    pub(super) async fn kill(&mut self, number: usize) {
        let master = self.masters[number].take().unwrap();
        tokio::task::spawn_blocking(|| master.end()).await.unwrap();
    }

    pub(super) fn wipe(&self, number: usize) {
        std::fs::remove_dir_all(self.dir(number)).unwrap();
    }

    pub(super) fn dir(&self, number: usize) -> PathBuf {
        self.root.path().join(format!("master-{}", number + 1))
    }

    pub(super) fn address(&self, number: usize) -> String {
        self.members[number].address.clone()
    }

    /// Returns a Raft client connected to a master.
    pub(super) fn client(&self, number: usize) -> RaftClient {
        RaftClient::new(channel(&TcpConnector, &self.members[number].address, Liveness::MASTERS).unwrap())
    }

    pub(super) fn stores(&self) -> Vec<Arc<ReplicatedStore>> {
        self.masters.iter().flatten().map(|master| Arc::clone(&master.store)).collect()
    }

    pub(super) fn store(&self, number: usize) -> Arc<ReplicatedStore> {
        Arc::clone(&self.masters[number].as_ref().unwrap().store)
    }

    pub(super) fn number_of(&self, store: &Arc<ReplicatedStore>) -> usize {
        let is_it = |master: &Option<Master>| master.as_ref().is_some_and(|it| Arc::ptr_eq(&it.store, store));
        self.masters.iter().position(is_it).unwrap()
    }

    /// Waits for an elected master, and returns it with its epoch.
    pub(super) async fn elected(&self) -> (Arc<ReplicatedStore>, Epoch) {
        self.elected_after(Epoch(0)).await
    }

    /// Waits for an elected master, then disables election timeouts on all running masters so that it stays elected on
    /// a slow machine. A restart re-enables the timeout of that master.
    pub(super) async fn stable_leader(&self) -> (Arc<ReplicatedStore>, Epoch) {
        loop {
            let (elected, epoch) = self.elected().await;
            self.disable_elections();
            if *elected.group().leads().borrow() && elected_epoch(&elected.leader_status().borrow()) == Some(epoch) {
                return (elected, epoch);
            }
            self.elections(true);
        }
    }

    /// Disables election timeouts on all running masters.
    pub(super) fn disable_elections(&self) {
        self.elections(false);
    }

    fn elections(&self, held: bool) {
        self.elections.set(held);
        for store in self.stores() {
            store.group().set_election_enabled(held);
        }
    }

    /// Commits a command on the elected master, retrying until it succeeds. Returns its log index.
    pub(super) async fn commit(&self, command: Command) -> u64 {
        let committing = async {
            loop {
                let (elected, epoch) = self.elected().await;
                match elected.commit(epoch, command.clone()).await {
                    Ok(committed) => return committed.index,
                    Err(CommitError::ConditionFailed { operation }) => {
                        panic!("the condition of operation {operation} failed")
                    }
                    Err(error) => println!("retrying: {error}"),
                }
            }
        };
        timeout(TIMEOUT, committing).await.expect("the command was not committed")
    }

    /// Waits for a master that is elected in an epoch after `before`.
    pub(super) async fn elected_after(&self, before: Epoch) -> (Arc<ReplicatedStore>, Epoch) {
        let waits = self.stores().into_iter().map(|store| {
            Box::pin(async move {
                let mut leader_status = store.leader_status();
                let later =
                    |leader_status: &LeaderStatus| elected_epoch(leader_status).is_some_and(|epoch| epoch > before);
                let epoch = match leader_status.wait_for(later).await {
                    Ok(leader_status) => elected_epoch(&leader_status).unwrap(),
                    Err(_) => std::future::pending().await,
                };
                (store, epoch)
            })
        });
        let (first, _, _) =
            timeout(TIMEOUT, futures_util::future::select_all(waits)).await.expect("no master was elected");
        first
    }
    /// Returns the number of a master's current state directory, which increases with each installed snapshot.
    pub(super) fn state_generation(&self, number: usize) -> u64 {
        let state_generation = std::fs::read_dir(self.dir(number).join("state")).unwrap();
        let names = state_generation.map(|entry| entry.unwrap().file_name());
        names.filter_map(|name| name.to_str()?.parse().ok()).max().unwrap_or(0)
    }

    /// Transfers Raft leadership to a master, and waits until that master sees itself as leader.
    pub(super) async fn transfer_raft_leadership(&self, number: usize) {
        let (successor, held) = (self.members[number].id, self.elections.get());
        // A failed transfer leaves the group without a leader until the next election.
        self.elections(true);
        let leading = async {
            while !*self.store(number).group().leads().borrow() {
                // A leader that transfers to itself would disrupt its own leadership.
                let leader = self.stores().into_iter().find(|store| *store.group().leads().borrow());
                let other = leader.filter(|store| store.group().me() != successor);
                if let Some(leader) = other
                    && !leader.group().transfer_leadership(successor).await
                {
                    println!("master {} could not transfer leadership yet", leader.group().me());
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(TIMEOUT, leading).await.expect("the leadership transfer timed out");
        self.elections(held);
    }
}

impl Drop for Cluster {
    /// Stops all masters, because `RocksDB` must be idle when the process exits.
    fn drop(&mut self) {
        let masters: Vec<_> = self.masters.drain(..).flatten().collect();
        // A runtime cannot be shut down from a thread of another runtime, such as the test's.
        let ended = thread::scope(|scope| scope.spawn(|| masters.into_iter().for_each(Master::end)).join());
        assert!(ended.is_ok() || thread::panicking(), "a master panicked during shutdown");
    }
}

impl Master {
    /// Cancels all tasks, then waits until the databases are closed.
    fn end(self) {
        let Self { runtime, store } = self;
        let closed = store.closed();
        runtime.shutdown_timeout(TIMEOUT);
        drop(store);
        let waiting = Builder::new_current_thread().enable_time().build().unwrap();
        waiting.block_on(async {
            for mut closed in closed {
                timeout(TIMEOUT, async { while closed.changed().await.is_ok() {} })
                    .await
                    .expect("a database is still open");
            }
        });
    }
}
