use std::io::{self, BufRead, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::{BootId, IncarnationId, NodeId};
use cairn_proto::transport::{Connector, Liveness, Services, TcpConnector, channel, serve, tcp_incoming};
use cairn_proto::wire::chunk_batches_server::{ChunkBatches, ChunkBatchesServer};
use cairn_proto::wire::node_control_server::{NodeControl, NodeControlServer};
use cairn_proto::wire::registry_client::RegistryClient;
use cairn_proto::{StatsVersions, wire};
use futures_util::{StreamExt, TryStreamExt, stream};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, async_trait};

use crate::simulated_files::Inventory;

/// Maximum number of nodes that join concurrently.
const MAX_CONCURRENT_JOINS: usize = 32;
/// Maximum number of join attempts per node.
const MAX_JOIN_ATTEMPTS: u32 = 100;
const JOIN_RETRY_DELAY: Duration = Duration::from_millis(100);
const STREAMS_PER_CONNECTION: u32 = 1024;

/// A failure of the node simulator.
#[derive(Debug, thiserror::Error)]
pub enum SimulationError {
    /// A socket could not be opened, or a standard stream was closed.
    #[error(transparent)]
    System(#[from] io::Error),
    /// The master's address is invalid.
    #[error("{0}")]
    Address(String),
    /// The master rejected a node's join request.
    #[error("a node cannot join: {0}")]
    Join(#[from] Box<Status>),
}

/// Simulates `nodes` nodes that join `master` and respond to its heartbeats, each on its own socket.
///
/// For each line on standard input, prints the number of heartbeats so far. Returns when standard input closes.
pub fn simulate_nodes(nodes: u32, master: &str) -> Result<(), SimulationError> {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).map_err(io::Error::from)?;
    setrlimit(Resource::RLIMIT_NOFILE, most, most).map_err(io::Error::from)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let beats = Arc::new(AtomicU64::new(0));
    let connector: &dyn Connector = &TcpConnector;
    let channel = runtime.block_on(async { channel(connector, master, Liveness::STANDARD) });
    let channel = channel.map_err(|error| SimulationError::Address(error.to_string()))?;
    let counted = Arc::clone(&beats);
    let joining = runtime.spawn(async move {
        let starting = stream::iter(0..nodes).map(|number| {
            let (beats, channel) = (Arc::clone(&counted), channel.clone());
            async move { SimulatedNode::start(info(number), beats, channel).await.map(drop) }
        });
        starting.buffer_unordered(MAX_CONCURRENT_JOINS).try_collect::<()>().await
    });
    for line in io::stdin().lock().lines() {
        line?;
        let answered = beats.load(Ordering::Relaxed);
        if joining.is_finished() && answered == 0 {
            break;
        }
        writeln!(io::stdout(), "{answered}")?;
    }
    if joining.is_finished() { runtime.block_on(joining).map_err(io::Error::other)? } else { Ok(()) }
}

impl SimulatedNode {
    /// Starts a node whose only failure domain is its host.
    pub(super) async fn start_on_own_host(number: u32, master: Channel) -> Result<Self, SimulationError> {
        let mut info = info(number);
        info.locality.retain(|label| label.key == "host");
        Self::start(info, Arc::default(), master).await
    }

    async fn start(info: wire::NodeInfo, beats: Arc<AtomicU64>, master: Channel) -> Result<Self, SimulationError> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let info = wire::NodeInfo { address: listener.local_addr()?.to_string(), ..info };
        let joining = wire::JoinRequest { cluster: Bytes::new(), node: Some(info.clone()), seen: None };
        let stop = CancellationToken::new();
        let node = Self { info, inventory: Arc::default(), stop: stop.clone(), beats, versions: Arc::default() };
        let services =
            Services::default().with(NodeControlServer::new(node.clone())).with(ChunkBatchesServer::new(node.clone()));
        tokio::spawn(serve(services, STREAMS_PER_CONNECTION, tcp_incoming(listener), stop, Duration::ZERO));
        let mut registry = RegistryClient::new(master);
        for _ in 1..MAX_JOIN_ATTEMPTS {
            if registry.join(joining.clone()).await.is_ok() {
                return Ok(node);
            }
            tokio::time::sleep(JOIN_RETRY_DELAY).await;
        }
        registry.join(joining).await.map(|_| node).map_err(|status| Box::new(status).into())
    }
}

