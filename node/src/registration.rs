use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::ClusterId;
use cairn_proto::transport::{Connector, MasterRing};
use cairn_proto::{Backoff, Refusal, WireRefusal, wire};
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::identity::IdentityError;
use crate::masters::{MasterChannels, learn_masters};
use crate::node::Node;
use crate::store::Durability;

/// Time without a heartbeat after which the node rejoins (six heartbeat intervals). A newly elected master, or a master
/// that lost this node's record, may not know the node's address.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);

/// Key of the system record that lists the learned master addresses, one per line.
const MASTERS_RECORD: &str = "masters";

/// Timeout of one join request.
const JOIN_TIMEOUT: Duration = Duration::from_secs(3);
/// Bounds of the delay between two join requests.
const FIRST_JOIN_DELAY: Duration = Duration::from_millis(50);
const MAX_JOIN_DELAY: Duration = Duration::from_secs(2);

/// Timeout of the leave request during a clean shutdown, including the time to connect.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which a planned stop is announced. It covers an election, because the host's master may be stopping too.
const PLANNED_LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay between two announcements of a planned stop.
const LEAVE_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The task that keeps a node registered with the masters.
pub(crate) struct Registration {
    node: Arc<Node>,
    connector: Arc<dyn Connector>,
    ring: MasterRing,
    /// Number of addresses at the start of `ring` that come from the configuration.
    configured: usize,
    /// Length of the maintenance window to announce on a clean shutdown.
    planned_stop: Option<Duration>,
}

/// Returns the advice for a refusal that has none of its own.
fn next_step(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::NodeRefused { .. } => "",
        _ => "; correct the list of masters, or give the node an empty directory",
    }
}

/// A permanent failure to join the cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// A master permanently refused the node.
    #[error("master {master} refused this node: {refusal}{}", next_step(.refusal))]
    Refused {
        /// The master's address.
        master: String,
        /// The master's response.
        refusal: Refusal,
    },
    /// The directory belongs to another cluster, or cannot be written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

enum JoinOutcome {
    /// The node joined. Holds the cluster id and the addresses of all masters.
    Joined(ClusterId, Vec<String>),
    /// The node joined a master whose metadata is outdated.
    Outdated(ClusterId),
    /// The master is not elected. Holds the elected master's address, or an empty string if that is unknown.
    Redirected(String),
    Failed(String),
}

impl Registration {
    pub(crate) async fn new(
        node: Arc<Node>,
        connector: Arc<dyn Connector>,
        masters: Vec<String>,
        planned_stop: Option<Duration>,
    ) -> Self {
        let (configured, mut ring) = (masters.len(), MasterRing::new(masters));
        match node.devices.system_records(MASTERS_RECORD).await {
            Ok(records) => {
                let texts = records.iter().map(|record| String::from_utf8_lossy(record));
                let learned = texts.flat_map(|text| text.lines().map(str::to_owned).collect::<Vec<_>>());
                learn_masters(&mut ring, configured, learned.collect());
            }
            Err(error) => tracing::warn!(%error, "cannot load the learned master addresses; using the configured ones"),
        }
        Self { node, connector, ring, configured, planned_stop }
    }

    /// Joins the cluster, and rejoins whenever heartbeats stop. Returns only on a permanent failure.
    pub(crate) async fn run(&mut self) -> JoinError {
        loop {
            if let Err(error) = self.join().await {
                return error;
            }
            self.wait_for_heartbeat_timeout().await;
        }
    }

    /// Notifies the master of a clean shutdown. If this fails, the master detects the shutdown later from missed
    /// heartbeats.
    pub(crate) async fn leave(&mut self) {
        let request = wire::LeaveRequest {
            node: self.node.id().to_wire(),
            boot: self.node.admission.boot().to_wire(),
            maintenance_ms: self.planned_stop.map_or(0, |stop| u64::try_from(stop.as_millis()).unwrap_or(u64::MAX)),
        };
        let limit = if self.planned_stop.is_some() { PLANNED_LEAVE_TIMEOUT } else { LEAVE_TIMEOUT };
        match timeout(limit, self.send_leave(request)).await {
            Ok(Ok(())) => tracing::info!("left the cluster"),
            Ok(Err(error)) => tracing::info!(%error, "cannot notify the masters of the shutdown"),
            Err(_) => tracing::info!("timed out while notifying the masters of the shutdown"),
        }
    }

    /// Sends the leave request. For a planned stop, searches for the elected master while any master responds.
    async fn send_leave(&mut self, request: wire::LeaveRequest) -> Result<(), WireRefusal> {
        let (mut channels, mut unreachable) = (MasterChannels::new(&self.connector), HashSet::new());
        loop {
            let master = self.ring.current().to_owned();
            let leave = async { channels.connect(&self.ring).await?.leave(request.clone()).await };
            let left =
                timeout(LEAVE_TIMEOUT, leave).await.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")));
            match left.map_err(WireRefusal::from) {
                Ok(_) => return Ok(()),
                Err(error) if self.planned_stop.is_none() => return Err(error),
                Err(WireRefusal::Refused(refusal)) => {
                    unreachable.remove(&master);
                    if let Refusal::NotElected { elected } = refusal {
                        self.ring.follow(&elected);
                    } else {
                        self.ring.advance();
                    }
                }
                Err(error) if self.ring.others().all(|other| unreachable.contains(other)) => return Err(error),
                Err(_) => {
                    unreachable.insert(master);
                    self.ring.advance();
                }
            }
            sleep(LEAVE_RETRY_DELAY).await;
        }
    }

