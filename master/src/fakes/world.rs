use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use cairn_proto::ids::{BlobId, NodeId, SegmentId, SessionId, TransactionId};
use cairn_proto::records::{InlineData, Segment, checked_layout, wire_layout};
use cairn_proto::security::Peer;
use cairn_proto::{Refusal, wire};
use futures_util::FutureExt;

use super::{FakeNodes, elected_store};
use crate::clock::{Clock, SystemClock};
use crate::cluster::cluster_settings::initialize_settings;
use crate::cluster::nodes::NodeTiming;
use crate::cluster::scheduler::Score;
use crate::maintenance::jobs::{OrphanSweep, RepairSettings};
use crate::server::leader_state::{Dependencies, LeaderState, Settings};
use crate::state::State;
use crate::state::cluster_clock::ClusterClock;
use crate::state::failure::Failure;
use crate::state::ledger::Ledger;
use crate::state::totals::{Recount, Totals, plan_election};
use crate::store::{Command, Epoch, LeaderStatus, MemoryStore, Store};

/// An elected master with an in-memory store and fake storage nodes. Tests that use it run on paused time.
pub(crate) struct TestCluster {
    pub(crate) store: Arc<MemoryStore>,
    pub(crate) nodes: FakeNodes,
    pub(crate) leader: Arc<LeaderState>,
    settings: Settings,
    clock: Arc<dyn Clock>,
    polls: AtomicU32,
}

pub(crate) fn settings() -> Settings {
    Settings {
        cluster: wire::ClusterSettings {
            data: Some(4),
            code: Some(2),
            cell_size_bytes: Some(4096),
            stripe_size_bytes: Some(1 << 20),
            overwrite: None,
            collection_grace_ms: Some(10_000),
            repair_grace_ms: Some(60_000),
            log_deletions: None,
            public_access: None,
            requires_encryption: None,
            automatic_layout: None,
            history_ms: Some(0),
        },
        score: Score::Hybrid,
        datacenter_labels: vec!["datacenter".to_owned()],
        session_heartbeat: Duration::from_secs(1),
        session_timeout: Duration::from_secs(10),
        open_file_timeout: Duration::from_mins(10),
        nodes: NodeTiming {
            heartbeat: Duration::from_millis(500),
            suspect: Duration::from_secs(2),
            dead: Duration::from_secs(5),
        },
        repair: RepairSettings { bytes_per_second: 0, score: Score::Hybrid },
        orphan_sweep_period: Duration::from_hours(24),
        nodes_require_tokens: false,
        file_system: None,
    }
}

impl TestCluster {
    /// Creates an elected master and `nodes` storage nodes that have joined and responded to a heartbeat.
    pub(crate) async fn new(nodes: u8) -> Self {
        Self::with_settings(nodes, settings()).await
    }

    /// Like [`Self::new`], with custom settings.
    pub(crate) async fn with_settings(nodes: u8, settings: Settings) -> Self {
        Self::with_clock(nodes, settings, Arc::new(SystemClock)).await
    }

    /// Like [`Self::with_settings`], with a custom clock.
    pub(crate) async fn with_clock(nodes: u8, settings: Settings, clock: Arc<dyn Clock>) -> Self {
        let world = Self::load(elected_store().await, FakeNodes::default(), Epoch(1), settings, clock);
        for number in 1..=nodes {
            let info = world.nodes.add(number);
            world.leader.nodes.join(None, info).await.unwrap();
        }
        world.poll_nodes().await;
        world
    }

    /// Creates a master on an existing store. The master loads the nodes recorded there.
    pub(crate) fn on(store: Arc<MemoryStore>, nodes: FakeNodes, epoch: Epoch, settings: Settings) -> Self {
        Self::load(store, nodes, epoch, settings, Arc::new(SystemClock))
    }

    fn load(
        store: Arc<MemoryStore>,
        nodes: FakeNodes,
        epoch: Epoch,
        settings: Settings,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let around = Dependencies {
            store: Arc::clone(&store) as Arc<dyn Store>,
            clock: Arc::clone(&clock),
            node_client: Arc::new(nodes.clone()),
        };
        let establishing =
            initialize_settings(&Ledger::new(Arc::clone(&around.store), epoch), &settings.cluster).now_or_never();
        establishing.expect("the in-memory store should respond immediately").unwrap();
        let ledger = Ledger::new(Arc::clone(&around.store), epoch);
        ledger.transact(|session| Ok(plan_election(session, epoch)?)).now_or_never().unwrap().unwrap();
        let starting = ClusterClock::start(Arc::clone(&around.store), epoch, Arc::clone(&clock), Vec::new());
        let cluster_clock = Arc::new(starting.now_or_never().unwrap().unwrap());
        let leader = Arc::new(LeaderState::load(&around, epoch, cluster_clock, settings.clone()).unwrap());
        Self { store, nodes, leader, settings, clock, polls: AtomicU32::new(0) }
    }

    /// Elects a new master on the same store and polls the nodes.
    pub(crate) async fn elect_again(self) -> Self {
        let next = self.elect_again_without_polling();
        next.poll_nodes().await;
        next
    }

