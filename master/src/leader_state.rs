//! Everything that one election brings to life: managers, derived state and jobs, gone together when it is over.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::{ClusterId, NodeId, SessionId};
use cairn_proto::records::wire_layout;
use cairn_proto::security::Peer;
use cairn_proto::{Refusal, wire};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::access::{AccessKeys, own_prefixes, rights};
use crate::administration::NodeAdministration;
use crate::adoption::Adoption;
use crate::blobs::{Blobs, Overwrite};
use crate::clock::Clock;
use crate::cluster_settings::{SettingsManager, contradictions};
use crate::failure::{Failure, StateError};
use crate::fsck::Inspector;
use crate::jobs::{Collection, OrphanSweep, Rebalancing, Reconstruction, RepairSettings};
use crate::kv::Values;
use crate::ledger::Ledger;
use crate::lineage::StateGuard;
use crate::nodes::{NodeClient, NodeTiming, Nodes, Orders, SegmentTokens};
use crate::scheduler::{Score, placeable_bytes};
use crate::serials::Serials;
use crate::sessions::{Report, Sessions};
use crate::state::State;
use crate::status::CensusTaker;
use crate::store::{Epoch, Store};
use crate::transactions::{
    AbortRequest, Aborter, NamedTransaction, Namer, OpenRequest, Opener, RedundancyCheck, ReplaceRequest,
    TransactionTable,
};
use crate::watching::Watchers;

/// How often silent sessions are looked for.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(250);
/// Heartbeat intervals after an election in which a live client finds the new master and reports its open writes.
const HEARTBEATS_TO_REPORT: u32 = 5;

/// What the managers are set up with.
#[derive(Debug, Clone)]
pub struct Settings {
    /// What the configuration names of the settings that belong to the cluster. Only what the cluster has no setting for
    /// yet is taken from here.
    pub cluster: wire::ClusterSettings,
    /// Which of equally spread nodes is taken first.
    pub score: Score,
    /// Labels that name a datacenter, into which copies are sent once.
    pub datacenter_labels: Vec<String>,
    /// Time from one heartbeat of a session to the next.
    pub session_heartbeat: Duration,
    /// Silence after which a session ends.
    pub session_timeout: Duration,
    /// Silence after which a session ends that keeps its open files.
    pub open_file_timeout: Duration,
    /// When a node's silence means what.
    pub nodes: NodeTiming,
    /// How missing chunks are rebuilt.
    pub repair: RepairSettings,
    /// In which every node's inventory is looked through for chunks that nothing names.
    pub orphan_sweep_period: Duration,
    /// Whether storage nodes ask who reads.
    pub nodes_ask_for_tokens: bool,
}

/// What a leader needs of the outside.
#[derive(Clone)]
pub struct Dependencies {
    /// The replicated store.
    pub store: Arc<dyn Store>,
    /// The time.
    pub clock: Arc<dyn Clock>,
    /// The nodes.
    pub node_client: Arc<dyn NodeClient>,
}

/// One election's managers.
pub struct LeaderState {
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    settings: Settings,
    cluster: ClusterId,
    guard: Arc<StateGuard>,
    sessions: Arc<Sessions>,
    transactions: Arc<TransactionTable>,
    nodes: Arc<Nodes>,
    cluster_settings: SettingsManager,
    access_keys: AccessKeys,
    blobs: Blobs,
    adoption: Adoption,
    values: Values,
    watchers: Watchers,
    opener: Opener,
    aborter: Aborter,
    namer: Namer,
    census: Arc<CensusTaker>,
    reconstruction: Arc<Reconstruction>,
    administration: NodeAdministration,
    sweep_wanted: Arc<Notify>,
    inspector: Arc<Inspector>,
    rebalancing: Arc<Rebalancing>,
}

