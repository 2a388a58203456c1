//! Runs the daemons of a host independently of each other, and stops them in order.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use cairn_daemon::process::{DAEMON_STOP_TIMEOUT, notify_ready};
use cairn_proto::wire::StatusScope;
use cairn_report::Failure;
use futures_util::future::{join, join_all};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::daemon::{DISK_POLL_INTERVAL, Daemon, Launcher, wait_until_unmounted};
use crate::disk::MASTER_DIR;
use crate::failure::ServerFailure;
use crate::faults::FaultSlot;
use crate::host::Port;
use crate::master::Master;
use crate::master_ports::MasterPorts;
use crate::membership::Views;
use crate::retry::ProblemLog;
use crate::state::ServerState;
use crate::{backups, daemon_config, file_backups, foreign_hosts, own_address, upkeep};

/// Maximum delay of the server's start notification. It is well below systemd's timeout, which would stop all daemons.
const START_TIMEOUT: Duration = Duration::from_secs(40);
/// Interval between checks of whether the nodes of new disks have registered.
const REGISTRATION_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between checks of a detected address.
const ADDRESS_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Runs all daemons until `stop`. The gateway stops first, so that it can finish its writes. The nodes stop next, while
/// they can still announce their planned stop to the master.
pub(crate) async fn run(
    state: &ServerState,
    launcher: &Launcher,
    stop: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let [gateway_started, stop_gateway, stop_nodes, stop_master] = std::array::from_fn(|_| CancellationToken::new());
    let views = Views::default();
    let ports = MasterPorts::new(&state.host, &views);
    let background = async {
        let labels = join_all(state.disks.keys().map(|number| keep_label_current(state, *number)));
        let mut errors = Vec::new();
        tokio::select! {
            () = stop => {}
            change = wait_for_new_address(state) => errors.push(change),
            ((), ()) = Box::pin(join(upkeep::run(state, &views, &launcher.output), ports.forward())) => {}
            _ = labels => {}
            () = Box::pin(file_backups::run(state, &launcher.program)) => {}
            () = Box::pin(foreign_hosts::run(state, &views)) => {}
            ((), ()) = Box::pin(join(report_start(state, &gateway_started), backups::run(state, &views))) => {}
        }
        tracing::info!("stopping the daemons");
        stop_gateway.cancel();
        errors
    };
    let gateway = async {
        let daemon = state.host.config.s3.then_some(Gateway { state, started: &gateway_started });
        let results = supervise_all(launcher, daemon, &stop_gateway).await;
        stop_nodes.cancel();
        results
    };
    let nodes = async {
        let drive_recorded = &watch::Sender::new(());
        let nodes = state.disks.keys().map(|&number| Node { state, number, drive_recorded });
        let results = supervise_all(launcher, nodes, &stop_nodes).await;
        stop_master.cancel();
        results
    };
    let masters = state.disks.keys().map(|number| Master::new(state, &views, &ports, *number));
    let (background, gateway, nodes, master) =
        tokio::join!(background, gateway, nodes, supervise_all(launcher, masters, &stop_master));
    let errors = [background, gateway, nodes, master].concat();
    if errors.is_empty() { Ok(()) } else { Err(ServerFailure::Daemon(errors.join("; ")).into()) }
}

/// Returns once a single host has lost its detected address, or has gained its first. Even its own clients reach the
/// nodes only at that address, so the service manager must start it again.
async fn wait_for_new_address(state: &ServerState) -> String {
    if !state.host.is_detected {
        return std::future::pending().await;
    }
    loop {
        sleep(ADDRESS_POLL_INTERVAL).await;
        let address = own_address::choose(Some(&state.record.borrow()));
        if address != state.host.name {
            return format!(
                "this host's address has changed from {} to {address}; restart the server",
                state.host.name
            );
        }
    }
}

/// Notifies the service manager once the gateway listens and the masters know the nodes of all new disks.
async fn report_start(state: &ServerState, gateway_started: &CancellationToken) {
    let started = async {
        if state.host.config.s3 {
            gateway_started.cancelled().await;
        }
        while !state.new_disks.is_empty() && !are_new_disks_registered(state).await {
            sleep(REGISTRATION_POLL_INTERVAL).await;
        }
    };
    if timeout(START_TIMEOUT, started).await.is_err() {
        tracing::warn!("the gateway or the node of a new disk is still starting; check its log lines and cairn status");
    }
    notify_ready();
}

async fn are_new_disks_registered(state: &ServerState) -> bool {
    // `upkeep` reports an unreachable cluster.
    let Ok(status) = state.client.status_for(StatusScope::Health).await else { return false };
    state.new_disks.iter().all(|number| {
        let address = state.host.address(&state.host.name, Port::Node(*number));
        status.nodes.iter().any(|node| node.address == address)
    })
}

