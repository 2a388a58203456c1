//! The job that keeps an automatic layout fitted to the hosts and disks.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::records::{Pool, wire_layout};
use cairn_proto::wire::{ClusterSettings, GetStatusResponse};
use tokio::time::Instant;
use tonic::async_trait;

use super::layout::failure_domains;
use super::planner::Planner;
use super::server_disks::{ServerDisk, disks_by_host};
use crate::clock::Clock;
use crate::cluster::cluster_settings::{SettingsManager, current};
use crate::cluster::context::Context;
use crate::cluster::scheduler::ChunkCounts;
use crate::state::State;
use crate::state::failure::Failure;
use crate::state::job::{Job, JobSpec};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time without a change of the disks after which those that have not registered are no longer awaited.
pub(super) const SETTLE_TIME: Duration = Duration::from_mins(1);

pub(crate) struct LayoutJob {
    context: Context,
    planner: Arc<Planner>,
    /// The number of disks in each failure domain, and the time of its last change.
    domains: Vec<usize>,
    changed: Instant,
    /// Whether the layout has fitted `domains`. Another one is then that of a retirement that is about to drain disks.
    has_fitted: bool,
}

impl LayoutJob {
    pub(crate) fn new(context: Context, planner: Arc<Planner>) -> Self {
        Self { changed: context.clock.now(), context, planner, domains: Vec::new(), has_fitted: false }
    }

    /// Returns the change of the settings that is due. `automatic` is the setting `automatic_layout`.
    fn decide(
        &mut self,
        status: &GetStatusResponse,
        layout: ChunkCounts,
        automatic: Option<bool>,
    ) -> Option<ClusterSettings> {
        let (domains, now) = (failure_domains(status), self.context.clock.now());
        if domains != self.domains {
            (self.domains, self.changed, self.has_fitted) = (domains, now, false);
        }
        let (reports, disks, hosts) = (self.planner.reports(), ServerDisk::all(status), disks_by_host(status));
        // A server reports a disk only after its node has registered.
        if self.domains.is_empty() || disks.iter().any(|disk| disk.is_working() && disk.node.disk.is_none()) {
            return None;
        }
        let is_automatic = reports.of_first_host(&hosts).map_or(automatic == Some(true), |first| {
            !first.has_fixed_layout && automatic.unwrap_or(first.chosen_layout == Some(layout))
        });
        if is_automatic != (automatic == Some(true)) {
            return Some(ClusterSettings { automatic_layout: Some(is_automatic), ..ClusterSettings::default() });
        }
        let fitting = ChunkCounts::fitting(&self.domains);
        self.has_fitted |= fitting == layout;
        // A removed disk or host that is still listed never registers.
        let has_settled = hosts.len() > 1 && now - self.changed >= SETTLE_TIME;
        let is_urgent = has_settled && !layout.is_readable_without_a_host(&self.domains);
        // A retirement sets the layout for its end, and then drains its disks one by one.
        let hinders_drains =
            fitting.data > layout.data && fitting.code <= layout.code && disks.iter().any(ServerDisk::is_leaving);
        let is_due =
            !hinders_drains && (is_urgent || (!self.has_fitted && (has_settled || reports.are_all_registered(&disks))));
        let (chunks, writable) = (fitting.data + fitting.code, self.context.nodes.candidates_in(Pool::DEFAULT).0.len());
        let is_possible = chunks <= writable.max(layout.data + layout.code);
        (is_automatic && fitting != layout && is_due && is_possible).then(|| fitting.automatic_setting())
    }
}

#[async_trait]
impl Job for LayoutJob {
    fn spec(&self) -> JobSpec {
        JobSpec::new("automatic layout", CHECK_INTERVAL)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        if self.planner.reports().is_empty() {
            return Ok(CHECK_INTERVAL);
        }
        let (layout, automatic) = {
            let view = self.context.ledger.view()?;
            let state = State(view.as_ref());
            (wire_layout(&state.cluster_settings()?.layout).into(), current(&state)?.automatic_layout)
        };
        let status = GetStatusResponse { nodes: self.context.nodes.infos(), ..GetStatusResponse::default() };
        let Some(change) = self.decide(&status, layout, automatic) else { return Ok(CHECK_INTERVAL) };
        SettingsManager::new(self.context.clone()).apply(&change).await?;
        if let Some((data, code)) = change.data.zip(change.code) {
            tracing::info!(
                "new files now get layout {data}+{code}; cairn status shows whether stored files need cairn recode"
            );
        }
        Ok(CHECK_INTERVAL)
    }
}
