//! The managers, in-memory state and jobs of the elected master. They are created at each election and dropped when the
//! lease ends.

mod jobs;
mod listing;
mod space;
mod status;
mod writers;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::{ClusterId, NodeId, SessionId};
use cairn_proto::records::wire_layout;
use cairn_proto::security::Peer;
use cairn_proto::{Refusal, wire};
use tokio::sync::Notify;

use crate::clock::Clock;
use crate::cluster::cluster_settings::SettingsManager;
use crate::cluster::context::Context;
use crate::cluster::file_backups::FileBackups;
use crate::cluster::nodes::{NodeClient, NodeCommands, NodeTiming, Nodes, SegmentTokens};
use crate::cluster::plan::Planner;
use crate::cluster::scheduler::Score;
use crate::cluster::sessions::{LossTable, ReadReport, Sessions, has_timed_out};
use crate::cluster::status::FigureReader;
use crate::cluster::transactions::{
    AbortRequest, OpenRequest, PlacementPolicy, RedundancyCheck, ReplaceRequest, TransactionAborter, TransactionOpener,
    TransactionReport, TransactionTable, TransactionTracker,
};
use crate::maintenance::administration::NodeAdministration;
use crate::maintenance::adoption::Adoption;
use crate::maintenance::countdown::Countdown;
use crate::maintenance::fsck::FsckRunner;
use crate::maintenance::jobs::{BuildTarget, Builder, GarbageCollection, Rebalancing, Repair, RepairSettings};
use crate::maintenance::recoding::{Misplaced, MoveProblems, RecodeRequests, Recoder};
use crate::maintenance::snapshot_retention::SnapshotRetention;
use crate::maintenance::supply::Supplies;
use crate::metadata::access::{AccessKeys, Invitations, own_prefixes, rights};
use crate::metadata::blobs::Blobs;
use crate::metadata::buckets::BucketManager;
use crate::metadata::directories::Directories;
use crate::metadata::history::HistoryManager;
use crate::metadata::kv::KeyValueManager;
use crate::metadata::locks::LockManager;
use crate::metadata::placement::PlacementManager;
use crate::metadata::queues::QueueManager;
use crate::metadata::quotas::QuotaManager;
use crate::metadata::reservations::ReservationManager;
use crate::metadata::watch::Watchers;
use crate::server::link_monitor::LinkMonitor;
use crate::state::State;
use crate::state::cluster_clock::ClusterClock;
use crate::state::failure::Failure;
use crate::state::file_numbers::FileNumbers;
use crate::state::history::update_recording;
use crate::state::key_rules::KeyRules;
use crate::state::keys;
use crate::state::ledger::Ledger;
use crate::state::lineage::RollbackGuard;
use crate::state::overwrite::Overwrite;
use crate::state::serials::Serials;
use crate::state::settings_record::whole_ms;
use crate::store::{Epoch, Store};

/// The validated settings of the elected master's components.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The cluster settings in this master's configuration. Used only to initialize settings that are still unset.
    pub cluster: wire::ClusterSettings,
    /// The policy for choosing among nodes that give an equal spread over failure domains.
    pub score: Score,
    /// The label keys that identify a datacenter. Replicas are sent only once to each remote datacenter.
    pub datacenter_labels: Vec<String>,
    /// Interval between a client's session heartbeats.
    pub session_heartbeat: Duration,
    /// Time without a heartbeat after which a session expires.
    pub session_timeout: Duration,
    /// Time without a heartbeat after which a session that keeps its open files expires.
    pub open_file_timeout: Duration,
    /// The polling interval and failure timeouts for nodes.
    pub nodes: NodeTiming,
    /// The bandwidth limit and placement policy for repairs.
    pub repair: RepairSettings,
    /// Interval at which each node is scanned for orphans.
    pub orphan_sweep_period: Duration,
    /// Whether storage nodes require a segment token from readers.
    pub nodes_require_tokens: bool,
    /// The id of the file system that has this master's data. `None` until its directory is open, or if it is unknown.
    pub file_system: Option<String>,
}

