//! Assembles the cluster status from the census and the managers.

use cairn_proto::records::wire_layout;
use cairn_proto::wire;

use super::LeaderState;
use crate::cluster::cluster_settings::contradictions;
use crate::cluster::scheduler::placeable_bytes;
use crate::cluster::transactions::RedundancyCheck;
use crate::metadata::history::oldest_time;
use crate::state::State;
use crate::state::failure::Failure;
use crate::state::history::history_period;
use crate::state::ledger::JobHealth;
use crate::state::settings_record::whole_ms;

/// Number of heartbeat intervals after an election within which a live client is expected to report its open writes.
const REPORT_WAIT_HEARTBEATS: u32 = 5;

impl LeaderState {
    /// Returns the results of the background jobs.
    pub(crate) fn jobs(&self) -> &JobHealth {
        self.ledger.jobs()
    }

    /// Returns the cluster status. The caller fills in the list of masters.
    pub(crate) async fn status(&self) -> Result<wire::GetStatusResponse, Failure> {
        let census = self.census.census().await?;
        let view = self.ledger.view()?;
        let state = State(view.as_ref());
        let (cluster, period) = (state.cluster_settings()?, history_period(&state)?.unwrap_or_default());
        let layout = &cluster.layout;
        let (free, limits) = self.nodes.free_space_and_limits();
        let total_bytes = placeable_bytes(&limits, layout);
        let history = wire::HistoryStatus {
            period_ms: whole_ms(period),
            oldest_ms: oldest_time(&state)?,
            versions: census.space.versions,
            lost_versions: census.lost_versions,
            held_bytes: census.space.held_bytes,
            reclaimable_bytes: census.space.expendable_bytes,
            snapshots: census.space.snapshots,
        };
        let settings = wire::ClusterSettings { history_ms: Some(history.period_ms), ..cluster.into() };
        let (writable, unwritable) = self.nodes.candidates();
        let (sessions, now) = (self.sessions.table(), self.clock.now());
        // Count unreported sessions first, so that a session that reports in between appears in at least one count.
        let unreported = sessions.count_awaited(now, self.settings.session_heartbeat * REPORT_WAIT_HEARTBEATS);
        let writes = RedundancyCheck::new(&self.nodes, &self.transactions).count(|id| sessions.is_silent(id, now));
        // Read the nodes, then this flag, then the backlog: if the flag is false, the backlog is complete for the nodes.
        let nodes = self.nodes.infos();
        let counting_repairs = self.repair.is_backlog_provisional();
        let backlog = self.repair.report();
        let review = self.nodes.review_status(&State(self.ledger.view()?.as_ref()))?;
        Ok(wire::GetStatusResponse {
            cluster: self.cluster.to_wire(),
            masters: Vec::new(),
            nodes,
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
            free_bytes: (placeable_bytes(&free, layout) + history.reclaimable_bytes).min(total_bytes),
            total_bytes,
            pending_repairs: census.pending_repairs.max(backlog.pending),
            sessions: self.sessions.table().len() as u64,
            open_transactions: self.transactions.len() as u64,
            default_layout: Some(wire_layout(layout)),
            older_state: self.guard.older(),
            setting_contradictions: contradictions(&self.settings.cluster, &settings),
            shortage: self.ledger.shortage().unwrap_or_default(),
            writable_nodes: writable.iter().filter(|node| node.free_bytes > 0).count() as u64,
            unwritable_nodes: unwritable,
            restoring_writes: writes.restoring,
            degraded_writes: writes.stuck,
            unreported_sessions: unreported as u64,
            comparing_nodes: review.comparing,
            unreviewed_nodes: review.unreviewed,
            counting_repairs,
            lost_writes: self.sessions.recent_losses(),
            history: Some(history),
            poorly_spread_segments: backlog.poorly_spread,
            failing_jobs: self.jobs().failing(),
            space: Some(census.space.accounts()),
            counting: None,
            counts_age_s: census.age_s,
        })
    }
}
