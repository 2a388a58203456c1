use std::sync::Arc;

use cairn_proto::RateLimit;
use cairn_proto::ids::{BootId, ClusterId, IncarnationId, NodeId, SegmentId};
use cairn_proto::{Refusal, StatsVersions, build_version, records, wire};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::admission::Admission;
use crate::device_set::DeviceSet;
use crate::epoch_fence::{CommandHeader, EpochFence};
use crate::identity::IdentityError;
use crate::last_seen_state::LastSeenState;
use crate::node_directory::NodeDirectory;
use crate::object_lock_use::ObjectLockUse;
use crate::rebuild::Peers;
use crate::relay::Relays;
use crate::scrub::Scrubbers;
use crate::space_wait::SpaceWaitPolicy;
use crate::store::{MemoryShares, StoreError};
use crate::token_keys::TokenVerifier;
use crate::traffic_counters::TrafficCounters;
use crate::writer_tokens::WriterTokens;

/// The state shared by a node's RPC services and its registration task.
pub(crate) struct Node {
    pub(crate) devices: Arc<DeviceSet>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) scrubbers: Arc<Scrubbers>,
    /// Limits the number of concurrent read streams.
    pub(crate) reads: Arc<Semaphore>,
    /// Limits the number of background read streams, so that some streams are always left for clients.
    pub(crate) background_reads: Arc<Semaphore>,
    pub(crate) relays: Arc<Relays>,
    pub(crate) peers: Peers,
    /// The rate limiter shared by all background work.
    pub(crate) background: Arc<RateLimit>,
    /// Limits the number of concurrent rebuilds. The elected master bounds the number of queued rebuilds.
    pub(crate) rebuilds: Semaphore,
    pub(crate) space_wait: SpaceWaitPolicy,
    pub(crate) stats_versions: StatsVersions,
    pub(crate) last_seen_state: LastSeenState,
    pub(crate) object_lock_use: ObjectLockUse,
    pub(crate) traffic: TrafficCounters,
    pub(crate) token_keys: Arc<TokenVerifier>,
    pub(crate) writer_tokens: WriterTokens,
    id: NodeId,
    incarnation: IncarnationId,
    name: String,
    address: String,
    locality: Vec<wire::Label>,
    pool: Option<records::Pool>,
    directory: Mutex<NodeDirectory>,
    epoch_fence: EpochFence,
    last_heartbeat: watch::Sender<Instant>,
}

/// The name, address, locality and pool that a node advertises to the masters.
pub(crate) struct Advertisement {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) locality: Vec<wire::Label>,
    pub(crate) pool: Option<records::Pool>,
}

impl Node {
    pub(crate) async fn new(
        directory: NodeDirectory,
        devices: Arc<DeviceSet>,
        advertisement: Advertisement,
        shares: MemoryShares,
        (relays, peers): (Relays, Peers),
        stop: CancellationToken,
        scrubbers: Arc<Scrubbers>,
    ) -> Result<Self, StoreError> {
        let identity = directory.identity();
        Ok(Self {
            admission: Arc::new(Admission::new(BootId::generate())),
            background: Arc::clone(scrubbers.background()),
            scrubbers,
            reads: Arc::new(Semaphore::new(shares.read_streams)),
            background_reads: Arc::new(Semaphore::new(shares.read_streams / 2)),
            relays: Arc::new(relays),
            peers,
            rebuilds: Semaphore::new(shares.rebuilds),
            space_wait: SpaceWaitPolicy::new(stop),
            stats_versions: StatsVersions::default(),
            last_seen_state: LastSeenState::open(Arc::clone(&devices)).await?,
            object_lock_use: ObjectLockUse::open(Arc::clone(&devices)).await?,
            traffic: TrafficCounters::default(),
            token_keys: Arc::default(),
            writer_tokens: WriterTokens::new(rand::random()),
            id: identity.node,
            incarnation: identity.incarnation,
            name: advertisement.name,
            address: advertisement.address,
            locality: advertisement.locality,
            pool: advertisement.pool,
            directory: Mutex::new(directory),
            epoch_fence: EpochFence::open(Arc::clone(&devices)).await?,
            last_heartbeat: watch::Sender::new(Instant::now()),
            devices,
        })
    }

    pub(crate) fn id(&self) -> NodeId {
        self.id
    }

    pub(crate) fn incarnation(&self) -> IncarnationId {
        self.incarnation
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        self.directory.lock().identity().cluster
    }

    /// Binds the node permanently to `cluster`. The binding is durable on return.
    pub(crate) fn bind_to_cluster(&self, cluster: ClusterId) -> Result<(), IdentityError> {
        self.directory.lock().bind_to_cluster(cluster)
    }

