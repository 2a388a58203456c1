use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::ClusterId;
use cairn_proto::transport::Connector;
use cairn_proto::{Refusal, WireRefusal, wire};
use tokio::time::{sleep, timeout};

use crate::identity::IdentityError;
use crate::masters::{MasterChannels, MasterRing};
use crate::node::Node;

mod backoff;

use backoff::Backoff;

/// Time without a heartbeat after which the node rejoins (six heartbeat intervals). A newly elected master, or a master
/// that lost this node's record, may not know the node's address.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(3);

/// Key of the system record that lists the learned master addresses, one per line.
const MASTERS_RECORD: &str = "masters";

/// Timeout of one join request.
const JOIN_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout of the leave request during a clean shutdown, including the time to connect.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The task that keeps a node registered with the masters.
pub(crate) struct Registration {
    node: Arc<Node>,
    connector: Arc<dyn Connector>,
    ring: MasterRing,
    /// Length of the maintenance window to announce on a clean shutdown.
    planned_stop: Option<Duration>,
}

/// A permanent failure to join the cluster.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// A master permanently refused the node.
    #[error(
        "master {master} refused this node: {refusal}; correct the list of masters, or give the node an empty \
         directory"
    )]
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
    /// The master is not elected. Holds the elected master's address, or an empty string if that is unknown.
    Redirected(String),
    Failed(String),
}

impl Registration {
    pub(crate) fn new(
        node: Arc<Node>,
        connector: Arc<dyn Connector>,
        masters: Vec<String>,
        planned_stop: Option<Duration>,
    ) -> Self {
        let mut ring = MasterRing::new(masters);
        match node.stores.system_records(MASTERS_RECORD) {
            Ok(records) => {
                let texts = records.iter().map(|record| String::from_utf8_lossy(record));
                ring.learn(texts.flat_map(|text| text.lines().map(str::to_owned).collect::<Vec<_>>()).collect());
            }
            Err(error) => tracing::warn!(%error, "cannot load the learned master addresses; using the configured ones"),
        }
        Self { node, connector, ring, planned_stop }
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
        let leave = async { MasterChannels::new(&self.connector).connect(&self.ring).await?.leave(request).await };
        match timeout(LEAVE_TIMEOUT, leave).await {
            Ok(Ok(_)) => tracing::info!("left the cluster"),
            Ok(Err(status)) => tracing::info!(%status, "cannot notify the masters of the shutdown"),
            Err(_) => tracing::info!("timed out while notifying the masters of the shutdown"),
        }
    }

    /// Tries each master in turn until the node has joined.
    async fn join(&mut self) -> Result<(), JoinError> {
        let mut backoff = Backoff::new();
        let mut last_failure = String::new();
        let mut channels = MasterChannels::new(&self.connector);
        loop {
            let master = self.ring.current().to_owned();
            match self.try_join(&mut channels).await? {
                JoinOutcome::Joined(cluster, masters) => {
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
                    if why != last_failure {
                        tracing::warn!(master, why, "cannot join the cluster; retrying");
                        last_failure = why;
                    }
                    self.ring.advance();
                }
            }
            sleep(backoff.next(RandomState::new().build_hasher().finish())).await;
        }
    }

    async fn try_join(&self, channels: &mut MasterChannels) -> Result<JoinOutcome, JoinError> {
        let node = match self.node.info() {
            Ok(info) => info,
            Err(error) => return Ok(JoinOutcome::Failed(error.to_string())),
        };
        let cluster = self.node.cluster().map(ClusterId::to_wire).unwrap_or_default();
        let request = wire::JoinRequest { cluster, node: Some(node) };
        let join = async { Ok(channels.connect(&self.ring).await?.join(request).await?) };
        match timeout(JOIN_TIMEOUT, join).await {
            Err(_) => Ok(JoinOutcome::Failed(format!("no response within {} s", JOIN_TIMEOUT.as_secs()))),
            Ok(Ok(response)) => {
                let wire::JoinResponse { cluster, masters } = response.into_inner();
                Ok(match ClusterId::from_wire(&cluster) {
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
        if !self.ring.learn(masters) {
            return;
        }
        let text = self.ring.learned().join("\n");
        if let Err(error) = self.node.stores.put_system_record(MASTERS_RECORD, text.into()).await {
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