    /// Elects a new master on the same store without polling the nodes.
    pub(crate) fn elect_again_without_polling(self) -> Self {
        let settings = self.settings.clone();
        self.elect_with_settings(settings)
    }

    /// Elects a new master with different settings on the same store.
    pub(crate) fn elect_with_settings(self, settings: Settings) -> Self {
        let leader_status = self.store.leader_status().borrow().clone();
        let LeaderStatus::Elected { epoch, serve_until } = leader_status else {
            panic!("the master should be elected")
        };
        let epoch = Epoch(epoch.0 + 1);
        self.store.set_leader_status(LeaderStatus::Elected { epoch, serve_until });
        Self::load(self.store, self.nodes, epoch, settings, self.clock)
    }

    /// Polls every node once and records the resulting state changes. Also checks the totals, at growing intervals.
    pub(crate) async fn poll_nodes(&self) {
        self.leader.nodes.round().await;
        if self.polls.fetch_add(1, Ordering::Relaxed).is_power_of_two() {
            self.assert_totals();
        }
    }

    /// Asserts that the totals and their indexes equal a recount, unless a build is pending.
    pub(crate) fn assert_totals(&self) {
        let view = self.store.view().unwrap();
        let (state, mut recount) = (State(view.as_ref()), Recount::default());
        if Recount::must_agree(&state).unwrap() {
            while let Some(wrong) = recount.step(&state).unwrap() {
                assert!(wrong.is_empty(), "wrong index entries: {wrong:?}");
            }
            assert_eq!(recount.finish(&state).unwrap().difference, Totals::default());
        }
    }

    /// Applies a command behind the ledger, and corrects the totals for it.
    pub(crate) async fn tamper(&self, command: Command) {
        self.store.commit(self.leader.epoch(), command).await.unwrap();
        self.leader.totals.request_check();
        self.leader.totals.round().await.unwrap();
    }

    /// Returns an orphan sweep for which the nodes that were swept are due again.
    pub(crate) async fn repeated_sweep(&self) -> OrphanSweep {
        let mut command = Command::new();
        command.delete(crate::state::keys::SWEPT_NODES);
        self.store.commit(self.leader.epoch(), command).await.unwrap();
        self.leader.orphan_sweep()
    }

    /// Runs the orphan sweep over every node, and then one round of garbage collection.
    pub(crate) async fn sweep(&self) {
        let mut sweep = self.repeated_sweep().await;
        while sweep.round().await.unwrap() {}
        self.leader.collection().round().await.unwrap();
    }

    /// Records that the metadata is older than the state that the nodes have seen.
    pub(crate) async fn mark_state_older(&self) {
        self.leader.guard.notice("node-1", 1);
        self.leader.guard.write_records().await.unwrap();
    }

    /// Opens a session.
    pub(crate) async fn session(&self) -> SessionId {
        let response = self.leader.open_session(wire::OpenSessionRequest::default(), Peer::Stranger).await.unwrap();
        SessionId(response.session)
    }

    /// Sends an up-to-date session heartbeat that reports no open segments.
    pub(crate) fn heartbeat(&self, session: SessionId) -> Result<(), Failure> {
        self.heartbeat_with(session, &[])
    }

    /// Sends an up-to-date session heartbeat that reports the `open` segments.
    pub(crate) fn heartbeat_with(&self, session: SessionId, open: &[SegmentId]) -> Result<(), Failure> {
        let request = wire::HeartbeatRequest {
            limits_index: None,
            lost_writes: None,
            open_writes: None,
            session: session.0,
            transactions: Vec::new(),
            open_blobs: Vec::new(),
            open_segments: open.iter().map(|id| id.to_wire()).collect(),
            as_of_index: self.store.view().unwrap().applied_index(),
        };
        self.leader.heartbeat(request).map(drop)
    }

    /// Opens a transaction.
    pub(crate) async fn open(
        &self,
        session: SessionId,
        sequence: u64,
        key: &str,
        exclusive: bool,
    ) -> Result<wire::OpenTransactionResponse, Failure> {
        let absent = wire::Precondition { condition: Some(wire::precondition::Condition::Absent(wire::Absent {})) };
        let request = wire::OpenTransactionRequest {
            transaction: Some(wire::TransactionId { session: session.0, sequence }),
            key: key.to_owned(),
            precondition: exclusive.then_some(absent),
            follows_placement: true,
            ..wire::OpenTransactionRequest::default()
        };
        self.leader.open_transaction(request.try_into()?).await
    }

    /// Simulates writing and sealing `size_bytes` on the transaction's targets, and returns the commit request.
    pub(crate) fn written(
        &self,
        session: SessionId,
        sequence: u64,
        key: &str,
        opened: &wire::OpenTransactionResponse,
        size_bytes: u64,
    ) -> wire::CommitBlobRequest {
        written(&self.nodes, session, sequence, key, opened, size_bytes)
    }

    /// Opens, writes and commits a blob.
    pub(crate) async fn put(&self, session: SessionId, sequence: u64, key: &str) -> wire::CommitBlobRequest {
        let opened = self.open(session, sequence, key, false).await.unwrap();
        let request = self.written(session, sequence, key, &opened, 20_000);
        self.leader.blobs.commit(request.clone()).await.unwrap();
        request
    }