/// The external dependencies of the elected master.
#[derive(Clone)]
pub(crate) struct Dependencies {
    /// The replicated store.
    pub store: Arc<dyn Store>,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// The RPC client for storage nodes.
    pub node_client: Arc<dyn NodeClient>,
}

/// The managers and in-memory state of the elected master, valid for one election.
pub(crate) struct LeaderState {
    pub context: Context,
    settings: Settings,
    cluster: ClusterId,
    pub guard: Arc<RollbackGuard>,
    pub sessions: Arc<Sessions>,
    pub transactions: Arc<TransactionTable>,
    pub nodes: Arc<Nodes>,
    pub planner: Arc<Planner>,
    pub links: Arc<LinkMonitor>,
    pub file_backups: FileBackups,
    pub cluster_settings: SettingsManager,
    pub access_keys: AccessKeys,
    pub invitations: Invitations,
    pub blobs: Blobs,
    pub directories: Directories,
    pub history: HistoryManager,
    pub snapshot_retention: SnapshotRetention,
    pub quotas: QuotaManager,
    pub placement: PlacementManager,
    pub queues: QueueManager,
    /// The settings of buckets.
    pub buckets: BucketManager,
    pub adoption: Arc<Adoption>,
    pub supplies: Supplies,
    pub values: KeyValueManager,
    pub locks: LockManager,
    pub reservations: ReservationManager,
    pub watchers: Watchers,
    opener: TransactionOpener,
    aborter: TransactionAborter,
    tracker: TransactionTracker,
    pub totals: Arc<Builder>,
    figures: Arc<FigureReader>,
    pub repair: Arc<Repair>,
    pub administration: Arc<NodeAdministration>,
    sweep_wanted: Arc<Notify>,
    pub fsck_runner: Arc<FsckRunner>,
    pub rebalancing: Arc<Rebalancing>,
    recoder: Arc<Recoder>,
    move_problems: Arc<MoveProblems>,
    pub recode_requests: RecodeRequests,
    collection_countdown: Arc<Countdown>,
    file_numbers: Arc<FileNumbers>,
    pub file_index: Arc<Builder>,
}

impl LeaderState {
    /// Loads the sessions and nodes from the replicated state, and creates the managers for `epoch`.
    pub(crate) fn load(
        dependencies: &Dependencies,
        epoch: Epoch,
        clock: Arc<ClusterClock>,
        settings: Settings,
    ) -> Result<Self, Failure> {
        let ledger = Ledger::new(Arc::clone(&dependencies.store), epoch);
        let view = ledger.view()?;
        let state = State(view.as_ref());
        let missing = || Refusal::NotReady { why: "the cluster has no id yet".to_owned() };
        let cluster = state.cluster()?.ok_or_else(missing)?;
        let guard = Arc::new(RollbackGuard::load(ledger.clone(), clock.clone())?);
        let tokens = Arc::new(SegmentTokens::load(ledger.clone(), settings.nodes_require_tokens)?);
        let orders = NodeCommands::new(Arc::clone(&dependencies.node_client), cluster, &ledger, guard, tokens);
        let found_nodes = state.nodes()?.into_iter().map(|found| found.record).collect();
        let (found_sessions, losses) = (state.sessions()?, LossTable::load(state)?);
        drop(view);
        let transactions = Arc::new(TransactionTable::default());
        let timing = settings.nodes;
        let nodes = Nodes::new(ledger.clone(), clock.clone(), timing, orders, Arc::clone(&transactions), found_nodes);
        nodes.load_disks()?;
        let sessions = Sessions::new(ledger.clone(), clock.clone(), found_sessions, losses, settings.session_timeout);
        let serials = Arc::new(Serials::new(ledger.clone()));
        let context = Context { ledger, clock, nodes: Arc::new(nodes), serials };
        Self::assemble(context, settings, cluster, Arc::new(sessions), transactions)
    }

