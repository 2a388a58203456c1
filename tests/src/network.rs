//! An in-process network that can delay and drop requests and cut links.
//!
//! Daemons use the same services and the same HTTP/2 as over TCP, but on in-memory streams. Faults apply to whole
//! requests, whether unary or part of a stream: a request can be lost before it is executed, its response can be lost
//! afterwards, and each direction of a link can be cut. A seed determines which requests are affected.

mod connector;
mod delivery;
mod links;
mod rates;
mod streaming_call;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::transport;
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

pub use connector::NetworkConnector;
use delivery::Delivery;
pub use delivery::Services;
pub use links::Peer;
use links::{Links, Outcome};
pub use rates::FaultRates;

/// Maximum number of connections waiting to be accepted.
const BACKLOG: usize = 128;
/// Buffer size for each direction of a connection.
const STREAM_BYTES: usize = 1 << 20;
/// Maximum number of concurrent requests per connection.
const MAX_CONCURRENT_STREAMS: u32 = 1024;

/// A simulated network. Clones share the same state.
#[derive(Debug, Clone)]
pub struct Network {
    shared: Arc<Mutex<Shared>>,
}

struct Shared {
    random: StdRng,
    links: Links,
    /// The accept queue of each address. Each connection comes with the peer that opened it.
    servers: HashMap<String, mpsc::Sender<(Peer, DuplexStream)>>,
    stats: DeliveryStats,
}

/// Counters of delivered and lost requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeliveryStats {
    /// Requests that were executed and whose response was delivered.
    pub delivered: u64,
    /// Requests lost before they were executed.
    pub requests_lost: u64,
    /// Responses lost after the request was executed.
    pub responses_lost: u64,
    /// Requests and responses dropped by a cut link.
    pub cut_off: u64,
    /// Connections refused because no server was listening.
    pub refused: u64,
}

impl Network {
    /// Creates a reliable network. `seed` determines the delays and losses once they are enabled.
    pub fn new(seed: u64) -> Self {
        let random = StdRng::seed_from_u64(seed);
        let shared =
            Shared { random, links: Links::default(), servers: HashMap::new(), stats: DeliveryStats::default() };
        Self { shared: Arc::new(Mutex::new(shared)) }
    }

    /// Sets the delay and loss rates for subsequent requests.
    pub fn set_rates(&self, rates: FaultRates) {
        self.shared.lock().links.rates = rates;
    }

    /// Returns the counters of delivered and lost requests.
    pub fn stats(&self) -> DeliveryStats {
        self.shared.lock().stats
    }

    /// Cuts the links between masters in different groups and restores all other links between masters. A master in no
    /// group can reach all others. Client links are unchanged.
    pub fn partition(&self, groups: &[&[u64]]) {
        self.shared.lock().links.partition(groups);
    }

    /// Restores every link.
    pub fn heal(&self) {
        self.shared.lock().links.heal();
    }

    /// Drops all requests and responses that `from` sends to `to`. The opposite direction is unaffected.
    pub fn cut(&self, from: Peer, to: Peer) {
        self.shared.lock().links.cut(from, to);
    }

    /// Returns a connector whose connections originate from `peer`.
    pub fn connector(&self, peer: Peer) -> Arc<NetworkConnector> {
        Arc::new(NetworkConnector::new(self.clone(), peer))
    }

    /// Serves `services` at `address` until `stop` is cancelled. Replaces any previous server at that address.
    pub async fn serve(&self, peer: Peer, address: &str, services: impl Services, stop: CancellationToken) {
        let (sender, mut connections) = mpsc::channel(BACKLOG);
        self.shared.lock().servers.insert(address.to_owned(), sender);
        let mut served = JoinSet::new();
        let serving = async {
            while let Some((caller, stream)) = connections.recv().await {
                let delivery = Delivery::new(self.clone(), caller, peer, services.clone());
                served.spawn(transport::serve_connection(
                    delivery,
                    stream,
                    MAX_CONCURRENT_STREAMS,
                    CancellationToken::new(),
                ));
                while served.try_join_next().is_some() {}
            }
            while served.join_next().await.is_some() {}
        };
        // Stopping aborts all requests in flight.
        tokio::select! {
            () = serving => {}
            () = stop.cancelled() => {}
        }
    }

    /// Executes a request from `from` at `to`, subject to delay and loss. After `Lost`, the caller cannot know whether
    /// the request was executed.
    pub async fn transmit<T>(&self, from: Peer, to: Peer, request: impl Future<Output = T>) -> Result<T, Lost> {
        match self.request_outcome(from, to) {
            Outcome::Arrives { after } => sleep(after).await,
            Outcome::Lost { after } | Outcome::CutOff { after } => {
                sleep(after).await;
                return Err(Lost);
            }
        }
        let response = request.await;
        match self.response_outcome(from, to) {
            Outcome::Arrives { .. } => Ok(response),
            Outcome::Lost { after } | Outcome::CutOff { after } => {
                sleep(after).await;
                Err(Lost)
            }
        }
    }

    /// Opens a connection to the current server at `address`.
    fn dial(&self, from: Peer, address: &str) -> Result<tokio::io::DuplexStream, Refused> {
        let mut shared = self.shared.lock();
        let (near, far) = tokio::io::duplex(STREAM_BYTES);
        let server = shared.servers.get(address);
        let accepted = server.is_some_and(|server| server.try_send((from, far)).is_ok());
        if accepted {
            return Ok(near);
        }
        shared.stats.refused += 1;
        let Shared { random, links, .. } = &mut *shared;
        Err(Refused { after: links.rates.unreachable(random) })
    }

    /// Decides whether a request is delivered, and updates the counters.
    fn request_outcome(&self, from: Peer, to: Peer) -> Outcome {
        let mut shared = self.shared.lock();
        let Shared { random, links, stats, .. } = &mut *shared;
        let outcome = links.request_outcome(from, to, random);
        match outcome {
            Outcome::Arrives { .. } => {}
            Outcome::Lost { .. } => stats.requests_lost += 1,
            Outcome::CutOff { .. } => stats.cut_off += 1,
        }
        outcome
    }

    /// Decides whether the response to an executed request from `from` is delivered, and updates the counters.
    fn response_outcome(&self, from: Peer, to: Peer) -> Outcome {
        let mut shared = self.shared.lock();
        let Shared { random, links, stats, .. } = &mut *shared;
        let outcome = links.response_outcome(from, to, random);
        match outcome {
            Outcome::Arrives { .. } => stats.delivered += 1,
            Outcome::Lost { .. } => stats.responses_lost += 1,
            Outcome::CutOff { .. } => stats.cut_off += 1,
        }
        outcome
    }
}

/// The error for a lost request or response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the request or its response was lost")]
pub struct Lost;

/// A refused connection, which the caller notices after a delay.
struct Refused {
    after: Duration,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Network").field("links", &self.links).field("troubles", &self.stats).finish_non_exhaustive()
    }
}
