//! Failure detection that distinguishes a slow peer from a dead one.

#[cfg(test)]
mod tests;

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::round_trip::ALLOWED_ROUND_TRIPS;
use super::{DirectChannel, stalled};
use crate::refusal::SPACE_WAIT_LIMIT;

/// Time that a request may take before its peer is pinged.
const PING_AFTER: Duration = Duration::from_millis(250);
/// Delay between a ping response and the next ping.
const PING_INTERVAL: Duration = Duration::from_millis(250);
/// Number of consecutive pings that other peers must answer before an unresponsive peer is declared dead. They
/// outlast the supported round trip, so that a distant peer can complete its TCP handshake.
const REFERENCE_PINGS: u32 = 10;
/// Maximum number of other peers that are pinged for comparison.
const MAX_REFERENCE_PEERS: usize = 8;

/// The reason why a [`FailureDetector`] stopped waiting for a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PeerFailure {
    /// The peer does not respond to pings.
    #[error("does not respond to pings, while other peers do")]
    Silent,
    /// The peer responds to pings but has made no progress for the given time.
    #[error("responds to pings, but has made no progress for {} s", .0.as_secs())]
    Hangs(Duration),
}

/// A failure detector for one peer.
///
/// A request may take any time as long as the peer responds to pings and makes progress for some caller, by finishing a
/// request or transferring payload. The peer is declared dead if it does neither while most other peers respond to
/// several pings in a row. Load that slows all peers, or this process, therefore causes no false alarm.
#[derive(Debug)]
pub struct FailureDetector {
    peer: PeerChannels,
    hangs_after: Duration,
    last_finished: Mutex<Instant>,
    ping_task: Mutex<Weak<PingTask>>,
}

/// All connections to the watched peer.
#[derive(Debug, Clone)]
struct PeerChannels {
    control: DirectChannel,
    bulk: Vec<DirectChannel>,
}

impl PeerChannels {
    fn last_moved(&self) -> Option<Instant> {
        self.bulk.iter().chain([&self.control]).filter_map(DirectChannel::last_moved).max()
    }
}

/// A ping task that runs while any caller waits for the peer.
#[derive(Debug)]
struct PingTask {
    silent: CancellationToken,
    _task: AbortOnDropHandle<()>,
}

impl PingTask {
    fn start(peer: PeerChannels, mut others: Vec<DirectChannel>) -> Arc<Self> {
        let silent = CancellationToken::new();
        let notify = silent.clone();
        others.truncate(MAX_REFERENCE_PEERS);
        let task = tokio::spawn(async move {
            wait_until_unresponsive(&peer.control, &others, || peer.last_moved()).await;
            notify.cancel();
        });
        Arc::new(Self { silent, _task: AbortOnDropHandle::new(task) })
    }
}

impl FailureDetector {
    /// Creates a detector that pings over `peer`, which should carry no bulk data. A peer that responds to pings counts
    /// as hung if it neither finishes a request nor transfers payload for `hangs_after`.
    pub fn over(peer: DirectChannel, hangs_after: Duration) -> Self {
        let peer = PeerChannels { control: peer, bulk: Vec::new() };
        Self { peer, hangs_after, last_finished: Mutex::new(Instant::now()), ping_task: Mutex::default() }
    }

    /// Also counts transfers on `bulk`, further connections to the same peer, as progress.
    #[must_use]
    pub fn with_bulk(mut self, bulk: impl IntoIterator<Item = DirectChannel>) -> Self {
        self.peer.bulk.extend(bulk);
        self
    }

    /// Returns when the peer last finished a request or transferred payload.
    pub fn last_progress(&self) -> Instant {
        let last_finished = *self.last_finished.lock();
        self.peer.last_moved().map_or(last_finished, |moved| moved.max(last_finished))
    }

    /// Awaits `work`, or fails if the peer is dead or hung. `others` returns the peers to compare with, of which the
    /// first 8 are used.
    pub async fn unless_failed<T>(
        &self,
        others: impl FnOnce() -> Vec<DirectChannel>,
        work: impl Future<Output = T>,
    ) -> Result<T, PeerFailure> {
        self.unless_write_failed(others, || None, work).await
    }

