use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::BULK_MESSAGE_LIMIT_BYTES;
use cairn_proto::RateLimit;
use cairn_proto::ids::BootId;
use cairn_proto::security::CredentialsError;
use cairn_proto::transport::{self, LinkProber, Services};
use cairn_proto::wire::chunk_batches_server::ChunkBatchesServer;
use cairn_proto::wire::chunk_recoding_server::ChunkRecodingServer;
use cairn_proto::wire::chunks_server::ChunksServer;
use cairn_proto::wire::links_server::LinksServer;
use cairn_proto::wire::node_control_server::NodeControlServer;
use futures_util::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::config::{Config, InvalidConfig};
use crate::connectors::Connectors;
use crate::devices::{DeviceOptions, describe_hang};
use crate::disk_sleep::DiskSleep;
use crate::guard::NodeGuard;
use crate::identity::IdentityError;
use crate::metrics::NodeMetricsHandle;
use crate::node::{Advertisement, Node};
use crate::node_directory::{NodeDirectory, StartingDevice};
use crate::rebuild::Peers;
use crate::registration::{JoinError, Registration};
use crate::relay::Relays;
use crate::scrub::Scrubbers;
use crate::service::{BatchService, ChunkService, ControlService, RecodingService};
use crate::store::{MemoryShares, StoreError, WalSyncMode};
use crate::supervisor::Supervisor;

/// Maximum number of streams per connection. A client keeps one stream open for each file that it writes.
const STREAMS_PER_CONNECTION: u32 = 4_096;
/// Maximum time that a shutdown waits for in-flight requests. An unresponsive peer would otherwise block it
/// indefinitely.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum time to validate and lock the directories at startup.
const OPEN_DIRECTORY_TIMEOUT: Duration = Duration::from_mins(1);

/// The reason a node failed to start or stopped unexpectedly.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// The credentials cannot be loaded.
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    /// The node directory or a device cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The store cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The node cannot join the cluster.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The node cannot bind its listen address.
    #[error("cannot listen on {address}: {source}{}", cairn_proto::transport::listen_advice(.source))]
    Listen {
        /// The listen address.
        address: SocketAddr,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The RPC server stopped unexpectedly.
    #[error("the server failed: {0}")]
    Server(String),
    /// The node's last device has failed, or the disk of the node directory hangs at startup.
    #[error("the node stopped after a storage error: {0}; check the disk, then restart the node")]
    Disk(String),
}

/// Runs a node with the given write-ahead log sync mode until `shutdown` completes or a fatal error occurs.
pub async fn run_with(
    syncing: WalSyncMode,
    config: Config,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<(), RunError> {
    let running = RunningNode::start_with(syncing, config, None).await?;
    running.run_until(shutdown).await
}

/// A storage node that is serving requests.
pub struct RunningNode {
    supervisor: Supervisor,
    serving: Serving,
}

/// The tasks of a node that use its devices.
struct Serving {
    boot: BootId,
    address: SocketAddr,
    vitals: NodeMetricsHandle,
    registration: Registration,
    stop: CancellationToken,
    server: JoinHandle<()>,
    _duplicate_removal: AbortOnDropHandle<()>,
}

impl RunningNode {
    /// Opens the node directory and starts serving. The port is bound last, so the node is ready once it accepts
    /// connections.
    pub async fn start(config: Config) -> Result<Self, RunError> {
        Self::start_with(WalSyncMode::Synced, config, None).await
    }

    /// Like [`Self::start`], for a node whose disks may sleep.
    #[doc(hidden)]
    pub async fn start_with_disk_sleep(config: Config, sleep: Option<DiskSleep>) -> Result<Self, RunError> {
        Self::start_with(WalSyncMode::Synced, config, sleep).await
    }

    /// An `async fn` would be compiled as part of the command line, which is optimized less.
    fn start_with(
        syncing: WalSyncMode,
        config: Config,
        sleep: Option<DiskSleep>,
    ) -> BoxFuture<'static, Result<Self, RunError>> {
        Box::pin(async move {
            config.check()?;
            let (node_dir, devices) = open_directory(&config).await?;
            let background = Arc::new(RateLimit::new(config.background_bandwidth.as_u64()));
            let scrubbers = Arc::new(Scrubbers::new(config.scrub_period, sleep.is_none(), background));
            let mut supervisor =
                Supervisor::start(&config, syncing, sleep, &node_dir, devices, Arc::clone(&scrubbers))?;
            match Serving::start(config, node_dir, &mut supervisor, scrubbers).await {
                Ok(serving) => Ok(Self { supervisor, serving }),
                Err(error) => {
                    // The stores have resumed their chunks, each of which keeps the boot that began it.
                    supervisor.suspend_writes(BootId::generate()).await;
                    supervisor.stop().await;
                    Err(error)
                }
            }
        })
    }

    /// Returns the address that the node listens on.
    pub fn address(&self) -> SocketAddr {
        self.serving.address
    }

    /// Returns a handle for reading the node's metrics from within this process.
    pub fn metrics(&self) -> NodeMetricsHandle {
        self.serving.vitals.clone()
    }

    /// Keeps the node registered until `shutdown` completes, then waits for in-flight requests.
    pub async fn run_until(self, shutdown: impl Future<Output = ()>) -> Result<(), RunError> {
        let boot = self.serving.boot;
        let ended = self.serving.run_until(&self.supervisor, shutdown).await;
        self.supervisor.suspend_writes(boot).await;
        self.supervisor.stop().await;
        ended
    }
}