    /// Returns the node's description for the masters.
    pub(crate) fn info(&self) -> Result<wire::NodeInfo, StoreError> {
        let (devices, offline_devices) = self.devices.report()?;
        let record = records::Node {
            id: self.id,
            incarnation: self.incarnation,
            boot: self.admission.boot(),
            name: self.name.clone(),
            address: self.address.clone(),
            locality: self.locality.clone(),
            devices,
            state: wire::NodeState::Active,
            intended_state: wire::NodeState::Active,
            maintenance: None,
            drained_from_bytes: 0,
            pool: records::Pool::DEFAULT,
            next_pool: None,
            configured_pool: self.pool,
        };
        let encryption = wire::Encryption::weakest(self.devices.require_online()?.iter().map(|disk| disk.encryption));
        Ok(wire::NodeInfo {
            program: build_version().to_owned(),
            offline_devices,
            encryption: encryption.into(),
            ..wire::NodeInfo::from(&record)
        })
    }

    /// Returns the complete statistics for a heartbeat response, with the damaged chunks that follow `damaged_after`.
    pub(crate) fn stats(&self, damaged_after: Option<SegmentId>) -> Result<wire::GetStatsResponse, StoreError> {
        let (damaged, more_damaged) = self.scrubbers.damaged(damaged_after);
        Ok(wire::GetStatsResponse {
            node: Some(self.info()?),
            sealed_chunks: self.devices.sealed_chunks(),
            open_segments: self.devices.open_segments() as u64,
            scrub: Some(self.scrubbers.status()),
            damaged,
            damaged_after: damaged_after.map_or_default(SegmentId::to_wire),
            more_damaged,
            refusing_writes: self.devices.refuses_writes().unwrap_or_default(),
            traffic: Some(self.traffic.sum()),
            supports_trims: true,
            disk_probe_age_s: self.devices.probe_age().map(|age| age.as_secs()),
            ..wire::GetStatsResponse::default()
        })
    }

    /// Validates the cluster, incarnation and epochs of a master's command, and persists the epochs if they are new.
    pub(crate) async fn check_command(&self, order: Option<wire::Order>) -> Result<(), Refusal> {
        self.epoch_fence.admit(&self.addressed_header(order)?).await?;
        Ok(self.devices.write_all_deferred().await?)
    }

    /// Like [`Self::check_command`], for a command that changes no sealed chunk. It wakes no disk.
    pub(crate) async fn check_light_command(&self, order: Option<wire::Order>) -> Result<(), Refusal> {
        self.epoch_fence.admit_without_waking(&self.addressed_header(order)?).await
    }

    fn addressed_header(&self, order: Option<wire::Order>) -> Result<CommandHeader, Refusal> {
        let order = parse_header(order)?;
        order.require_cluster(self.cluster())?;
        order.require_incarnation(self.incarnation)?;
        Ok(order)
    }

    /// Validates an inventory request. Stale epochs are allowed, because masters restored from a backup need the
    /// inventory to show what accepting the backup would delete. If the listing `confirms` chunks, on which the master
    /// then relies, its epochs are persisted even on a disk that may sleep.
    pub(crate) async fn check_list_request(&self, order: Option<wire::Order>, confirms: bool) -> Result<(), Refusal> {
        let (order, fence) = (self.addressed_header(order)?, &self.epoch_fence);
        let checked = if confirms { fence.admit(&order).await } else { fence.admit_without_waking(&order).await };
        match checked {
            Err(Refusal::StaleOrder { .. }) => Ok(()),
            checked => checked,
        }
    }

    /// Validates a heartbeat request and records its time. The incarnation is not checked, because the master may not
    /// know it yet. Stale epochs are allowed, so that masters restored from a backup can detect that their state is
    /// outdated.
    pub(crate) async fn check_heartbeat(&self, mut order: Option<wire::Order>) -> Result<(), Refusal> {
        let mark = order.as_mut().and_then(|order| order.state.take());
        let order = parse_header(order)?;
        order.require_cluster(self.cluster())?;
        match self.epoch_fence.admit_without_waking(&order).await {
            Err(Refusal::StaleOrder { .. }) => {}
            obeyed => {
                obeyed?;
                if let Some(mark) = mark {
                    self.last_seen_state.update(mark).await?;
                }
            }
        }
        self.devices.write_deferred_if_awake();
        self.last_heartbeat.send_replace(Instant::now());
        Ok(())
    }

    /// Returns a receiver for the time of the latest heartbeat.
    pub(crate) fn last_heartbeat(&self) -> watch::Receiver<Instant> {
        self.last_heartbeat.subscribe()
    }
}

fn parse_header(order: Option<wire::Order>) -> Result<CommandHeader, Refusal> {
    order.ok_or_else(|| Refusal::invalid("the request has no `order` field"))?.try_into()
}
