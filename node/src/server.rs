use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::BULK_MESSAGE_LIMIT_BYTES;
use cairn_proto::RateLimit;
use cairn_proto::security::{Acceptor, CredentialsError};
use cairn_proto::transport::{self, Services};
use cairn_proto::wire::chunks_server::ChunksServer;
use cairn_proto::wire::node_control_server::NodeControlServer;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::config::{Config, InvalidConfig};
use crate::connectors::Connectors;
use crate::devices::{Device, DeviceOptions};
use crate::fatal::FatalSignal;
use crate::guard::NodeGuard;
use crate::identity::IdentityError;
use crate::metrics::NodeMetricsHandle;
use crate::node::{Advertisement, Node};
use crate::node_directory::NodeDirectory;
use crate::rebuild::Peers;
use crate::registration::{JoinError, Registration};
use crate::relay::Relays;
use crate::scrub::Scrubbers;
use crate::service::{ChunkService, ControlService};
use crate::store::{Compression, MemoryShares, Store, StoreError, StoreOptions, WalSyncMode};
use crate::stores::{DeviceStore, Stores};

/// Maximum number of streams per connection. A client keeps one stream open for each file that it writes.
const STREAMS_PER_CONNECTION: u32 = 4_096;
/// Maximum time that a shutdown waits for in-flight requests. An unresponsive peer would otherwise block it
/// indefinitely.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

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
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The listen address.
        address: SocketAddr,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The RPC server stopped unexpectedly.
    #[error("the server failed: {0}")]
    Server(String),
    /// A fatal storage error occurred, so this process must not acknowledge further writes.
    #[error("the node stopped after a storage error: {0}; check the disk, then restart the node")]
    Disk(String),
}