impl LeaderState {
    /// Reads what memory has to know of the state as this election found it.
    pub fn load(around: &Dependencies, epoch: Epoch, settings: Settings) -> Result<Self, Failure> {
        let ledger = Ledger::new(Arc::clone(&around.store), epoch);
        let clock = Arc::clone(&around.clock);
        let view = ledger.view()?;
        let state = State(view.as_ref());
        let missing = || Refusal::NotReady { why: "the cluster has no id yet".to_owned() };
        let cluster = state.cluster()?.ok_or_else(missing)?;
        let guard = Arc::new(StateGuard::load(ledger.clone(), Arc::clone(&clock))?);
        let tokens = Arc::new(SegmentTokens::load(ledger.clone(), settings.nodes_ask_for_tokens)?);
        let orders = Orders::new(Arc::clone(&around.node_client), cluster, epoch, guard, tokens);
        let found_nodes = state.nodes()?.into_iter().map(|found| found.record).collect();
        let found_sessions = state.sessions()?;
        drop(view);
        let transactions = Arc::new(TransactionTable::default());
        let timing = settings.nodes;
        let nodes =
            Nodes::new(ledger.clone(), Arc::clone(&clock), timing, orders, Arc::clone(&transactions), found_nodes);
        let sessions = Sessions::new(ledger.clone(), Arc::clone(&clock), found_sessions, settings.session_timeout);
        Self::assemble(ledger, clock, settings, cluster, Arc::new(sessions), transactions, Arc::new(nodes))
    }

    fn assemble(
        ledger: Ledger,
        clock: Arc<dyn Clock>,
        settings: Settings,
        cluster: ClusterId,
        sessions: Arc<Sessions>,
        transactions: Arc<TransactionTable>,
        nodes: Arc<Nodes>,
    ) -> Result<Self, Failure> {
        let serials = Arc::new(Serials::new(ledger.clone()));
        let reconstruction = Arc::new(Reconstruction::new(
            ledger.clone(),
            Arc::clone(&clock),
            Arc::clone(&nodes),
            settings.repair,
            State(ledger.view()?.as_ref()).cluster_settings()?.repair_grace,
        ));
        let sweep_wanted = Arc::new(Notify::new());
        let census = Arc::new(CensusTaker::new(ledger.clone(), Arc::clone(&clock), Arc::clone(&nodes)));
        Ok(Self {
            rebalancing: Arc::new(Rebalancing::new(
                ledger.clone(),
                Arc::clone(&clock),
                Arc::clone(&nodes),
                Arc::clone(&reconstruction),
            )),
            administration: NodeAdministration::new(
                ledger.clone(),
                Arc::clone(&clock),
                Arc::clone(&nodes),
                Arc::clone(&sessions),
                Arc::clone(&census),
                Arc::clone(&reconstruction),
            ),
            cluster_settings: SettingsManager::new(ledger.clone(), Arc::clone(&nodes)),
            access_keys: AccessKeys::new(ledger.clone(), Arc::clone(&clock), Arc::clone(nodes.orders().tokens())),
            blobs: Blobs::new(
                ledger.clone(),
                Arc::clone(&clock),
                Arc::clone(&serials),
                Arc::clone(&transactions),
                Arc::clone(&nodes),
            ),
            adoption: Adoption::new(ledger.clone(), Arc::clone(&clock), Arc::clone(&serials), Arc::clone(&nodes)),
            values: Values::new(ledger.clone()),
            watchers: Watchers::new(ledger.clone(), Arc::clone(&clock)),
            opener: Opener::new(
                ledger.clone(),
                Arc::clone(&clock),
                serials,
                Arc::clone(&sessions),
                Arc::clone(&nodes),
                Arc::clone(&transactions),
                &settings,
            ),
            aborter: Aborter::new(ledger.clone(), Arc::clone(&sessions), Arc::clone(&nodes), Arc::clone(&transactions)),
            namer: Namer::new(ledger.clone(), Arc::clone(&clock), Arc::clone(&nodes), Arc::clone(&transactions)),
            census,
            inspector: Arc::new(Inspector::new(
                ledger.clone(),
                Arc::clone(&clock),
                Arc::clone(&nodes),
                Arc::clone(&reconstruction),
                Arc::clone(&sweep_wanted),
            )),
            reconstruction,
            sweep_wanted,
            ledger,
            clock,
            settings,
            cluster,
            guard: Arc::clone(nodes.orders().guard()),
            sessions,
            transactions,
            nodes,
        })
    }