    /// Deletes a key.
    pub(crate) async fn delete(&self, session: SessionId, sequence: u64, key: &str) -> Result<(), Failure> {
        let request = wire::DeleteRequest {
            request: Some(wire::RequestId { client: session.0, sequence, lowest_unanswered: sequence }),
            key: key.to_owned(),
            precondition: None,
        };
        self.leader.blobs.delete(request).await.map(drop)
    }

    /// Looks up a key.
    pub(crate) async fn look_up(&self, key: &str) -> Result<wire::LookUpResponse, Failure> {
        let target = Some(wire::look_up_request::Target::Key(key.to_owned()));
        let request = wire::LookUpRequest { target, min_applied_index: 0, entry_only: false, ..Default::default() };
        self.leader.blobs.look_up(request).await
    }

    /// Counts the records under `prefix`.
    pub(crate) fn count(&self, prefix: &[u8]) -> usize {
        let mut count = 0;
        let view = self.store.view().unwrap();
        State(view.as_ref())
            .each(prefix, |_, _| {
                count += 1;
                Ok(())
            })
            .unwrap();
        count
    }
}

/// Returns the refusal in `outcome`. Panics on success or any other failure.
pub(crate) fn refusal<T>(outcome: Result<T, Failure>) -> Refusal {
    match outcome {
        Err(Failure::Refused(refusal)) => refusal,
        Err(other) => panic!("expected a refusal, got: {other}"),
        Ok(_) => panic!("expected a refusal, but the request succeeded"),
    }
}

/// Simulates writing and sealing `size_bytes` on the transaction's targets, and returns the commit request.
pub(crate) fn written(
    nodes: &FakeNodes,
    session: SessionId,
    sequence: u64,
    key: &str,
    opened: &wire::OpenTransactionResponse,
    size_bytes: u64,
) -> wire::CommitBlobRequest {
    let layout = checked_layout(&opened.layout.unwrap()).unwrap();
    let chunks: Vec<wire::Chunk> = opened
        .targets
        .iter()
        .enumerate()
        .map(|(index, target)| {
            let size = layout.chunk_size(size_bytes, index);
            wire::Chunk {
                node: target.id.clone(),
                incarnation: target.incarnation.clone(),
                cells: size.cells,
                length_bytes: size.length_bytes,
                digest: if size.cells == 0 { bytes::Bytes::new() } else { vec![7; 32].into() },
            }
        })
        .collect();
    let segment = SegmentId::from_wire(&opened.segment).unwrap();
    let on: Vec<NodeId> = chunks
        .iter()
        .filter(|chunk| !chunk.node.is_empty())
        .map(|chunk| NodeId::from_wire(&chunk.node).unwrap())
        .collect();
    nodes.seal(segment, session, &on);
    nodes.set_listed_chunks(segment, session, &chunks);
    let extent = wire::Extent {
        segment: opened.segment.clone(),
        first_row: 0,
        rows: layout.row_count(size_bytes),
        length_bytes: size_bytes,
    };
    wire::CommitBlobRequest {
        request: Some(wire::RequestId { client: session.0, sequence, lowest_unanswered: sequence }),
        key: key.to_owned(),
        precondition: None,
        blob: BlobId::generate().to_wire(),
        extents: vec![extent],
        sealed: Some(wire::Segment {
            id: opened.segment.clone(),
            layout: Some(wire_layout(&layout)),
            length_bytes: size_bytes,
            chunks,
            uses: 0,
            version: 0,
            transaction: Some(wire::TransactionId { session: session.0, sequence }),
            ..wire::Segment::default()
        }),
        size_bytes,
        digest: vec![9; 32].into(),
        attributes: Some(wire::Attributes { mode: 0o644, ..wire::Attributes::default() }),
        ..wire::CommitBlobRequest::default()
    }
}

/// Returns a request that commits `contents` as inline data, without any chunks on nodes.
pub(crate) fn inline_commit_request(
    session: SessionId,
    sequence: u64,
    key: &str,
    opened: &wire::OpenTransactionResponse,
    contents: &'static [u8],
) -> wire::CommitBlobRequest {
    let segment = SegmentId::from_wire(&opened.segment).unwrap();
    let bytes = InlineData::new(bytes::Bytes::from_static(contents)).unwrap();
    let transaction = TransactionId { session, sequence };
    let sealed = Segment::inline(segment, opened.layout.unwrap(), bytes, transaction);
    let length_bytes = contents.len() as u64;
    wire::CommitBlobRequest {
        request: Some(wire::RequestId { client: session.0, sequence, lowest_unanswered: sequence }),
        key: key.to_owned(),
        blob: BlobId::generate().to_wire(),
        extents: vec![wire::Extent { segment: opened.segment.clone(), first_row: 0, rows: 1, length_bytes }],
        sealed: Some((&sealed).into()),
        size_bytes: length_bytes,
        digest: vec![9; 32].into(),
        attributes: Some(wire::Attributes { mode: 0o644, ..wire::Attributes::default() }),
        ..wire::CommitBlobRequest::default()
    }
}
