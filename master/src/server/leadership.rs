//! Starts and stops serving as this master acquires and loses the leader lease.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use cairn_proto::Refusal;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::clock::WallClock;
use crate::cluster::cluster_settings::{initialize_settings, log_config_conflicts};
use crate::server::backup_reports::BackupReports;
use crate::server::clock_probe::ClockProbe;
use crate::server::leader_state::{Dependencies, LeaderState, Settings};
use crate::server::link_monitor::LinkProbing;
use crate::state::cluster_clock::ClusterClock;
use crate::state::failure::Failure;
use crate::state::format::raise_to_oldest_format;
use crate::state::job::JobRunner;
use crate::state::ledger::Ledger;
use crate::store::{Epoch, LeaderStatus};

/// Delay before retrying a failed load of the leader state.
const LOAD_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Holder of the [`LeaderState`] while this master is elected.
pub(crate) struct Leadership {
    dependencies: Dependencies,
    settings: Settings,
    leader_status: watch::Receiver<LeaderStatus>,
    leader: ArcSwapOption<LeaderState>,
    clock_probe: ClockProbe,
    link_probing: Option<LinkProbing>,
    /// The number of voters that the status requires for full redundancy.
    pub(super) expected_masters: AtomicU32,
    pub(super) backup_reports: BackupReports,
}

/// The epoch and background jobs of one period as the elected master.
struct ServingTerm {
    epoch: Epoch,
    jobs: JobRunner,
}

impl Leadership {
    /// Creates the tracker. The master serves no requests until [`Self::follow`] runs.
    pub(crate) fn new(dependencies: Dependencies, settings: Settings) -> Self {
        let leader_status = dependencies.store.leader_status();
        Self {
            dependencies,
            settings,
            leader_status,
            leader: ArcSwapOption::empty(),
            clock_probe: ClockProbe::default(),
            link_probing: None,
            expected_masters: AtomicU32::new(0),
            backup_reports: BackupReports::default(),
        }
    }

    /// Compares this master's clock with those that `clock_probe` reads.
    pub(super) fn with_clock_probe(self, clock_probe: ClockProbe) -> Self {
        Self { clock_probe, ..self }
    }

    /// Probes the links between the hosts while this master is elected.
    pub(super) fn with_link_probing(self, probing: LinkProbing) -> Self {
        Self { link_probing: Some(probing), ..self }
    }

    /// Returns the leader state. Fails with `NotElected` without a valid lease, and with `NotReady` while the state is
    /// loading.
    pub(crate) fn leader(&self) -> Result<Arc<LeaderState>, Refusal> {
        let now = self.dependencies.clock.now();
        let leader_status = self.leader_status.borrow().clone();
        let Some(epoch) = leader_status.epoch_at(now) else {
            // A client may know only this master.
            let elected = other_elected_address(&leader_status).or_else(|| self.dependencies.store.referral());
            return Err(Refusal::NotElected { elected: elected.unwrap_or_default() });
        };
        match self.leader.load_full() {
            Some(leader) if leader.epoch() == epoch => Ok(leader),
            _ => Err(Refusal::NotReady { why: "just elected; still loading the state".to_owned() }),
        }
    }

    /// Returns the address of the elected master if that is another one, or else of a master that may know it.
    pub(crate) fn other_elected_master(&self) -> Option<String> {
        let elected = other_elected_address(&self.leader_status.borrow());
        elected.or_else(|| self.dependencies.store.referral())
    }

    /// Returns the cluster's date if this master is elected, and otherwise its own wall clock.
    pub(crate) fn date_ms(&self) -> u64 {
        self.leader().map_or_else(|_| self.dependencies.clock.unix_ms(), |leader| leader.context.clock.unix_ms())
    }

    /// Returns the store, clock and node client that the leader state uses.
    pub(crate) fn dependencies(&self) -> &Dependencies {
        &self.dependencies
    }

    /// Starts and ends serving terms until `stop` is cancelled. Also logs configured values that conflict with the
    /// cluster settings.
    pub(crate) async fn follow(&self, stop: CancellationToken) {
        let telling = log_config_conflicts(Arc::clone(&self.dependencies.store), &self.settings.cluster);
        tokio::join!(self.run_terms(&stop), stop.run_until_cancelled(telling));
    }

    async fn run_terms(&self, stop: &CancellationToken) {
        let mut leader_status = self.leader_status.clone();
        let mut term: Option<ServingTerm> = None;
        loop {
            let elected = match *leader_status.borrow_and_update() {
                LeaderStatus::Elected { epoch, .. } => Some(epoch),
                LeaderStatus::Following { .. } => None,
            };
            if term.as_ref().map(|term| term.epoch) != elected {
                self.end(term.take()).await;
                if let Some(epoch) = elected {
                    term = stop.run_until_cancelled(self.begin(epoch)).await.flatten();
                }
            }
            let loaded = elected.is_none() || term.is_some();
            tokio::select! {
                () = stop.cancelled() => break,
                changed = leader_status.changed() => if changed.is_err() { break },
                () = tokio::time::sleep(LOAD_RETRY_DELAY), if !loaded => {}
            }
        }
        self.end(term).await;
    }

    async fn load(&self, epoch: Epoch) -> Result<LeaderState, Failure> {
        let ledger = Ledger::new(Arc::clone(&self.dependencies.store), epoch);
        raise_to_oldest_format(&ledger).await?;
        initialize_settings(&ledger, &self.settings.cluster).await?;
        let Dependencies { store, clock, .. } = self.dependencies.clone();
        let samples = self.clock_probe.sample(Some(clock.as_ref())).await;
        let clock = Arc::new(ClusterClock::start(store, epoch, clock, samples).await?);
        LeaderState::load(&self.dependencies, epoch, clock, self.settings.clone())
    }

    async fn begin(&self, epoch: Epoch) -> Option<ServingTerm> {
        match self.load(epoch).await {
            Ok(leader) => {
                let leader = Arc::new(leader);
                let mut jobs = leader.start_jobs();
                jobs.start(self.clock_probe.clone().job(Arc::clone(&leader.context.clock)));
                if let Some(probing) = self.link_probing.clone() {
                    jobs.start(probing.job(Arc::clone(&leader.links), Arc::clone(&leader.nodes)));
                }
                self.leader.store(Some(leader));
                tracing::info!(%epoch, "this master is elected and serving");
                Some(ServingTerm { epoch, jobs })
            }
            Err(error) => {
                tracing::error!(%epoch, %error, "this master is elected but cannot load the state; retrying");
                None
            }
        }
    }

    async fn end(&self, term: Option<ServingTerm>) {
        self.leader.store(None);
        if let Some(term) = term {
            // Commands still in flight carry the old epoch. Each either applies before the lease is acquired again, so
            // that the next term sees it, or never applies.
            term.jobs.stop().await;
            tracing::info!(epoch = %term.epoch, "this master is no longer elected");
        }
    }
}

fn other_elected_address(leader_status: &LeaderStatus) -> Option<String> {
    match leader_status {
        LeaderStatus::Following { elected } => elected.clone(),
        LeaderStatus::Elected { .. } => None,
    }
}
