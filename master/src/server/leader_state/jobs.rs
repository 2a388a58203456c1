//! The list of the elected master's background jobs.

use std::sync::Arc;
use std::time::Duration;

use tonic::async_trait;

use super::LeaderState;
use crate::cluster::nodes::{Heartbeats, RecordUpdates, SlownessMonitor};
use crate::cluster::plan::LayoutJob;
use crate::maintenance::jobs::{
    GarbageCollection, HistoryUpkeep, LinkCleanup, OrphanSweep, Revocation, TotalsMerge, Trimming,
};
use crate::maintenance::recoding::{DrainRecoding, Mover, StagingCleanup};
use crate::state::failure::Failure;
use crate::state::job::{Job, JobRunner, JobSpec};

/// Interval between checks for expired sessions.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);

impl LeaderState {
    /// Starts node polling and the other background jobs.
    pub(crate) fn start_jobs(self: &Arc<Self>) -> JobRunner {
        let (context, ledger, nodes) = (&self.context, &self.context.ledger, &self.nodes);
        let mut jobs = JobRunner::new(ledger.clone());
        // First, because the heartbeats report its state.
        jobs.start(self.history_upkeep());
        jobs.start(LinkCleanup::new(ledger.clone()));
        jobs.start(Arc::clone(&self.totals));
        jobs.start(TotalsMerge::new(ledger.clone()));
        jobs.start(self.snapshot_retention.clone());
        jobs.start(Arc::clone(&self.guard));
        jobs.start(Heartbeats::new(Arc::clone(nodes)));
        jobs.start(Arc::clone(nodes.commands().tokens()).key_rotation());
        jobs.start(self.access_keys.clone());
        jobs.start(self.invitations.clone());
        jobs.start(RecordUpdates(Arc::clone(nodes)));
        jobs.start(SlownessMonitor::new(Arc::clone(nodes), self.settings.datacenter_labels.clone()));
        jobs.start(Arc::clone(&self.file_index));
        jobs.start(self.collection());
        jobs.start(Revocation::new(context.clone()));
        jobs.start(Trimming::new(context.clone()));
        jobs.start(self.directories.rename_job());
        jobs.start(self.quotas.count_job());
        jobs.start(self.queues.job());
        jobs.start(Arc::clone(&self.repair).job());
        jobs.start(Arc::clone(&self.rebalancing));
        jobs.start(LayoutJob::new(context.clone(), Arc::clone(&self.planner)));
        jobs.start(DrainRecoding::new(Arc::clone(&self.recoder), self.settings.repair.bytes_per_second));
        let problems = Arc::clone(&self.move_problems);
        jobs.start(Mover::new(Arc::clone(&self.recoder), problems, self.settings.repair.bytes_per_second));
        jobs.start(Arc::clone(&self.administration));
        jobs.start(StagingCleanup::new(Arc::clone(&self.recoder)));
        jobs.start(SessionExpiry(Arc::clone(self)));
        jobs.start(self.orphan_sweep());
        jobs
    }

    /// Creates the orphan sweep job.
    pub(crate) fn orphan_sweep(&self) -> OrphanSweep {
        let period = self.settings.orphan_sweep_period;
        OrphanSweep::new(self.context.clone(), Arc::clone(&self.repair), period, Arc::clone(&self.sweep_wanted))
    }

    /// Creates the garbage collection job.
    pub(crate) fn collection(&self) -> GarbageCollection {
        GarbageCollection::new(self.context.clone(), Arc::clone(&self.sessions), Arc::clone(&self.collection_countdown))
    }

    /// Creates the job that expires and thins the history.
    pub(crate) fn history_upkeep(&self) -> HistoryUpkeep {
        HistoryUpkeep::new(self.context.clone(), Arc::clone(&self.figures), Arc::clone(&self.repair))
    }
}

struct SessionExpiry(Arc<LeaderState>);

#[async_trait]
impl Job for SessionExpiry {
    fn spec(&self) -> JobSpec {
        JobSpec::new("session expiry", EXPIRY_INTERVAL)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        self.0.expire_sessions().await.map(|()| EXPIRY_INTERVAL)
    }
}
