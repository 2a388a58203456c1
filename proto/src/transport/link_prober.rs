//! Probes the network links from this process to masters and nodes.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tonic::{Request, Response, Status, async_trait};

use super::direct_channel::DirectChannel;
use super::endpoint::Liveness;
use crate::Refusal;
use crate::dial::Connector;
use crate::wire::links_server::Links;
use crate::wire::{LinkResult, LinkTarget, ProbeLinksRequest, ProbeLinksResponse};

/// A ping that takes longer is repeated, because a busy process may have delayed it.
const QUICK_PING: Duration = Duration::from_millis(50);
const MAX_PINGS: usize = 3;
/// Maximum number of concurrent requests. The elected master sends one at a time, but its predecessor's may still run.
const MAX_REQUESTS: usize = 2;

/// A prober of links, and the gRPC service that runs it. A probe touches no disk, and leaves no connection open.
#[derive(Debug, Clone)]
pub struct LinkProber {
    masters: Arc<dyn Connector>,
    nodes: Arc<dyn Connector>,
    requests: Arc<Semaphore>,
}

impl LinkProber {
    /// Maximum number of targets in one probe.
    pub const MAX_TARGETS: usize = 64;
    /// Timeout of a daemon's probe. It exceeds those of name resolution and the TCP handshake, which name the cause.
    pub const TIMEOUT: Duration = Duration::from_secs(16);

    /// Creates a prober that connects to masters and to nodes through these connectors.
    pub fn new(masters: Arc<dyn Connector>, nodes: Arc<dyn Connector>) -> Self {
        Self { masters, nodes, requests: Arc::new(Semaphore::new(MAX_REQUESTS)) }
    }

    /// Returns a new channel to `target`. A firewall may pass old connections while it refuses new ones.
    pub fn channel(&self, target: &LinkTarget) -> Result<DirectChannel, String> {
        let connector = Arc::clone(if target.is_master { &self.masters } else { &self.nodes });
        DirectChannel::new(connector, &target.address, Liveness::STANDARD).map_err(|error| error.to_string())
    }

    /// Probes all `targets` concurrently, and returns their results within `limit`.
    pub async fn probe(&self, targets: &[LinkTarget], limit: Duration) -> Vec<LinkResult> {
        let probes = targets.iter().map(|target| async move {
            let measured = timeout(limit, Box::pin(self.round_trip(target))).await;
            match measured.unwrap_or_else(|_| Err(format!("no response within {} s", limit.as_secs()))) {
                Ok(time) => {
                    LinkResult { error: String::new(), round_trip_ms: time.as_millis().try_into().unwrap_or(u64::MAX) }
                }
                Err(error) => LinkResult { error, round_trip_ms: 0 },
            }
        });
        join_all(probes).await
    }

    async fn round_trip(&self, target: &LinkTarget) -> Result<Duration, String> {
        let channel = self.channel(target)?;
        channel.race_connect(Vec::new).await.map_err(|error| root_cause(&error))?;
        let mut shortest = Duration::MAX;
        for _ in 0..MAX_PINGS {
            let sent = Instant::now();
            if !channel.responds_to_ping().await {
                return Err("connected, but a ping failed".to_owned());
            }
            shortest = shortest.min(sent.elapsed());
            if shortest <= QUICK_PING {
                break;
            }
        }
        Ok(shortest)
    }
}

fn root_cause(error: &(dyn Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

#[async_trait]
impl Links for LinkProber {
    async fn probe_links(&self, request: Request<ProbeLinksRequest>) -> Result<Response<ProbeLinksResponse>, Status> {
        let targets = request.into_inner().targets;
        if targets.len() > Self::MAX_TARGETS {
            return Err(Refusal::invalid(format!("cannot probe more than {} links", Self::MAX_TARGETS)).into());
        }
        let busy = |_| Refusal::NotReady { why: "other probes are running".to_owned() };
        let _permit = self.requests.try_acquire().map_err(busy)?;
        Ok(Response::new(ProbeLinksResponse { results: self.probe(&targets, Self::TIMEOUT).await }))
    }
}