    fn assemble(
        context: Context,
        settings: Settings,
        cluster: ClusterId,
        sessions: Arc<Sessions>,
        transactions: Arc<TransactionTable>,
    ) -> Result<Self, Failure> {
        let Context { ledger, clock, nodes, serials } = context.clone();
        let file_numbers = Arc::new(FileNumbers::new(ledger.clone(), serials));
        let repair_grace = State(ledger.view()?.as_ref()).cluster_settings()?.repair_grace;
        let repair = Arc::new(Repair::new(context.clone(), settings.repair, repair_grace));
        let adoption = Arc::new(Adoption::new(context.clone()));
        let recoder = Arc::new(Recoder::new(context.clone(), settings.repair.score));
        let sweep_wanted = Arc::new(Notify::new());
        let totals = Arc::new(Builder::new(context.clone(), BuildTarget::Totals));
        Ok(Self {
            rebalancing: Arc::new(Rebalancing::new(context.clone(), Arc::clone(&repair))),
            recode_requests: RecodeRequests::new(Arc::clone(&recoder)),
            recoder,
            move_problems: Arc::default(),
            administration: Arc::new(NodeAdministration::new(
                context.clone(),
                Arc::clone(&sessions),
                Arc::clone(&repair),
                Arc::clone(&adoption),
            )),
            planner: Arc::new(Planner::load(context.clone())?),
            links: Arc::default(),
            file_backups: FileBackups::new(context.clone()),
            cluster_settings: SettingsManager::new(context.clone()),
            invitations: Invitations::new(ledger.clone(), clock.clone()),
            access_keys: AccessKeys::new(ledger.clone(), clock, Arc::clone(nodes.commands().tokens())),
            blobs: Blobs::new(context.clone(), Arc::clone(&transactions)),
            directories: Directories::new(context.clone()),
            history: HistoryManager::new(context.clone()),
            buckets: BucketManager::new(context.clone()),
            quotas: QuotaManager::new(ledger.clone(), Arc::clone(&context.clock), Arc::clone(&nodes)),
            placement: PlacementManager::new(context.clone()),
            queues: QueueManager::new(context.clone(), Arc::clone(&sessions))?,
            adoption,
            supplies: Supplies::new(context.clone()),
            snapshot_retention: SnapshotRetention::new(context.clone()),
            values: KeyValueManager::new(ledger.clone()),
            locks: LockManager::new(ledger.clone()),
            reservations: ReservationManager::load(ledger, Arc::clone(&transactions))?,
            watchers: Watchers::new(context.clone()),
            opener: TransactionOpener::new(
                context.clone(),
                Arc::clone(&file_numbers),
                Arc::clone(&sessions),
                Arc::clone(&transactions),
                PlacementPolicy { score: settings.score, datacenter_labels: settings.datacenter_labels.clone() },
            ),
            aborter: TransactionAborter::new(context.clone(), Arc::clone(&sessions), Arc::clone(&transactions)),
            tracker: TransactionTracker::new(context.clone(), Arc::clone(&transactions)),
            file_numbers,
            file_index: Arc::new(Builder::new(context.clone(), BuildTarget::FileIndex)),
            figures: Arc::new(FigureReader::new(context.clone(), totals.progress())),
            totals,
            fsck_runner: Arc::new(FsckRunner::new(context.clone(), Arc::clone(&repair), Arc::clone(&sweep_wanted))),
            repair,
            sweep_wanted,
            collection_countdown: Arc::default(),
            context,
            settings,
            cluster,
            guard: Arc::clone(nodes.commands().guard()),
            sessions,
            transactions,
            nodes,
        })
    }

    /// Starts a scan for missing chunks immediately, retries postponed repairs, and has the totals and indexes corrected.
    ///
    /// The response counts only the chunks that the records show as missing. The orphan sweep finds chunks that are
    /// absent from their nodes afterwards.
    pub(crate) async fn start_healing(&self) -> Result<wire::StartHealingResponse, Failure> {
        self.repair.start_now().await?;
        self.file_index.request_check();
        self.totals.request_check();
        self.sweep_wanted.notify_one();
        let found = self.repair.report();
        Ok(wire::StartHealingResponse { pending: found.pending, pending_bytes: found.pending_bytes })
    }