impl Serving {
    async fn start(
        config: Config,
        node_dir: NodeDirectory,
        supervisor: &mut Supervisor,
        scrubbers: Arc<Scrubbers>,
    ) -> Result<Self, RunError> {
        supervisor.wait_for_stores().await?;
        let listening = |source| RunError::Listen { address: config.listen, source };
        let listener = TcpListener::bind(config.listen).await.map_err(listening)?;
        let address = listener.local_addr().map_err(listening)?;
        let advertisement = Advertisement {
            name: config.name.clone(),
            address: config.advertise.clone().unwrap_or_else(|| address.to_string()),
            locality: config.labels(),
            pool: config.pool,
        };
        let protection = config.protection()?;
        let connectors = Connectors::new(protection.as_ref());
        let relays = Relays::new(config.masters.clone(), connectors.clone());
        let peers = Peers::new(Arc::clone(&connectors.nodes));
        let stop = CancellationToken::new();
        let (devices, shares) = (Arc::clone(supervisor.devices()), MemoryShares::of(config.memory.as_u64()));
        let removal = Arc::clone(&devices).remove_duplicates_when_found(Arc::clone(scrubbers.background()));
        let node =
            Node::new(node_dir, devices, advertisement, shares, (relays, peers), stop.clone(), scrubbers).await?;
        let node = Arc::new(node);
        let (id, incarnation, boot) = (node.id(), node.incarnation(), node.admission.boot());
        tracing::info!(name = config.name, %id, %incarnation, %address, "node started");
        let acceptor = protection.map(|protection| {
            let guard = NodeGuard::new(protection.takes_plaintext(), &node);
            protection.acceptor(Arc::new(guard))
        });
        let prober = LinkProber::new(Arc::clone(&connectors.masters), connectors.nodes);
        let admission = Services::default().with_acceptor(acceptor).with_local_admission(config.local_admission());
        let server = cairn_proto::spawn(serve(listener, Arc::clone(&node), prober, admission, stop.clone()));
        let vitals = NodeMetricsHandle::new(Arc::clone(&node));
        let registration = Registration::new(node, connectors.masters, config.masters, config.planned_stop).await;
        let removal = AbortOnDropHandle::new(cairn_proto::spawn(removal));
        Ok(Self { boot, address, vitals, registration, stop, server, _duplicate_removal: removal })
    }

    async fn run_until(mut self, supervisor: &Supervisor, shutdown: impl Future<Output = ()>) -> Result<(), RunError> {
        let ended = tokio::select! {
            cause = supervisor.devices().all_offline() => Err(RunError::Disk(cause)),
            error = self.registration.run() => Err(error.into()),
            outcome = &mut self.server => return Err(RunError::Server(describe_early_exit(outcome))),
            () = shutdown => Ok(()),
        };
        if ended.is_ok() {
            self.registration.leave().await;
        }
        self.stop.cancel();
        match self.server.await {
            Ok(()) => ended,
            outcome => ended.and(Err(RunError::Server(describe_early_exit(outcome)))),
        }
    }
}

/// Opens the node directory on a thread of its own, which is abandoned if the disk hangs.
async fn open_directory(config: &Config) -> Result<(NodeDirectory, Vec<StartingDevice>), RunError> {
    let hung = RunError::Disk(format!("{}: {}", config.dir.display(), describe_hang(OPEN_DIRECTORY_TIMEOUT)));
    let (config, (sender, opened)) = (config.clone(), oneshot::channel());
    let open = move || {
        let options = DeviceOptions {
            devices: &config.devices,
            without: &config.without_devices,
            limit_bytes: config.limit.map(|limit| limit.as_u64()),
        };
        // The start may have timed out.
        let _ = sender.send(NodeDirectory::open_with_failed_devices(&config.dir, &config.name, &options));
    };
    std::thread::Builder::new().spawn(open).map_err(|error| RunError::Server(error.to_string()))?;
    let opened = tokio::time::timeout(OPEN_DIRECTORY_TIMEOUT, opened).await.map_err(|_| hung)?;
    Ok(opened.map_err(|error| RunError::Server(error.to_string()))??)
}

async fn serve(
    listener: TcpListener,
    node: Arc<Node>,
    prober: LinkProber,
    admission: Services,
    stop: CancellationToken,
) {
    let chunks = ChunksServer::new(ChunkService::new(Arc::clone(&node))).message_limit(BULK_MESSAGE_LIMIT_BYTES);
    let batches = ChunkBatchesServer::new(BatchService::new(Arc::clone(&node))).message_limit(BULK_MESSAGE_LIMIT_BYTES);
    let recoding = ChunkRecodingServer::new(RecodingService::new(Arc::clone(&node)));
    let control = NodeControlServer::new(ControlService::new(node));
    let services = admission
        .with(chunks)
        .with(batches)
        .with(recoding)
        .with(control)
        .with(LinksServer::new(prober))
        .with_liveness(transport::Liveness::NODE_CLIENTS);
    let incoming = transport::tcp_incoming(listener);
    transport::serve_tcp(services, STREAMS_PER_CONNECTION, incoming, stop, SHUTDOWN_TIMEOUT).await;
}

fn describe_early_exit(outcome: Result<(), tokio::task::JoinError>) -> String {
    match outcome {
        Ok(()) => "the server task exited unexpectedly".to_owned(),
        Err(error) => error.to_string(),
    }
}
