use std::sync::Arc;

use cairn_proto::RateLimit;
use cairn_proto::ids::{BootId, ClusterId, IncarnationId, NodeId};
use cairn_proto::{Refusal, StatsVersions, VERSION, records, wire};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use crate::admission::Admission;
use crate::fatal::Fatal;
use crate::home::Home;
use crate::identity::IdentityError;
use crate::orders::{Order, Orders};
use crate::rebuild::Peers;
use crate::relay::Relays;
use crate::scrub::Scrubs;
use crate::store::{MemoryShares, StoreError};
use crate::stores::Stores;
use crate::token_keys::HeardTokenKeys;
use crate::told_state::ToldState;
use crate::traffic::TrafficCount;

/// The state shared by a node's RPC services and its registration task.
pub(crate) struct Node {
    pub(crate) stores: Arc<Stores>,
    pub(crate) admission: Admission,
    pub(crate) fatal: Fatal,
    pub(crate) scrubs: Arc<Scrubs>,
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
    pub(crate) stats_versions: StatsVersions,
    pub(crate) told_state: ToldState,
    pub(crate) traffic: TrafficCount,
    pub(crate) token_keys: Arc<HeardTokenKeys>,
    id: NodeId,
    incarnation: IncarnationId,
    name: String,
    address: String,
    locality: Vec<wire::Label>,
    home: Mutex<Home>,
    orders: Orders,
    polled: watch::Sender<Instant>,
}

/// The name, address and locality that a node advertises to the masters.
pub(crate) struct Presence {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) locality: Vec<wire::Label>,
}

impl Node {
    pub(crate) fn new(
        home: Home,
        stores: Arc<Stores>,
        presence: Presence,
        shares: MemoryShares,
        (relays, peers): (Relays, Peers),
        fatal: Fatal,
        scrubs: Arc<Scrubs>,
    ) -> Result<Self, StoreError> {
        let identity = home.identity();
        Ok(Self {
            admission: Admission::new(BootId::generate()),
            fatal,
            background: Arc::clone(scrubs.background()),
            scrubs,
            reads: Arc::new(Semaphore::new(shares.read_streams)),
            background_reads: Arc::new(Semaphore::new(shares.read_streams / 2)),
            relays: Arc::new(relays),
            peers,
            rebuilds: Semaphore::new(shares.rebuilds),
            stats_versions: StatsVersions::default(),
            told_state: ToldState::open(Arc::clone(&stores))?,
            traffic: TrafficCount::default(),
            token_keys: Arc::default(),
            id: identity.node,
            incarnation: identity.incarnation,
            name: presence.name,
            address: presence.address,
            locality: presence.locality,
            home: Mutex::new(home),
            orders: Orders::open(Arc::clone(&stores))?,
            polled: watch::Sender::new(Instant::now()),
            stores,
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
        self.home.lock().identity().cluster
    }

    /// Binds the node permanently to `cluster`. The binding is durable on return.
    pub(crate) fn adopt(&self, cluster: ClusterId) -> Result<(), IdentityError> {
        self.home.lock().adopt(cluster)
    }

    /// Returns the node's description for the masters.
    pub(crate) fn info(&self) -> Result<wire::NodeInfo, StoreError> {
        let record = records::Node {
            id: self.id,
            incarnation: self.incarnation,
            boot: self.admission.boot(),
            name: self.name.clone(),
            address: self.address.clone(),
            locality: self.locality.clone(),
            devices: self.stores.usage()?,
            state: wire::NodeState::Active,
            intended_state: wire::NodeState::Active,
            maintenance: None,
            drained_from_bytes: 0,
        };
        Ok(wire::NodeInfo { program: VERSION.to_owned(), ..wire::NodeInfo::from(&record) })
    }

    /// Returns the complete statistics for a heartbeat response.
    pub(crate) fn stats(&self) -> Result<wire::GetStatsResponse, StoreError> {
        Ok(wire::GetStatsResponse {
            node: Some(self.info()?),
            sealed_chunks: self.stores.sealed_chunks(),
            open_segments: self.stores.open_segments() as u64,
            scrub: Some(self.scrubs.status()),
            damaged: self.scrubs.damaged(),
            refusing_writes: self.fatal.cause().or_else(|| self.stores.refuses_writes()).unwrap_or_default(),
            traffic: Some(self.traffic.sum()),
            ..wire::GetStatsResponse::default()
        })
    }

    /// Validates the cluster, incarnation and epochs of a master's command, and persists the epochs if they are new.
    pub(crate) async fn obey(&self, order: Option<wire::Order>) -> Result<(), Refusal> {
        let order = checked(order)?;
        order.require_cluster(self.cluster())?;
        order.require_incarnation(self.incarnation)?;
        self.orders.obey(&order).await
    }

    /// Validates an inventory request. Stale epochs are allowed, because masters restored from a backup need the
    /// inventory to show what accepting the backup would delete.
    pub(crate) async fn permit_listing(&self, order: Option<wire::Order>) -> Result<(), Refusal> {
        match self.obey(order).await {
            Err(Refusal::StaleOrder { .. }) => Ok(()),
            checked => checked,
        }
    }

    /// Validates a heartbeat request and records its time. The incarnation is not checked, because the master may not
    /// know it yet. Stale epochs are allowed, so that masters restored from a backup can detect that their state is
    /// outdated.
    pub(crate) async fn answer(&self, mut order: Option<wire::Order>) -> Result<(), Refusal> {
        let mark = order.as_mut().and_then(|order| order.state.take());
        let order = checked(order)?;
        order.require_cluster(self.cluster())?;
        match self.orders.obey(&order).await {
            Err(Refusal::StaleOrder { .. }) => {}
            obeyed => {
                obeyed?;
                if let Some(mark) = mark {
                    self.told_state.hear(mark).await?;
                }
            }
        }
        self.polled.send_replace(Instant::now());
        Ok(())
    }

    /// Returns a receiver for the time of the latest heartbeat.
    pub(crate) fn polled(&self) -> watch::Receiver<Instant> {
        self.polled.subscribe()
    }
}

fn checked(order: Option<wire::Order>) -> Result<Order, Refusal> {
    order.ok_or_else(|| Refusal::InvalidRequest { why: "the request has no `order` field".to_owned() })?.try_into()
}