    /// Returns the progress of repairs and garbage collection.
    pub(crate) fn heal_status(&self) -> Result<wire::GetHealStatusResponse, Failure> {
        let collection =
            GarbageCollection::progress(&self.context.ledger, &self.collection_countdown, self.context.clock.now())?;
        let may_rise = self.nodes.has_unlisted_absences() || self.nodes.has_unconfirmed_deaths();
        let report = self.repair.report();
        Ok(wire::GetHealStatusResponse { collection, counting: report.counting || may_rise, ..report })
    }

    /// Returns the lease epoch of this election.
    pub(crate) fn epoch(&self) -> Epoch {
        self.context.ledger.epoch()
    }

    /// Fails with `NotElected` if the lease has ended.
    pub(crate) fn require_leader(&self) -> Result<(), Refusal> {
        self.context.ledger.require_leader(self.context.clock.now())
    }

    /// Opens a session. Only `opener` may use the session, if that peer is authenticated.
    pub(crate) async fn open_session(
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
        // The first client of a new cluster must not have to wait for the periodic check.
        update_recording(&self.context.ledger, self.context.clock.as_ref()).await?;
        let numbers = self.file_numbers.first_range().await?;
        let previous = SessionId(request.previous_session);
        let session = self.sessions.open(request, holder, open_file_timeout, numbers).await?;
        self.file_numbers.add_session(session, numbers);
        let view = self.context.ledger.view()?;
        let state = State(view.as_ref());
        let cluster = state.cluster_settings()?;
        Ok(wire::OpenSessionResponse {
            session: session.0,
            cluster: self.cluster.to_wire(),
            timeout_ms: whole_ms(self.settings.session_timeout),
            open_file_timeout_ms: whole_ms(open_file_timeout),
            heartbeat_interval_ms: whole_ms(self.settings.session_heartbeat),
            applied_index: session.0,
            default_layout: Some(wire_layout(&cluster.layout)),
            write_once: cluster.overwrite == Overwrite::Worm,
            own_prefixes: own_prefixes(&state, opener)?,
            rights: rights(&state, opener)?,
            limits: Some(self.write_limits(0, rights(&state, opener)?.as_ref())?),
            previous_timed_out: has_timed_out(state, previous)?,
            allows_pages: true,
            allows_file_tree: true,
            allows_file_identity: true,
            allows_tree_leases: true,
            serves_versions: true,
            serves_history: true,
            has_quotas: !KeyRules::read(&state)?.quota_lengths.is_empty(),
        })
    }

    /// Returns the grants of `peer`, or `None` if its access is unrestricted.
    pub(crate) fn rights(&self, peer: Peer) -> Result<Option<wire::Rights>, Failure> {
        Ok(rights(&State(self.context.ledger.view()?.as_ref()), peer)?)
    }

    /// Handles a session heartbeat.
    pub(crate) fn heartbeat(&self, request: wire::HeartbeatRequest) -> Result<wire::HeartbeatResponse, Failure> {
        let session = SessionId(request.session);
        let report = ReadReport::try_from(&request)?;
        let open_writes = match &request.open_writes {
            Some(reported) => reported.bounded(),
            None => wire::KeySample::of(request.transactions.iter().map(|open| open.key.as_str())),
        };
        let named = TransactionReport::parse_all(session, request.transactions)?;
        self.sessions.record_heartbeat(session, report)?;
        self.sessions.table().set_limits_index(session, request.limits_index);
        self.sessions.table().set_open_writes(session, open_writes);
        if let Some(report) = &request.lost_writes {
            self.sessions.record_losses(session, report)?;
        }
        self.tracker.apply_heartbeat(session, &named)?;
        let wants_reservations = self.context.ledger.reserved_keys().wants_reports(session);
        let view = self.context.ledger.view()?;
        // A command that ends the session may have applied after it timed out.
        if !State(view.as_ref()).exists(&keys::session(session))? {
            return Err(Refusal::SessionExpired { session: session.to_string() }.into());
        }
        let cluster = State(view.as_ref()).cluster_settings()?;
        Ok(wire::HeartbeatResponse {
            applied_index: view.applied_index(),
            default_layout: Some(wire_layout(&cluster.layout)),
            write_once: Some(cluster.overwrite == Overwrite::Worm),
            masters: Vec::new(),
            rights: None,
            limits: None,
            allows_pages: true,
            allows_file_tree: true,
            allows_file_identity: true,
            allows_tree_leases: true,
            serves_versions: true,
            serves_history: true,
            has_quotas: !KeyRules::read(&State(view.as_ref()))?.quota_lengths.is_empty(),
            wants_reservations,
            delays_writes: self.nodes.commands().reclaim().delays_writes(),
            cluster_epoch: self.guard.cluster_epoch(),
            degraded: RedundancyCheck::new(&self.nodes, &self.transactions).of_session(session),
        })
    }