    /// Starts the heartbeats and the jobs; they end with `stop`.
    pub fn start(self: &Arc<Self>, stop: &CancellationToken) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&self.guard).keep_records(stop.clone()));
        tasks.spawn(Arc::clone(&self.nodes).watch(stop.clone()));
        tasks.spawn(Arc::clone(self.nodes.orders().tokens()).keep_renewed(stop.clone()));
        tasks.spawn(self.access_keys.clone().disable_expired(stop.clone()));
        tasks.spawn(Arc::clone(&self.nodes).keep_records(stop.clone()));
        tasks.spawn(self.collection().run(stop.clone()));
        tasks.spawn(Arc::clone(&self.reconstruction).run(stop.clone()));
        tasks.spawn(Arc::clone(&self.rebalancing).run(stop.clone()));
        tasks.spawn(Arc::clone(self).watch_sessions(stop.clone()));
        match self.orphan_sweep() {
            Ok(sweep) => drop(tasks.spawn(sweep.run(stop.clone()))),
            Err(error) => tracing::error!(%error, "no orphans are swept in this election"),
        }
        tasks
    }

    /// The orphan sweep of this election.
    pub fn orphan_sweep(&self) -> Result<OrphanSweep, StateError> {
        OrphanSweep::load(
            self.ledger.clone(),
            Arc::clone(&self.clock),
            Arc::clone(&self.nodes),
            Arc::clone(&self.reconstruction),
            self.settings.orphan_sweep_period,
            Arc::clone(&self.sweep_wanted),
        )
    }

    /// Looks at once for all that is missing, in records and on nodes, and rebuilds it without waiting for what was put
    /// off. Answers what is missing by the records; what nodes lack is found page by page after that.
    pub async fn start_healing(&self) -> Result<wire::StartHealingResponse, Failure> {
        self.reconstruction.start_now().await?;
        self.sweep_wanted.notify_one();
        let found = self.reconstruction.report();
        Ok(wire::StartHealingResponse { pending: found.pending, pending_bytes: found.pending_bytes })
    }

    /// Whether this state goes on from what nodes were told.
    pub fn state_guard(&self) -> &Arc<StateGuard> {
        &self.guard
    }

    /// Compares records with what nodes keep.
    pub fn inspector(&self) -> &Arc<Inspector> {
        &self.inspector
    }

    /// The garbage collection of this election.
    pub fn collection(&self) -> Collection {
        Collection::new(
            self.ledger.clone(),
            Arc::clone(&self.clock),
            Arc::clone(&self.sessions),
            Arc::clone(&self.nodes),
        )
    }

    /// What is missing of segments, and its rebuilding.
    pub fn reconstruction(&self) -> &Arc<Reconstruction> {
        &self.reconstruction
    }

    /// The evening out of nodes.
    pub fn rebalancing(&self) -> &Rebalancing {
        &self.rebalancing
    }

    /// What an administrator has nodes do.
    pub fn administration(&self) -> &NodeAdministration {
        &self.administration
    }

    async fn watch_sessions(self: Arc<Self>, stop: CancellationToken) {
        let mut ticks = tokio::time::interval(EXPIRY_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                _ = ticks.tick() => {}
            }
            if let Err(error) = self.expire_sessions().await {
                tracing::warn!(%error, "silent sessions end in the next round");
            }
        }
    }

    /// The epoch of the election.
    pub fn epoch(&self) -> Epoch {
        self.ledger.epoch()
    }

    /// Refuses once the lease is over.
    pub fn require_leader(&self) -> Result<(), Refusal> {
        self.ledger.require_leader(self.clock.now())
    }

    /// Registers a client, whose certificate has the name `holder`, or none.
    pub async fn open_session(
        &self,
        request: wire::OpenSessionRequest,
        opener: Peer,
    ) -> Result<wire::OpenSessionResponse, Failure> {
        let holder = opener.name().unwrap_or_default();
        let open_file_timeout = if request.keeps_open_files {
            self.settings.open_file_timeout.max(self.settings.session_timeout)
        } else {
            Duration::ZERO
        };
        let session = self.sessions.open(request.host, request.purpose, holder, open_file_timeout).await?;
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let view = self.ledger.view()?;
        let state = State(view.as_ref());
        let cluster = state.cluster_settings()?;
        Ok(wire::OpenSessionResponse {
            session: session.0,
            cluster: self.cluster.to_wire(),
            timeout_ms: millis(self.settings.session_timeout),
            open_file_timeout_ms: millis(open_file_timeout),
            heartbeat_interval_ms: millis(self.settings.session_heartbeat),
            applied_index: session.0,
            default_layout: Some(wire_layout(&cluster.layout)),
            write_once: cluster.overwrite == Overwrite::Worm,
            own_prefixes: own_prefixes(&state, opener)?,
            rights: rights(&state, opener)?,
        })
    }

    /// Returns the grants of `peer`, or `None` if it may do everything.
    pub fn rights(&self, peer: Peer) -> Result<Option<wire::Rights>, Failure> {
        Ok(rights(&State(self.ledger.view()?.as_ref()), peer)?)
    }

    /// Takes a heartbeat.
    pub fn heartbeat(&self, request: wire::HeartbeatRequest) -> Result<wire::HeartbeatResponse, Failure> {
        let session = SessionId(request.session);
        let report = Report::try_from(&request)?;
        let named = NamedTransaction::all(session, request.transactions)?;
        self.sessions.hear(session, report)?;
        self.namer.name(session, &named)?;
        let view = self.ledger.view()?;
        let cluster = State(view.as_ref()).cluster_settings()?;
        Ok(wire::HeartbeatResponse {
            applied_index: view.applied_index(),
            default_layout: Some(wire_layout(&cluster.layout)),
            write_once: Some(cluster.overwrite == Overwrite::Worm),
            masters: Vec::new(),
            rights: None,
            degraded: RedundancyCheck::new(&self.nodes, &self.transactions).of_session(session),
        })
    }

    /// Ends a session because its client asks.
    pub async fn close_session(&self, session: SessionId) -> Result<(), Failure> {
        self.sessions.close(session).await?;
        self.forget(session);
        Ok(())
    }

    /// Ends sessions that were silent for too long.
    pub async fn expire_sessions(&self) -> Result<(), Failure> {
        self.sessions.expire(|session| self.forget(session)).await
    }

    fn forget(&self, session: SessionId) {
        self.transactions.remove_session(session);
        self.nodes.admissions().forget(session);
        self.ledger.forget(session);
    }

    /// Opens a transaction.
    pub async fn open_transaction(&self, request: OpenRequest) -> Result<wire::OpenTransactionResponse, Failure> {
        self.opener.open(request).await
    }

    /// A node in place of one that a transaction lost.
    pub async fn replace_target(&self, request: ReplaceRequest) -> Result<wire::ReplaceTargetResponse, Failure> {
        self.sessions.table().check(request.session())?;
        self.namer.note(&request.open)?;
        let target = self.opener.replace(&request).await?;
        Ok(wire::ReplaceTargetResponse { target: Some(target) })
    }

    /// Aborts a transaction.
    pub async fn abort_transaction(&self, request: AbortRequest) -> Result<(), Failure> {
        self.aborter.abort(request).await
    }

    /// What belongs to the cluster and not to each master.
    pub fn cluster_settings(&self) -> &SettingsManager {
        &self.cluster_settings
    }

    /// Who may do what.
    pub fn access_keys(&self) -> &AccessKeys {
        &self.access_keys
    }

    /// Keys and blobs.
    pub fn blobs(&self) -> &Blobs {
        &self.blobs
    }

    /// Files that nodes keep and no record names.
    pub fn adoption(&self) -> &Adoption {
        &self.adoption
    }

    /// Accepts this state although nodes know a newer one, and gives up the orphans of the `reviewed` nodes, by default
    /// those that respond. Starts the orphan sweep.
    pub async fn accept_older_state(&self, reviewed: Option<BTreeSet<NodeId>>) -> Result<(), Failure> {
        let mut reviewed = reviewed.unwrap_or_else(|| self.nodes.answering().iter().map(|node| node.id).collect());
        reviewed.retain(|node| self.nodes.is_registered(*node));
        self.guard.accept(&reviewed).await?;
        self.sweep_wanted.notify_one();
        Ok(())
    }

    /// The key-value service.
    pub fn values(&self) -> &Values {
        &self.values
    }

    /// Those who watch keys.
    pub fn watchers(&self) -> &Watchers {
        &self.watchers
    }

    /// Storage nodes.
    pub fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    /// Open transactions.
    pub fn transactions(&self) -> &TransactionTable {
        &self.transactions
    }

    /// How the cluster is, but for the masters.
    pub async fn status(&self) -> Result<wire::GetStatusResponse, Failure> {
        let census = self.census.census().await?;
        let cluster = State(self.ledger.view()?.as_ref()).cluster_settings()?;
        let layout = &cluster.layout;
        let (free, limits) = self.nodes.rooms();
        let (writable, unwritable) = self.nodes.candidates();
        let (sessions, now) = (self.sessions.table(), self.clock.now());
        // Counted first: a session that reports in between is then in one of the counts.
        let unreported = sessions.count_awaited(now, self.settings.session_heartbeat * HEARTBEATS_TO_REPORT);
        let writes = RedundancyCheck::new(&self.nodes, &self.transactions).count(|id| sessions.is_silent(id, now));
        // Read before the pending repairs: once this is false, they are complete.
        let counting_repairs = self.reconstruction.is_counting();
        let review = self.nodes.review_status(&State(self.ledger.view()?.as_ref()))?;
        Ok(wire::GetStatusResponse {
            cluster: self.cluster.to_wire(),
            masters: Vec::new(),
            nodes: self.nodes.infos(),
            redundancy: census
                .redundancy
                .into_iter()
                .map(|(spare_chunks, blobs)| wire::RedundancyCount { spare_chunks, blobs })
                .collect(),
            lost_blobs: census.lost_blobs,
            lost_keys: census.lost_keys,
            domain_levels: census
                .levels
                .into_iter()
                .filter(|(level, _)| level.domains > 1)
                .map(|(level, endangered_blobs)| wire::DomainLevel {
                    label: level.label,
                    domains: level.domains as u64,
                    endangered_blobs,
                })
                .collect(),
            keys: census.keys,
            stored_bytes: census.stored_bytes,
            free_bytes: placeable_bytes(&free, layout),
            total_bytes: placeable_bytes(&limits, layout),
            pending_repairs: census.pending_repairs.max(self.reconstruction.pending()),
            sessions: self.sessions.table().len() as u64,
            open_transactions: self.transactions.len() as u64,
            default_layout: Some(wire_layout(layout)),
            older_state: self.guard.older(),
            setting_contradictions: contradictions(&self.settings.cluster, &cluster.into()),
            shortage: self.ledger.shortage().unwrap_or_default(),
            writable_nodes: writable.iter().filter(|node| node.free_bytes > 0).count() as u64,
            unwritable_nodes: unwritable,
            restoring_writes: writes.restoring,
            degraded_writes: writes.stuck,
            unreported_sessions: unreported as u64,
            comparing_nodes: review.comparing,
            unreviewed_nodes: review.unreviewed,
            counting_repairs,
        })
    }
}
