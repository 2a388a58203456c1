//! Assembles the cluster status from the figures and the managers.

use std::sync::Arc;

use cairn_proto::ids::SessionId;
use cairn_proto::records::{Pool, wire_layout};
use cairn_proto::wire;

use super::LeaderState;
use crate::clock::Clock;
use crate::cluster::cluster_settings::contradictions;
use crate::cluster::encryption::is_encrypted_at_rest;
use crate::cluster::status::Hardware;
use crate::cluster::transactions::RedundancyCheck;
use crate::metadata::blobs::abandoned_versions;
use crate::metadata::history::oldest_time;
use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::Failure;
use crate::state::history::{FormerPeriod, Horizon, Snapshots, history_period};
use crate::state::ledger::JobHealth;
use crate::state::settings_record::whole_ms;
use crate::state::totals::{Counter, Totals};
use crate::state::{State, keys};

/// Number of heartbeat intervals after an election within which a live client is expected to report its open writes.
const REPORT_WAIT_HEARTBEATS: u32 = 5;

fn versioning_status(state: &State<'_>, totals: &Totals, lost_blobs: u64) -> Result<wire::VersioningStatus, Failure> {
    Ok(wire::VersioningStatus {
        noncurrent_versions: totals.get(Counter::NoncurrentVersions),
        noncurrent_bytes: totals.bytes(Counter::NoncurrentVersions),
        delete_markers: totals.get(Counter::DeleteMarkers),
        lost_blobs,
        paused_buckets: Some(state.buckets_with_paused_expiry()?),
    })
}

/// Returns the status of the history without the figures that have to be counted.
fn history_status(state: &State<'_>, time: &ClusterTime) -> Result<wire::HistoryStatus, Failure> {
    let period = history_period(state)?.unwrap_or_default();
    let (horizon, former) = (Horizon::read(state)?, FormerPeriod::read(state, time)?);
    Ok(wire::HistoryStatus {
        is_cut_short: horizon.is_early && time.age(horizon.index, horizon.at_ms) < period,
        former_period_ms: whole_ms(former.period),
        grace_left_ms: whole_ms(former.grace_left),
        period_ms: whole_ms(period),
        oldest_ms: oldest_time(state, time)?,
        snapshots: Snapshots::read(state)?.iter().filter(|snapshot| !snapshot.name.is_empty()).count() as u64,
        ..wire::HistoryStatus::default()
    })
}

impl LeaderState {
    /// Returns the results of the background jobs.
    pub(crate) fn jobs(&self) -> &JobHealth {
        self.context.ledger.jobs()
    }

    #[cfg(test)]
    pub(crate) async fn status(&self) -> Result<wire::GetStatusResponse, Failure> {
        self.status_for(wire::StatusScope::All, Vec::new()).await
    }

    /// Returns an S3 secret with the state of the encryption, which saves a gateway a second call for each request.
    pub(crate) fn s3_secret(&self, request: &wire::GetS3SecretRequest) -> Result<wire::GetS3SecretResponse, Failure> {
        let is_encrypted_at_rest = is_encrypted_at_rest(&self.context)?;
        Ok(wire::GetS3SecretResponse { is_encrypted_at_rest, ..self.access_keys.s3_secret(request)? })
    }

    /// Returns a test of whether a session has ended, or its heartbeats are overdue now.
    pub(crate) fn silence(&self) -> impl Fn(SessionId) -> bool + Send + use<> {
        let (sessions, now) = (Arc::clone(&self.sessions), self.context.clock.now());
        move |id| sessions.table().is_silent(id, now)
    }

    /// Returns the number of unfinished versions whose writers are gone, and the first of them.
    async fn abandoned(&self) -> Result<(u64, Vec<wire::AbandonedVersion>), Failure> {
        /// Fewer versions are counted in place, so that the status does not wait behind other scans.
        const SCANNED_FROM: usize = 256;
        let (is_silent, view) = (self.silence(), self.context.ledger.view()?);
        if State(view.as_ref()).page(keys::UNFINISHED, keys::UNFINISHED, SCANNED_FROM)?.len() < SCANNED_FROM {
            return Ok(abandoned_versions(&State(view.as_ref()), is_silent)?);
        }
        self.context.ledger.scan(0, move |state| Ok(abandoned_versions(state, is_silent)?)).await
    }

