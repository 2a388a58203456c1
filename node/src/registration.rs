use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::ClusterId;
use cairn_proto::transport::Connector;
use cairn_proto::{Refusal, WireRefusal, wire};
use tokio::time::{sleep, timeout};

use crate::identity::IdentityError;
use crate::node::Node;

mod backoff;
mod master_channels;
mod ring;

use backoff::Backoff;
pub(crate) use master_channels::MasterChannels;
pub(crate) use ring::Ring;

/// Silence of the elected master after which the node joins again: six of its heartbeats. A master that was
/// elected meanwhile, or lost its record of this node, may not know where to ask.
const SILENCE: Duration = Duration::from_secs(3);

/// Where masters are besides those of the configuration, one in a line.
const MASTERS_RECORD: &str = "masters";

/// One attempt to join at one master.
const JOIN_LIMIT: Duration = Duration::from_secs(3);

/// A clean stop does not wait longer for its announcement, which needs a new connection.
const LEAVE_LIMIT: Duration = Duration::from_secs(2);

/// Keeps a node registered with the masters.
pub(crate) struct Registration {
    node: Arc<Node>,
    connector: Arc<dyn Connector>,
    ring: Ring,
    /// For how long a clean stop is announced as planned.
    planned_stop: Option<Duration>,
}

/// Why a node cannot be part of the cluster that its masters are.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// A master refused for good.
    #[error(
        "master {master} refuses this node: {refusal}. Correct the list of masters, or give the node \
             an empty directory"
    )]
    Refused {
        /// Its address.
        master: String,
        /// What it said.
        refusal: Refusal,
    },
    /// The directory belongs to another cluster, or cannot be written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

enum JoinOutcome {
    /// The masters are at these addresses.
    Joined(ClusterId, Vec<String>),
    /// Another master may be the elected one; its address, if known.
    Elsewhere(String),
    Failed(String),
}

impl Registration {
    pub(crate) fn new(
        node: Arc<Node>,
        connector: Arc<dyn Connector>,
        masters: Vec<String>,
        planned_stop: Option<Duration>,
    ) -> Self {
        let mut ring = Ring::new(masters);
        match node.stores.system_records(MASTERS_RECORD) {
            Ok(records) => {
                let texts = records.iter().map(|record| String::from_utf8_lossy(record));
                ring.learn(texts.flat_map(|text| text.lines().map(str::to_owned).collect::<Vec<_>>()).collect());
            }
            Err(error) => tracing::warn!(%error, "masters that were told of earlier are not known"),
        }
        Self { node, connector, ring, planned_stop }
    }

    /// Joins, and joins again whenever the masters fall silent. Returns only when the node must not join.
    pub(crate) async fn keep(&mut self) -> JoinError {
        loop {
            if let Err(error) = self.join().await {
                return error;
            }
            self.silence().await;
        }
    }

    /// Announces a clean stop to the master that knows the node. Failing that, its silence tells the same, later.
    pub(crate) async fn leave(&mut self) {
        let request = wire::LeaveRequest {
            node: self.node.id().to_wire(),
            boot: self.node.admission.boot().to_wire(),
            maintenance_ms: self.planned_stop.map_or(0, |stop| u64::try_from(stop.as_millis()).unwrap_or(u64::MAX)),
        };
        let leave = async { MasterChannels::new(&self.connector).connect(&self.ring).await?.leave(request).await };
        match timeout(LEAVE_LIMIT, leave).await {
            Ok(Ok(_)) => tracing::info!("left the cluster"),
            Ok(Err(status)) => tracing::info!(%status, "stopped without saying so to the masters"),
            Err(_) => tracing::info!("stopped without saying so to the masters, which did not answer"),
        }
    }

    /// Tries master after master until one takes the node in.
    async fn join(&mut self) -> Result<(), JoinError> {
        let mut backoff = Backoff::new();
        let mut last_failure = String::new();
        let mut channels = MasterChannels::new(&self.connector);
        loop {
            let master = self.ring.current().to_owned();
            match self.attempt(&mut channels).await? {
                JoinOutcome::Joined(cluster, masters) => {
                    self.node.adopt(cluster)?;
                    self.remember(masters).await;
                    tracing::info!(%cluster, master, "joined");
                    return Ok(());
                }
                JoinOutcome::Elsewhere(elected) => {
                    if self.ring.follow(&elected) {
                        continue;
                    }
                }
                JoinOutcome::Failed(why) => {
                    if why != last_failure {
                        tracing::warn!(master, why, "could not join; trying on");
                        last_failure = why;
                    }
                    self.ring.advance();
                }
            }
            sleep(backoff.next(RandomState::new().build_hasher().finish())).await;
        }
    }

    async fn attempt(&self, channels: &mut MasterChannels) -> Result<JoinOutcome, JoinError> {
        let node = match self.node.info() {
            Ok(info) => info,
            Err(error) => return Ok(JoinOutcome::Failed(error.to_string())),
        };
        let cluster = self.node.cluster().map(ClusterId::to_wire).unwrap_or_default();
        let request = wire::JoinRequest { cluster, node: Some(node) };
        let join = async { Ok(channels.connect(&self.ring).await?.join(request).await?) };
        match timeout(JOIN_LIMIT, join).await {
            Err(_) => Ok(JoinOutcome::Failed(format!("no answer within {} s", JOIN_LIMIT.as_secs()))),
            Ok(Ok(response)) => {
                let wire::JoinResponse { cluster, masters } = response.into_inner();
                Ok(match ClusterId::from_wire(&cluster) {
                    Ok(cluster) => JoinOutcome::Joined(cluster, masters),
                    Err(error) => JoinOutcome::Failed(format!("the answer to the join is invalid: {error}")),
                })
            }
            Ok(Err(WireRefusal::Refused(refusal))) => refused(self.ring.current(), refusal),
            Ok(Err(error)) => Ok(JoinOutcome::Failed(error.to_string())),
        }
    }

    /// Keeps the addresses of masters that it was not configured with: those may be replaced one after the other.
    async fn remember(&mut self, masters: Vec<String>) {
        if !self.ring.learn(masters) {
            return;
        }
        let text = self.ring.learned().join("\n");
        if let Err(error) = self.node.stores.note_system_record(MASTERS_RECORD, text.into()).await {
            tracing::warn!(%error, "the masters that are there now are forgotten at the next start");
        }
    }

    /// Returns when nobody has polled the node for too long.
    async fn silence(&self) {
        let mut polled = self.node.polled();
        while let Ok(Ok(())) = timeout(SILENCE, polled.changed()).await {}
        tracing::info!(silence_s = SILENCE.as_secs(), "no master asks; joining again");
    }
}

fn refused(master: &str, refusal: Refusal) -> Result<JoinOutcome, JoinError> {
    match refusal {
        Refusal::NotElected { elected } => Ok(JoinOutcome::Elsewhere(elected)),
        Refusal::ForeignCluster { .. } | Refusal::NodeRefused { .. } => {
            Err(JoinError::Refused { master: master.to_owned(), refusal })
        }
        other => Ok(JoinOutcome::Failed(other.to_string())),
    }
}
