//! Starts and stops serving as this master acquires and loses the leader lease.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use cairn_proto::Refusal;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::cluster::cluster_settings::{initialize_settings, log_config_conflicts};
use crate::server::leader_state::{Dependencies, LeaderState, Settings};
use crate::state::failure::Failure;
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
    /// The number of voters that the status requires for full redundancy.
    pub(super) expected_masters: AtomicU32,
}

/// The epoch and background tasks of one period as the elected master.
struct ServingTerm {
    epoch: Epoch,
    stop: CancellationToken,
    tasks: JoinSet<()>,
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
            expected_masters: AtomicU32::new(0),
        }
    }

    /// Returns the leader state. Fails with `NotElected` without a valid lease, and with `NotReady` while the state is
    /// loading.
    pub(crate) fn leader(&self) -> Result<Arc<LeaderState>, Refusal> {
        let now = self.dependencies.clock.now();
        let leader_status = self.leader_status.borrow().clone();
        let Some(epoch) = leader_status.epoch_at(now) else {
            return Err(Refusal::NotElected { elected: other_elected_address(&leader_status).unwrap_or_default() });
        };
        match self.leader.load_full() {
            Some(leader) if leader.epoch() == epoch => Ok(leader),
            _ => Err(Refusal::NotReady { why: "just elected; still loading the state".to_owned() }),
        }
    }

    /// Returns the address of the elected master, unless this master is elected or the address is unknown.
    pub(crate) fn other_elected_master(&self) -> Option<String> {
        other_elected_address(&self.leader_status.borrow())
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
        initialize_settings(&Ledger::new(Arc::clone(&self.dependencies.store), epoch), &self.settings.cluster).await?;
        LeaderState::load(&self.dependencies, epoch, self.settings.clone())
    }

    async fn begin(&self, epoch: Epoch) -> Option<ServingTerm> {
        match self.load(epoch).await {
            Ok(leader) => {
                let (leader, stop) = (Arc::new(leader), CancellationToken::new());
                let tasks = leader.start(&stop);
                self.leader.store(Some(leader));
                tracing::info!(%epoch, "this master is elected and serving");
                Some(ServingTerm { epoch, stop, tasks })
            }
            Err(error) => {
                tracing::error!(%epoch, %error, "this master is elected but cannot load the state; retrying");
                None
            }
        }
    }

    async fn end(&self, term: Option<ServingTerm>) {
        self.leader.store(None);
        if let Some(mut term) = term {
            term.stop.cancel();
            // Commands still in flight carry the old epoch. Each either applies before the lease is acquired again, so
            // that the next term sees it, or never applies.
            term.tasks.shutdown().await;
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
