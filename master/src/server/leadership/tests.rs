//! Tests of serving terms when the log stalls for longer than the lease period.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::{BootId, ClusterId, MasterId};
use cairn_proto::security::Peer;
use cairn_proto::wire;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::async_trait;

use super::Leadership;
use crate::clock::SystemClock;
use crate::fakes::{FakeNodes, settings};
use crate::server::leader_state::{Dependencies, LeaderState};
use crate::state::State;
use crate::state::failure::Failure;
use crate::store::lease::keeper::{LeaseHolder, LeaseInputs, LeaseKeeper, LeaseStore};
use crate::store::lease::{AppliedLease, Incarnation, LeaseRecord};
use crate::store::{
    ChangeHistory, Command, CommitError, Committed, Epoch, LEASE_KEY, LeaderStatus, LeaseOptions, MemoryStore,
    ReadError, Store, View,
};

/// Initial number of commit permits, more than any test uses.
const INITIAL_PERMITS: usize = 10_000;

/// An in-memory store in which each commit waits for a permit, in FIFO order.
struct StallingStore {
    inner: MemoryStore,
    permits: Semaphore,
    lease: watch::Sender<Option<AppliedLease>>,
    cluster: watch::Sender<Option<ClusterId>>,
    leads: watch::Sender<bool>,
    leader_status: watch::Sender<LeaderStatus>,
}

impl StallingStore {
    fn new() -> Self {
        let following = LeaderStatus::Following { elected: None };
        Self {
            inner: MemoryStore::new(following.clone()),
            permits: Semaphore::new(INITIAL_PERMITS),
            lease: watch::Sender::new(None),
            cluster: watch::Sender::new(None),
            leads: watch::Sender::new(true),
            leader_status: watch::Sender::new(following),
        }
    }

    fn publish_lease(&self) {
        let view = self.inner.view().unwrap();
        let state = State(view.as_ref());
        let version = state.version(LEASE_KEY).unwrap();
        if version != self.lease.borrow().as_ref().map(|seen| seen.version) {
            let record = LeaseRecord::from_wire(state.lease().unwrap().unwrap()).unwrap();
            let seen_at = tokio::time::Instant::now();
            self.cluster.send_replace(state.cluster().unwrap());
            self.lease.send_replace(version.map(|version| AppliedLease { record, version, seen_at }));
        }
    }
}

#[async_trait]
impl Store for StallingStore {
    async fn commit(&self, epoch: Epoch, command: Command) -> Result<Committed, CommitError> {
        self.permits.acquire().await.unwrap().forget();
        let committed = self.inner.commit(epoch, command).await;
        self.publish_lease();
        committed
    }

    fn view(&self) -> Result<Box<dyn View>, ReadError> {
        self.inner.view()
    }

    async fn read_index(&self) -> Option<u64> {
        self.inner.read_index().await
    }

    async fn wait_applied(&self, index: u64) {
        self.inner.wait_applied(index).await;
    }

    fn leader_status(&self) -> watch::Receiver<LeaderStatus> {
        self.leader_status.subscribe()
    }

    fn changes(&self) -> Arc<ChangeHistory> {
        self.inner.changes()
    }

    fn shortage(&self) -> Option<String> {
        self.inner.shortage()
    }
}

#[async_trait]
impl LeaseStore for Arc<StallingStore> {
    async fn write_lease(&self, command: Command, _limit: Duration) -> Result<(), CommitError> {
        self.commit(Epoch(0), command).await.map(drop)
    }

    fn last_received(&self) -> tokio::time::Instant {
        tokio::time::Instant::now()
    }
}

/// A single master with a lease keeper on a [`StallingStore`].
struct SingleMaster {
    store: Arc<StallingStore>,
    leadership: Arc<Leadership>,
    /// Dropping this sender stops the lease keeper.
    _stop_keeper: oneshot::Sender<()>,
}

impl SingleMaster {
    fn start() -> Self {
        let store = Arc::new(StallingStore::new());
        let holder = LeaseHolder {
            incarnation: Incarnation { master: MasterId::generate(), boot: BootId::generate() },
            master: 1,
            address: "127.0.0.1:7001".to_owned(),
            options: LeaseOptions::default(),
            wall_clock: Arc::new(SystemClock),
        };
        let watched = LeaseInputs {
            lease: store.lease.subscribe(),
            cluster: store.cluster.subscribe(),
            leads: store.leads.subscribe(),
        };
        let keeper = LeaseKeeper::new(holder, watched, Arc::clone(&store), store.leader_status.clone());
        let (stop_keeper, stopped) = oneshot::channel();
        tokio::spawn(keeper.run(stopped));
        let dependencies = Dependencies {
            store: Arc::clone(&store) as Arc<dyn Store>,
            clock: Arc::new(SystemClock),
            node_client: Arc::new(FakeNodes::default()),
        };
        let leadership = Arc::new(Leadership::new(dependencies, settings()));
        let following = Arc::clone(&leadership);
        tokio::spawn(async move { following.follow(CancellationToken::new()).await });
        Self { store, leadership, _stop_keeper: stop_keeper }
    }

    /// Waits until the master is serving and returns its leader state.
    async fn leader(&self) -> Arc<LeaderState> {
        loop {
            match self.leadership.leader() {
                Ok(leader) => return leader,
                Err(_) => wait_until_idle().await,
            }
        }
    }

    /// Blocks all commits and waits until a lease extension is pending.
    async fn stall(&self) {
        self.store.permits.forget_permits(INITIAL_PERMITS);
        sleep(LeaseOptions::default().extension).await;
    }

    /// Lets the lease expire, then lets the pending extension apply.
    async fn extend_too_late(&self) {
        let mut leader_status = self.store.leader_status();
        leader_status.wait_for(|leader_status| matches!(leader_status, LeaderStatus::Following { .. })).await.unwrap();
        wait_until_idle().await;
        self.store.permits.add_permits(1);
        wait_until_idle().await;
    }

    fn recover(&self) {
        self.store.permits.add_permits(INITIAL_PERMITS);
    }
}

/// Waits until all other tasks are idle, because paused time only advances then.
async fn wait_until_idle() {
    sleep(Duration::from_millis(1)).await;
}

async fn open_session(leader: Arc<LeaderState>) -> Result<wire::OpenSessionResponse, Failure> {
    leader.open_session(wire::OpenSessionRequest::default(), Peer::Stranger).await
}

#[tokio::test(start_paused = true)]
async fn command_logged_in_expired_term_is_visible_in_next_term() {
    let master = SingleMaster::start();
    let lapsed = master.leader().await;
    master.stall().await;
    let opening = tokio::spawn(open_session(Arc::clone(&lapsed)));
    master.extend_too_late().await;
    master.recover();
    let session = opening.await.unwrap().unwrap().session;
    let next = master.leader().await;
    assert!(next.epoch() > lapsed.epoch());
    next.heartbeat(wire::HeartbeatRequest { session, ..wire::HeartbeatRequest::default() }).unwrap();
}

#[tokio::test(start_paused = true)]
async fn proposal_from_expired_term_is_refused() {
    let master = SingleMaster::start();
    let lapsed = master.leader().await;
    master.stall().await;
    master.extend_too_late().await;
    let opening = tokio::spawn(open_session(lapsed));
    wait_until_idle().await;
    master.recover();
    let refused = opening.await.unwrap();
    assert!(matches!(refused, Err(Failure::Commit(CommitError::Deposed))), "{refused:?}");
}