fn info(number: u32) -> wire::NodeInfo {
    let label = |key: &str, value: String| wire::Label { key: key.to_owned(), value };
    wire::NodeInfo {
        id: NodeId::generate().to_wire(),
        incarnation: IncarnationId::generate().to_wire(),
        boot: BootId::generate().to_wire(),
        name: format!("node-{number}"),
        program: cairn_proto::VERSION.to_owned(),
        locality: vec![
            label("datacenter", format!("dc-{}", number % 4)),
            label("rack", format!("rack-{}", number % 40)),
            label("host", format!("host-{number}")),
        ],
        devices: vec![wire::Device {
            name: "data".to_owned(),
            limit_bytes: 8 << 40,
            used_bytes: 3 << 40,
            ..wire::Device::default()
        }],
        ..wire::NodeInfo::default()
    }
}

/// A fake node that responds to heartbeats, and lists, rebuilds and deletes chunks without storing any data.
#[derive(Clone)]
pub(super) struct SimulatedNode {
    pub(super) info: wire::NodeInfo,
    pub(super) inventory: Arc<Inventory>,
    pub(super) stop: CancellationToken,
    beats: Arc<AtomicU64>,
    versions: Arc<StatsVersions>,
}

fn unsupported<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented("a simulated node does not support this request"))
}

#[async_trait]
impl NodeControl for SimulatedNode {
    async fn get_stats(
        &self,
        request: Request<wire::GetStatsRequest>,
    ) -> Result<Response<wire::GetStatsResponse>, Status> {
        let beats = self.beats.fetch_add(1, Ordering::Relaxed);
        let scrub = wire::ScrubStatus {
            running: true,
            verified_chunks: beats,
            verified_bytes: beats << 20,
            rate_bytes_per_s: 1 << 20,
            ..wire::ScrubStatus::default()
        };
        let full = wire::GetStatsResponse {
            node: Some(self.info.clone()),
            sealed_chunks: self.inventory.0.lock().len() as u64,
            scrub: Some(scrub),
            ..wire::GetStatsResponse::default()
        };
        Ok(Response::new(self.versions.answer(request.into_inner().known_version, full)))
    }

    async fn create_blob(
        &self,
        _: Request<wire::CreateBlobRequest>,
    ) -> Result<Response<wire::CreateBlobResponse>, Status> {
        unsupported()
    }

    async fn revoke_session(
        &self,
        _: Request<wire::RevokeSessionRequest>,
    ) -> Result<Response<wire::RevokeSessionResponse>, Status> {
        Ok(Response::new(wire::RevokeSessionResponse {}))
    }

    async fn delete_blob(
        &self,
        request: Request<wire::DeleteBlobRequest>,
    ) -> Result<Response<wire::DeleteBlobResponse>, Status> {
        request.get_ref().segments.iter().for_each(|segment| self.inventory.delete(segment));
        Ok(Response::new(wire::DeleteBlobResponse {}))
    }

    async fn list_blobs(
        &self,
        request: Request<wire::ListBlobsRequest>,
    ) -> Result<Response<wire::ListBlobsResponse>, Status> {
        Ok(Response::new(self.inventory.list(request.get_ref())))
    }

    type RebuildChunkStream = tokio_stream::Once<Result<wire::RebuildChunkResponse, Status>>;

    async fn rebuild_chunk(
        &self,
        request: Request<wire::RebuildChunkRequest>,
    ) -> Result<Response<Self::RebuildChunkStream>, Status> {
        Ok(Response::new(tokio_stream::once(Ok(self.inventory.rebuild(&self.info, request.get_ref())))))
    }

    async fn start_scrub(
        &self,
        _: Request<wire::StartScrubRequest>,
    ) -> Result<Response<wire::StartScrubResponse>, Status> {
        unsupported()
    }
}

#[async_trait]
impl ChunkBatches for SimulatedNode {
    type RebuildChunksStream = tokio_stream::Once<Result<wire::RebuildChunksResponse, Status>>;

    async fn rebuild_chunks(
        &self,
        request: Request<wire::RebuildChunksRequest>,
    ) -> Result<Response<Self::RebuildChunksStream>, Status> {
        let results = request.get_ref().chunks.iter().map(|chunk| self.inventory.rebuild(&self.info, chunk)).collect();
        Ok(Response::new(tokio_stream::once(Ok(wire::RebuildChunksResponse { results }))))
    }

    async fn get_chunks(
        &self,
        _: Request<wire::GetChunksRequest>,
    ) -> Result<Response<wire::GetChunksResponse>, Status> {
        unsupported()
    }
}