/// Runs `daemons` until `stop`, and returns the errors in stopping them.
async fn supervise_all<D: Daemon>(
    launcher: &Launcher,
    daemons: impl IntoIterator<Item = D>,
    stop: &CancellationToken,
) -> Vec<String> {
    let results = join_all(daemons.into_iter().map(|daemon| launcher.supervise(daemon, stop))).await;
    stop.cancelled().await;
    results.into_iter().filter_map(Result::err).map(|failure| failure.to_string()).collect()
}

/// Copies each version of the host's record to one disk, as soon as that disk is usable. Never returns.
async fn keep_label_current(state: &ServerState, number: u16) {
    let (mut record, mut problems) = (state.record.subscribe(), ProblemLog::default());
    loop {
        // The node's supervisor reports an unusable disk.
        if let Ok(disk) = state.usable_disk(number).await {
            let label = record.borrow_and_update().label(number);
            match disk.update_label(label).await {
                Ok(()) => {
                    record.changed().await.expect("`state` owns the sender");
                    continue;
                }
                Err(failure) => problems.warn(failure),
            }
        }
        sleep(DISK_POLL_INTERVAL).await;
    }
}

struct Node<'a> {
    state: &'a ServerState,
    number: u16,
    /// Notified when the drive of any disk was recorded, which can outdate the labels of the other nodes.
    drive_recorded: &'a watch::Sender<()>,
}

impl Daemon for Node<'_> {
    const COMMAND: &'static str = "node";

    fn name(&self) -> String {
        format!("disk{}", self.number)
    }

    fn fault(&self) -> FaultSlot<'_> {
        self.state.faults.of(&self.state.disks[&self.number])
    }

    async fn prepare(&self) -> Result<PathBuf, Failure> {
        let disk = self.state.usable_disk(self.number).await.inspect_err(|_| self.state.drives.forget(self.number))?;
        let name = self.state.record.borrow().node_name(self.number);
        let drive = self.state.drives.record(self.number, &disk.drive().await?);
        self.drive_recorded.send_replace(());
        self.state.started.notify_one();
        let pool = self.state.host.config.pool_of(&disk.path);
        let config = daemon_config::node(&self.state.host, &disk.root(), self.number, &name, drive, pool);
        Ok(disk.write_config(Self::COMMAND, config.to_string()).await?)
    }

    fn http(&self) -> String {
        self.state.host.listen(Port::NodeHttp(self.number)).to_string()
    }

    /// A master moves without a restart of the node, so the node looks for its directory. Only a node that fails with
    /// the disk makes the masters replace that master.
    fn arguments(&self) -> Vec<OsString> {
        let config = &self.state.host.config;
        if !config.disk_sleep {
            return Vec::new();
        }
        let master = self.state.disks[&self.number].root().join(MASTER_DIR);
        let interval = config.disk_probe_interval.map(|time| format!("--disk-probe-interval={}s", time.as_secs()));
        let flags = interval.as_deref().into_iter().chain(["--disk-sleep", "--awake-with"]);
        flags.map(OsString::from).chain([master.into_os_string()]).collect()
    }

    fn stop_timeout(&self) -> Duration {
        DAEMON_STOP_TIMEOUT + self.state.host.config.wake_time()
    }

    async fn monitor(&self, config: PathBuf) -> Failure {
        let relabelled = async {
            let mut recorded = self.drive_recorded.subscribe();
            while !self.state.drives.has_outdated_label(self.number) {
                recorded.changed().await.expect("`run` owns the sender");
            }
        };
        tokio::select! {
            failure = wait_until_unmounted(&self.state.disks[&self.number], config) => failure,
            () = relabelled => ServerFailure::Daemon("another directory is now on the same disk".to_owned()).into(),
        }
    }
}

struct Gateway<'a> {
    state: &'a ServerState,
    started: &'a CancellationToken,
}

impl Daemon for Gateway<'_> {
    const COMMAND: &'static str = "s3";

    fn name(&self) -> String {
        Self::COMMAND.to_owned()
    }

    fn fault(&self) -> FaultSlot<'_> {
        self.state.faults.of(Self::COMMAND)
    }

    /// Writes the configuration to the first disk that works.
    async fn prepare(&self) -> Result<PathBuf, Failure> {
        let (config, mut errors) = (daemon_config::gateway(&self.state.host), Vec::new());
        for number in self.state.disks.keys() {
            match async { self.state.usable_disk(*number).await?.write_config(Self::COMMAND, config.to_string()).await }
                .await
            {
                Ok(path) => return Ok(path),
                Err(failure) => errors.push(failure.to_string()),
            }
        }
        Err(ServerFailure::Disk(errors.join("; ")).into())
    }

    fn http(&self) -> String {
        daemon_config::gateway(&self.state.host)["http"].as_str().expect("the start has checked the type").to_owned()
    }

    async fn monitor(&self, _: PathBuf) -> Failure {
        std::future::pending().await
    }

    fn start_token(&self) -> Option<CancellationToken> {
        Some(self.started.clone())
    }
}
