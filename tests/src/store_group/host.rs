use std::fmt;
use std::future::pending;
use std::sync::Arc;

use cairn_master::NodeTiming;
use cairn_master::RepairSettings;
use cairn_master::Score;
use cairn_master::Settings;
use cairn_master::clock::Clock;
use cairn_master::store::{LogLimits, ReplicatedStore, StoreOptions};
use cairn_master::{Master, TimingConfig};
use cairn_proto::wire::ClusterSettings;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::WAIT_TIMEOUT;
use super::service::{ServiceVariant, Services};
use crate::network::{Network, Peer};

/// A running master and its runtime.
pub(super) struct Host {
    pub(super) runtime: Runtime,
    pub(super) master_tasks: RunningMaster,
}

/// The store and server task of a running master.
pub(super) struct RunningMaster {
    pub(super) store: Arc<ReplicatedStore>,
    serving: JoinHandle<()>,
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("store", &self.master_tasks.store.master_id()).finish_non_exhaustive()
    }
}

/// Opens a master and runs it until the current runtime shuts down.
pub(super) async fn boot(
    options: StoreOptions,
    clock: Arc<dyn Clock>,
    limits: LogLimits,
    network: Network,
    service: ServiceVariant,
) -> RunningMaster {
    let (place, address) = (Peer::Master(options.master), options.address.clone());
    let opened = Master::open_with(options, limits, clock, settings()).await;
    let master = opened.unwrap_or_else(|error| panic!("{place:?}: {error}"));
    let (store, served) = (Arc::clone(master.store()), Arc::clone(master.store()));
    let serving = tokio::spawn(async move {
        let serve = |routes, stop| async move {
            network.serve(place, &address, Services::new(service, routes, served), stop).await;
            Ok(())
        };
        let ended = master.run(serve, pending()).await;
        panic!("{place:?} exited unexpectedly: {ended:?}");
    });
    RunningMaster { store, serving }
}

/// Returns the settings of a master with the default timing configuration.
fn settings() -> Settings {
    let timing = TimingConfig::default();
    Settings {
        cluster: ClusterSettings::default(),
        score: Score::default(),
        datacenter_labels: Vec::new(),
        session_heartbeat: timing.session_heartbeat,
        session_timeout: timing.session_timeout,
        open_file_timeout: timing.open_file_timeout,
        nodes: NodeTiming { heartbeat: timing.node_heartbeat, suspect: timing.node_suspect, dead: timing.node_dead },
        orphan_sweep_period: timing.orphan_sweep_period,
        nodes_require_tokens: false,
        file_system: None,
        repair: RepairSettings { bytes_per_second: 0, score: Score::default() },
    }
}

impl Host {
    /// Aborts all tasks of the master and waits until its databases are closed.
    pub(super) fn shut_down(self) {
        let Self { runtime, master_tasks: RunningMaster { store, serving } } = self;
        assert!(!serving.is_finished(), "a master exited unexpectedly");
        let closed = store.closed();
        runtime.shutdown_timeout(WAIT_TIMEOUT);
        drop(store);
        let waiting = Builder::new_current_thread().enable_time().build().expect("failed to create a runtime");
        waiting.block_on(async {
            for mut closed in closed {
                let closing = async { while closed.changed().await.is_ok() {} };
                timeout(WAIT_TIMEOUT, closing)
                    .await
                    .expect("timed out waiting for a crashed master's database to close");
            }
        });
    }
}