    /// Like [`Self::unless_failed`], for a write that a full peer may delay. `last_delay` returns when the masters last
    /// announced such delays, which counts as progress for up to [`SPACE_WAIT_LIMIT`].
    pub async fn unless_write_failed<T>(
        &self,
        others: impl FnOnce() -> Vec<DirectChannel>,
        last_delay: impl Fn() -> Option<Instant>,
        work: impl Future<Output = T>,
    ) -> Result<T, PeerFailure> {
        let begun = Instant::now();
        let last_progress = || {
            let moved = begun.max(self.last_progress());
            Some(last_delay().map_or(moved, |delay| delay.clamp(moved, moved + SPACE_WAIT_LIMIT)))
        };
        let mut work = pin!(work);
        let done = if let Ok(done) = timeout(PING_AFTER, work.as_mut()).await {
            done
        } else {
            let ping_task = self.ping_task(others);
            tokio::select! {
                biased;
                done = work => done,
                () = ping_task.silent.cancelled() => return Err(PeerFailure::Silent),
                () = stalled(self.hangs_after, last_progress) => {
                    return Err(PeerFailure::Hangs(self.hangs_after));
                }
            }
        };
        *self.last_finished.lock() = Instant::now();
        Ok(done)
    }

    fn ping_task(&self, others: impl FnOnce() -> Vec<DirectChannel>) -> Arc<PingTask> {
        let mut current = self.ping_task.lock();
        if let Some(ping_task) = current.upgrade() {
            return ping_task;
        }
        let ping_task = PingTask::start(self.peer.clone(), others());
        *current = Arc::downgrade(&ping_task);
        ping_task
    }
}

/// A peer that can be pinged.
trait PingTarget: Sync {
    /// Pings the peer and waits for the response. Returns false if the connection fails.
    fn ping(&self) -> impl Future<Output = bool> + Send;

    /// Returns the peer's round trip as far as it is known, or else zero.
    fn round_trip(&self) -> Duration;
}

impl PingTarget for DirectChannel {
    fn ping(&self) -> impl Future<Output = bool> + Send {
        self.responds_to_ping()
    }

    fn round_trip(&self) -> Duration {
        self.handshake_time()
    }
}

/// Returns once `peer` has left a ping unanswered while more than half of `others` responded to [`REFERENCE_PINGS`] in
/// a row, and has transferred no payload for as long as that took. Never returns without `others`; the connection's own
/// timeout then applies.
async fn wait_until_unresponsive<P: PingTarget>(peer: &P, others: &[P], last_moved: impl Fn() -> Option<Instant>) {
    loop {
        let overdue = async {
            let pinged = Instant::now();
            wait_for_majority_pings(others).await;
            let taken = pinged.elapsed();
            // The ping may have to open a connection first.
            sleep(ALLOWED_ROUND_TRIPS * peer.round_trip()).await;
            // On a slow link the ping queues behind payload.
            stalled(taken, &last_moved).await;
        };
        tokio::select! {
            // Prefer the peer's response if it arrives at the same time as the others'.
            biased;
            () = ping_until_response(peer) => {}
            () = overdue => return,
        }
        sleep(PING_INTERVAL).await;
    }
}

async fn wait_for_majority_pings<P: PingTarget>(others: &[P]) {
    let mut pings: FuturesUnordered<_> = others.iter().map(ping_repeatedly).collect();
    for _ in 0..=others.len() / 2 {
        if pings.next().await.is_none() {
            std::future::pending::<()>().await;
        }
    }
}

async fn ping_repeatedly<P: PingTarget>(other: &P) {
    for _ in 0..REFERENCE_PINGS {
        ping_until_response(other).await;
        sleep(PING_INTERVAL).await;
    }
}

/// Pings `peer` until it responds, reconnecting if necessary.
async fn ping_until_response<P: PingTarget>(peer: &P) {
    while !peer.ping().await {
        sleep(PING_INTERVAL).await;
    }
}