    /// Tries each master in turn until the node has joined. An outdated master suffices only once the others were
    /// tried, because its recovery needs the nodes.
    async fn join(&mut self) -> Result<(), JoinError> {
        let mut backoff = Backoff::new(FIRST_JOIN_DELAY, MAX_JOIN_DELAY);
        let mut last_failures = HashMap::new();
        let mut channels = MasterChannels::new(&self.connector);
        let (mut tried, mut has_joined_outdated) = (HashSet::new(), false);
        loop {
            if has_joined_outdated && self.ring.addresses().iter().all(|address| tried.contains(address)) {
                return Ok(());
            }
            let master = self.ring.current().to_owned();
            tried.insert(master.clone());
            match self.try_join(&mut channels).await? {
                JoinOutcome::Outdated(cluster) => {
                    self.node.bind_to_cluster(cluster)?;
                    if !std::mem::replace(&mut has_joined_outdated, true) {
                        tracing::warn!(master, "this master's metadata is outdated; looking for another master");
                    }
                    self.ring.advance();
                    continue;
                }
                JoinOutcome::Joined(cluster, masters) => {
                    self.ring.responded(&master);
                    self.node.bind_to_cluster(cluster)?;
                    self.save_masters(masters).await;
                    tracing::info!(%cluster, master, "joined the cluster");
                    return Ok(());
                }
                JoinOutcome::Redirected(elected) => {
                    if self.ring.follow(&elected) {
                        continue;
                    }
                }
                JoinOutcome::Failed(why) => {
                    if last_failures.get(&master) != Some(&why) {
                        tracing::warn!(master, why, "cannot join the cluster; retrying");
                        last_failures.insert(master, why);
                    }
                    self.ring.advance();
                }
            }
            backoff.pause().await;
        }
    }

    async fn try_join(&self, channels: &mut MasterChannels) -> Result<JoinOutcome, JoinError> {
        let node = match self.node.info() {
            Ok(info) => info,
            Err(error) => return Ok(JoinOutcome::Failed(error.to_string())),
        };
        let cluster = self.node.cluster().map_or_default(ClusterId::to_wire);
        let request = wire::JoinRequest { cluster, node: Some(node), seen: self.node.last_seen_state.latest().await };
        let join = async { Ok(channels.connect(&self.ring).await?.join(request).await?) };
        match timeout(JOIN_TIMEOUT, join).await {
            Err(_) => Ok(JoinOutcome::Failed(format!("no response within {} s", JOIN_TIMEOUT.as_secs()))),
            Ok(Ok(response)) => {
                let wire::JoinResponse { cluster, masters, is_outdated } = response.into_inner();
                Ok(match ClusterId::from_wire(&cluster) {
                    Ok(cluster) if is_outdated => JoinOutcome::Outdated(cluster),
                    Ok(cluster) => JoinOutcome::Joined(cluster, masters),
                    Err(error) => JoinOutcome::Failed(format!("invalid join response: {error}")),
                })
            }
            Ok(Err(WireRefusal::Refused(refusal))) => classify_refusal(self.ring.current(), refusal),
            Ok(Err(error)) => Ok(JoinOutcome::Failed(error.to_string())),
        }
    }

    /// Persists the master addresses that are not in the configuration, so that the node still finds the cluster after
    /// all configured masters have been replaced.
    async fn save_masters(&mut self, masters: Vec<String>) {
        if !learn_masters(&mut self.ring, self.configured, masters) {
            return;
        }
        let text = self.ring.addresses()[self.configured..].join("\n");
        if let Err(error) = self.node.devices.put_system_record(MASTERS_RECORD, text.into(), Durability::Buffered).await
        {
            tracing::warn!(%error, "cannot save the learned master addresses; they will be lost on restart");
        }
    }

    /// Waits until no heartbeat has arrived for `HEARTBEAT_TIMEOUT`.
    async fn wait_for_heartbeat_timeout(&self) {
        let mut last_heartbeat = self.node.last_heartbeat();
        while let Ok(Ok(())) = timeout(HEARTBEAT_TIMEOUT, last_heartbeat.changed()).await {}
        tracing::info!(silence_s = HEARTBEAT_TIMEOUT.as_secs(), "no heartbeat from a master; rejoining the cluster");
    }
}

fn classify_refusal(master: &str, refusal: Refusal) -> Result<JoinOutcome, JoinError> {
    match refusal {
        Refusal::NotElected { elected } => Ok(JoinOutcome::Redirected(elected)),
        Refusal::ForeignCluster { .. } | Refusal::NodeRefused { .. } => {
            Err(JoinError::Refused { master: master.to_owned(), refusal })
        }
        other => Ok(JoinOutcome::Failed(other.to_string())),
    }
}