    /// Returns the cluster status. The caller fills in the expected number of masters.
    pub(crate) async fn status_for(
        &self,
        scope: wire::StatusScope,
        masters: Vec<wire::MasterStatus>,
    ) -> Result<wire::GetStatusResponse, Failure> {
        let is_brief = scope == wire::StatusScope::Capacity;
        if is_brief {
            // Until the nodes have reported, the free space is zero, and mounts would refuse `fallocate`.
            self.nodes.wait_for_first_round().await;
        }
        // Read the nodes first, so that the figures and the repair backlog reflect every failure that the list shows.
        let nodes = self.nodes.infos();
        let hardware = Hardware::of(&self.nodes);
        let (figures, goal) = self.figures.read(scope, &hardware, &masters).await?;
        let (counting, counts_age_s, space) = (figures.counting(), figures.age_s(), figures.space.unwrap_or_default());
        let (totals, redundancy) = (figures.totals.unwrap_or_default(), figures.redundancy.unwrap_or_default());
        let queues = if is_brief { Vec::new() } else { self.queues.status().await? };
        let (abandoned_version_count, abandoned_versions) =
            if is_brief { (0, Vec::new()) } else { self.abandoned().await? };
        let view = self.context.ledger.view()?;
        let state = State(view.as_ref());
        let cluster = state.cluster_settings()?;
        let layout = &cluster.layout;
        let time = self.context.clock.read(&state)?;
        let room = self.space(&nodes, &hardware, &goal, space.expendable_bytes);
        let (total_bytes, free_bytes) = (room.sum(|pool| pool.total_bytes), room.sum(|pool| pool.free_bytes));
        let (writable_nodes, has_pools) = (room.pools[0].1.writable_nodes.into(), room.pools.len() > 1);
        let pools = room.pools.into_iter().filter(|_| has_pools).map(|(pool, status)| wire::PoolStatus {
            node_tolerance: figures.pool_tolerances.get(&pool).cloned(),
            ..status
        });
        let history = wire::HistoryStatus {
            versions: totals.get(Counter::Versions),
            lost_versions: redundancy.lost_versions,
            lost_snapshot_blobs: redundancy.lost_snapshot_blobs,
            held_bytes: space.held_bytes,
            reclaimable_bytes: space.expendable_bytes,
            ..history_status(&state, &time)?
        };
        let settings = wire::ClusterSettings { history_ms: Some(history.period_ms), ..cluster.into() };
        let (sessions, now) = (self.sessions.table(), self.context.clock.now());
        // Count unreported sessions first, so that a session that reports in between appears in at least one count.
        let unreported = sessions.count_awaited(now, self.settings.session_heartbeat * REPORT_WAIT_HEARTBEATS);
        let writes = RedundancyCheck::new(&self.nodes, &self.transactions)
            .count(|id| sessions.is_silent(id, now), |chunks, code| goal.exposes_write(chunks, code));
        // Read this flag before the backlog: if it is false, the backlog is complete.
        let is_provisional = self.repair.is_backlog_provisional();
        let backlog = self.repair.report();
        let review = self.nodes.review_status(&State(self.context.ledger.view()?.as_ref()))?;
        let spares = redundancy.by_spare_chunks.into_iter();
        Ok(wire::GetStatusResponse {
            cluster: self.cluster.to_wire(),
            clocks: Some(self.context.clock.status(&time, &masters)),
            newer_masters: self.guard.newer_masters(&masters),
            masters,
            expected_masters: 0,
            file_backups: self.file_backups.status(state)?,
            nodes,
            redundancy: spares.map(|(spare_chunks, blobs)| wire::RedundancyCount { spare_chunks, blobs }).collect(),
            lost_blobs: redundancy.lost_blobs,
            lost_keys: redundancy.lost_keys,
            domain_levels: figures.domain_levels.unwrap_or_default(),
            keys: totals.get(Counter::Keys),
            stored_bytes: totals.bytes(Counter::Blobs),
            free_bytes,
            limiting_domains: room.limiting_domains,
            tolerance: (!is_brief).then_some(figures.tolerance),
            total_bytes,
            pending_repairs: totals.get(Counter::Repairs).max(backlog.pending),
            sessions: self.sessions.table().len() as u64,
            open_transactions: self.transactions.len() as u64,
            default_layout: Some(wire_layout(layout)),
            older_state: self.guard.older(),
            setting_contradictions: contradictions(&self.settings.cluster, &settings),
            shortage: self.context.ledger.shortage().unwrap_or_default(),
            writable_nodes,
            unwritable_nodes: self.nodes.candidates_in(Pool::DEFAULT).1,
            restoring_writes: writes.restoring,
            degraded_writes: writes.stuck,
            unreported_sessions: unreported as u64,
            comparing_nodes: review.comparing,
            unreviewed_nodes: review.unreviewed,
            counting_repairs: is_provisional || !figures.is_redundancy_current,
            lost_writes: self.sessions.losses(),
            history: Some(history),
            snapshots: Some(self.snapshot_retention.status(&state)?),
            poorly_spread_segments: backlog.poorly_spread,
            unmovable_segments: backlog.unmovable,
            failing_jobs: self.jobs().failing(),
            backups: Vec::new(),
            plan: None,
            evidence: None,
            host_faults: Vec::new(),
            refuses_clients: self.guard.refuses_clients(),
            highest_master: self.context.ledger.highest_master(),
            space: figures.space.map(|space| space.accounts()),
            counting,
            counts_age_s,
            queues,
            abandoned_version_count,
            abandoned_versions,
            pools: pools.collect(),
            sibling_rights: self.access_keys.sibling_rights(),
            requires_encryption: state.requires_encryption()?,
            versioning: Some(versioning_status(&state, &totals, redundancy.lost_noncurrent_blobs)?),
        })
    }
}