/// Runs a node with the given write-ahead log sync mode until `shutdown` completes or a fatal error occurs.
pub async fn run_with(
    syncing: WalSyncMode,
    config: Config,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<(), RunError> {
    let running = RunningNode::start_with(syncing, config).await?;
    running.run_until(shutdown).await
}

/// A storage node that is serving requests.
pub struct RunningNode {
    address: SocketAddr,
    fatal: FatalSignal,
    vitals: NodeMetricsHandle,
    registration: Registration,
    stop: CancellationToken,
    server: JoinHandle<()>,
    scrub_task: JoinHandle<()>,
    release_task: JoinHandle<()>,
}

impl RunningNode {
    /// Opens the node directory and starts serving. The port is bound last, so the node is ready once it accepts
    /// connections.
    pub async fn start(config: Config) -> Result<Self, RunError> {
        Self::start_with(WalSyncMode::Synced, config).await
    }

    async fn start_with(syncing: WalSyncMode, config: Config) -> Result<Self, RunError> {
        config.check()?;
        let fatal = FatalSignal::new();
        let shares = MemoryShares::of(config.memory.as_u64());
        let opened = {
            let (config, fatal) = (config.clone(), fatal.clone());
            tokio::task::spawn_blocking(move || open(&config, shares, syncing, &fatal)).await
        };
        let (node_dir, stores) = opened.map_err(|error| RunError::Server(error.to_string()))??;
        let listening = |source| RunError::Listen { address: config.listen, source };
        let listener = TcpListener::bind(config.listen).await.map_err(listening)?;
        let address = listener.local_addr().map_err(listening)?;
        let advertisement = Advertisement {
            name: config.name.clone(),
            address: config.advertise.clone().unwrap_or_else(|| address.to_string()),
            locality: config.labels(),
        };
        let protection = config.protection()?;
        let connectors = Connectors::new(protection.as_ref());
        let relays = Relays::new(config.masters.clone(), connectors.clone());
        let peers = Peers::new(Arc::clone(&connectors.nodes));
        let stop = CancellationToken::new();
        let background = Arc::new(RateLimit::new(config.background_bandwidth.as_u64()));
        let scrubbers = Arc::new(Scrubbers::new(&stores, config.scrub_period, background, &stop));
        let idle_stores = Arc::clone(&stores);
        let signals = (fatal.clone(), stop.clone());
        let node =
            Node::new(node_dir, stores, advertisement, shares, (relays, peers), signals, Arc::clone(&scrubbers))?;
        let node = Arc::new(node);
        let (id, incarnation) = (node.id(), node.incarnation());
        tracing::info!(name = config.name, %id, %incarnation, %address, "node started");
        let door = protection.map(|protection| {
            let guard = NodeGuard::new(protection.takes_plaintext(), Arc::clone(&node.token_keys));
            protection.acceptor(Arc::new(guard))
        });
        let server = tokio::spawn(serve(listener, Arc::clone(&node), door, stop.clone()));
        let vitals = NodeMetricsHandle::new(Arc::clone(&node));
        let registration = Registration::new(node, connectors.masters, config.masters, config.planned_stop);
        let scrub_task = tokio::spawn(scrubbers.run());
        let release_task = tokio::spawn(idle_stores.release_idle_until(stop.clone()));
        Ok(Self { address, fatal, vitals, registration, stop, server, scrub_task, release_task })
    }

    /// Returns the address that the node listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns a handle for reading the node's metrics from within this process.
    pub fn metrics(&self) -> NodeMetricsHandle {
        self.vitals.clone()
    }

    /// Keeps the node registered until `shutdown` completes, then waits for in-flight requests.
    pub async fn run_until(mut self, shutdown: impl Future<Output = ()>) -> Result<(), RunError> {
        let ended = tokio::select! {
            cause = self.fatal.raised() => Err(RunError::Disk(cause)),
            error = self.registration.run() => Err(error.into()),
            outcome = &mut self.server => return Err(RunError::Server(describe_early_exit(outcome))),
            () = shutdown => Ok(()),
        };
        if ended.is_ok() {
            self.registration.leave().await;
        }
        self.stop.cancel();
        if let Err(error) = self.scrub_task.await {
            tracing::error!(%error, "the scrubber task failed");
        }
        if let Err(error) = self.release_task.await {
            tracing::error!(%error, "the task that releases idle segments failed");
        }
        match self.server.await {
            Ok(()) => ended,
            outcome => ended.and(Err(RunError::Server(describe_early_exit(outcome)))),
        }
    }
}

fn open(
    config: &Config,
    shares: MemoryShares,
    syncing: WalSyncMode,
    fatal: &FatalSignal,
) -> Result<(NodeDirectory, Arc<Stores>), RunError> {
    let places = DeviceOptions {
        devices: &config.devices,
        without: &config.without_devices,
        limit_bytes: config.limit.map(|limit| limit.as_u64()),
    };
    let node_dir = NodeDirectory::open(&config.dir, &config.name, &places)?;
    let shares = shares.divided_by(node_dir.devices().len());
    let open = |device| open_device(&node_dir, device, shares, (config.compression, syncing), fatal);
    let stores = node_dir.devices().iter().map(open).collect::<Result<_, _>>()?;
    Ok((node_dir, Arc::new(Stores::new(stores))))
}

fn open_device(
    node_dir: &NodeDirectory,
    device: &Device,
    shares: MemoryShares,
    (compression, syncing): (Compression, WalSyncMode),
    fatal: &FatalSignal,
) -> Result<DeviceStore, StoreError> {
    let options = StoreOptions {
        database: device.database(),
        staging: device.staging(),
        owner: format!("{} {}", node_dir.identity().node, node_dir.identity().incarnation),
        limit_bytes: device.limit_bytes(),
        shares,
        table_threshold_bytes: None,
        compression,
        syncing,
    };
    let fatal = if node_dir.devices().len() > 1 { fatal.for_device(device.name()) } else { fatal.clone() };
    let store = Arc::new(Store::open(&options, fatal)?);
    Ok(DeviceStore { device: device.name().to_owned(), store })
}

async fn serve(listener: TcpListener, node: Arc<Node>, door: Option<Acceptor>, stop: CancellationToken) {
    let chunks = ChunksServer::new(ChunkService::new(Arc::clone(&node))).message_limit(BULK_MESSAGE_LIMIT_BYTES);
    let control = NodeControlServer::new(ControlService::new(node));
    let services = Services::default()
        .with(chunks)
        .with(control)
        .with_acceptor(door)
        .with_liveness(transport::Liveness::NODE_CLIENTS);
    transport::serve_tcp(services, STREAMS_PER_CONNECTION, transport::tcp_incoming(listener), stop, SHUTDOWN_TIMEOUT)
        .await;
}

fn describe_early_exit(outcome: Result<(), tokio::task::JoinError>) -> String {
    match outcome {
        Ok(()) => "the server task exited unexpectedly".to_owned(),
        Err(error) => error.to_string(),
    }
}