    /// Closes a session at its client's request.
    pub(crate) async fn close_session(&self, session: SessionId) -> Result<(), Failure> {
        self.sessions.close(session).await?;
        self.release_session(session);
        Ok(())
    }

    /// Ends a session at an administrator's request.
    pub(crate) async fn evict_session(&self, session: SessionId) -> Result<(), Failure> {
        self.sessions.evict(session).await?;
        self.release_session(session);
        Ok(())
    }

    /// Ends the sessions that have timed out, and stores the silence of overdue mounts and new lost writes.
    pub(crate) async fn expire_sessions(&self) -> Result<(), Failure> {
        self.sessions.expire(|session| self.release_session(session)).await?;
        self.sessions.record_silences().await?;
        self.sessions.store_losses().await
    }

    fn release_session(&self, session: SessionId) {
        self.transactions.remove_session(session);
        self.nodes.admissions().forget(session);
        self.context.ledger.forget(session);
        self.file_numbers.forget(session);
        self.reservations.forget(session);
        self.locks.forget(session);
        self.queues.forget(session);
    }

    /// Returns the data that has yet to move to its pool.
    pub(crate) async fn misplaced(&self) -> Result<Misplaced, Failure> {
        let (nodes, problems) = (Arc::clone(&self.nodes), Arc::clone(&self.move_problems));
        self.context.ledger.scan(0, move |state| Ok(Misplaced::read(*state, &nodes, &problems)?)).await
    }

    /// Opens a transaction.
    pub(crate) async fn open_transaction(
        &self,
        request: OpenRequest,
    ) -> Result<wire::OpenTransactionResponse, Failure> {
        let opened = self.opener.open(request).await?;
        // After the placement, by which its nodes have reported their devices.
        let forbids_inline_data = opened.forbids_inline_data || self.forbids_inline_data();
        Ok(wire::OpenTransactionResponse { forbids_inline_data, ..opened })
    }

    /// Chooses a replacement for a node that an open transaction lost.
    pub(crate) async fn replace_target(&self, request: ReplaceRequest) -> Result<wire::ReplaceTargetResponse, Failure> {
        self.sessions.table().note_writer(request.session())?;
        self.tracker.apply_report(&request.open)?;
        let target = self.opener.replace(&request).await?;
        Ok(wire::ReplaceTargetResponse { target: Some(target) })
    }

    /// Aborts a transaction.
    pub(crate) async fn abort_transaction(&self, request: AbortRequest) -> Result<(), Failure> {
        self.aborter.abort(request).await
    }

    /// Accepts this state although nodes or clients have seen a newer one, and starts the orphan sweep. Allows deleting
    /// the orphans on the `reviewed` nodes, which default to all responding nodes. Fails if that would delete a locked
    /// version.
    pub(crate) async fn accept_older_state(&self, reviewed: Option<BTreeSet<NodeId>>) -> Result<(), Failure> {
        let mut reviewed =
            reviewed.unwrap_or_else(|| self.nodes.responsive_nodes().iter().map(|node| node.id).collect());
        reviewed.retain(|node| self.nodes.is_registered(*node));
        if self.nodes.retains_orphans(&State(self.context.ledger.view()?.as_ref()))? {
            reviewed = &self.adoption.nodes_without_locked_orphans().await? & &reviewed;
        }
        self.guard.accept(&reviewed).await?;
        self.sweep_wanted.notify_one();
        Ok(())
    }
}
