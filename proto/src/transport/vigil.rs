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

use super::{DirectChannel, stalled};

/// Time that a request may take before its peer is pinged.
const TRUST: Duration = Duration::from_millis(250);
/// Delay between a ping response and the next ping.
const PAUSE: Duration = Duration::from_millis(250);
/// Number of consecutive pings that other peers must answer before an unresponsive peer is declared dead.
const BEATS: u32 = 8;
/// Maximum number of other peers that are pinged for comparison.
const COMPANY: usize = 8;

/// The reason why a [`Vigil`] stopped waiting for a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Gone {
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
pub struct Vigil {
    peer: PeerChannels,
    hangs_after: Duration,
    finished: Mutex<Instant>,
    probing: Mutex<Weak<Probing>>,
}

/// All connections to the watched peer.
#[derive(Debug, Clone)]
struct PeerChannels {
    probed: DirectChannel,
    bulk: Vec<DirectChannel>,
}

impl PeerChannels {
    fn last_moved(&self) -> Option<Instant> {
        self.bulk.iter().chain([&self.probed]).filter_map(DirectChannel::last_moved).max()
    }
}

/// A ping task that runs while any caller waits for the peer.
#[derive(Debug)]
struct Probing {
    silent: CancellationToken,
    _task: AbortOnDropHandle<()>,
}

impl Vigil {
    /// Creates a detector that pings over `peer`, which should carry no bulk data. A peer that responds to pings counts
    /// as hung if it neither finishes a request nor transfers payload for `hangs_after`.
    pub fn over(peer: DirectChannel, hangs_after: Duration) -> Self {
        let peer = PeerChannels { probed: peer, bulk: Vec::new() };
        Self { peer, hangs_after, finished: Mutex::new(Instant::now()), probing: Mutex::default() }
    }

    /// Also counts transfers on `bulk`, further connections to the same peer, as progress.
    #[must_use]
    pub fn with_bulk(mut self, bulk: impl IntoIterator<Item = DirectChannel>) -> Self {
        self.peer.bulk.extend(bulk);
        self
    }

    /// Returns when the peer last finished a request or transferred payload.
    pub fn last_progress(&self) -> Instant {
        let finished = *self.finished.lock();
        self.peer.last_moved().map_or(finished, |moved| moved.max(finished))
    }

    /// Awaits `work`, or fails if the peer is dead or hung. `others` returns the peers to compare with, of which the
    /// first 8 are used.
    pub async fn unless_gone<T>(
        &self,
        others: impl FnOnce() -> Vec<DirectChannel>,
        work: impl Future<Output = T>,
    ) -> Result<T, Gone> {
        let begun = Instant::now();
        let mut work = pin!(work);
        let done = if let Ok(done) = timeout(TRUST, work.as_mut()).await {
            done
        } else {
            let probing = self.probing(others);
            tokio::select! {
                biased;
                done = work => done,
                () = probing.silent.cancelled() => return Err(Gone::Silent),
                () = stalled(self.hangs_after, || Some(begun.max(self.last_progress()))) => {
                    return Err(Gone::Hangs(self.hangs_after));
                }
            }
        };
        *self.finished.lock() = Instant::now();
        Ok(done)
    }

    fn probing(&self, others: impl FnOnce() -> Vec<DirectChannel>) -> Arc<Probing> {
        let mut current = self.probing.lock();
        if let Some(probing) = current.upgrade() {
            return probing;
        }
        let silent = CancellationToken::new();
        let (peer, mut others, told) = (self.peer.clone(), others(), silent.clone());
        others.truncate(COMPANY);
        let task = tokio::spawn(async move {
            silence_among(&peer.probed, &others, || peer.last_moved()).await;
            told.cancel();
        });
        let probing = Arc::new(Probing { silent, _task: AbortOnDropHandle::new(task) });
        *current = Arc::downgrade(&probing);
        probing
    }
}

/// A peer that can be pinged.
trait Probed: Sync {
    /// Pings the peer and waits for the response. Returns false if the connection fails.
    fn answers(&self) -> impl Future<Output = bool> + Send;
}

impl Probed for DirectChannel {
    fn answers(&self) -> impl Future<Output = bool> + Send {
        self.answers_probe()
    }
}

/// Returns once `peer` has left a ping unanswered while more than half of `others` responded to [`BEATS`] in a row, and
/// has transferred no payload for as long as that took. Never returns without `others`; the connection's own timeout
/// then applies.
async fn silence_among<P: Probed>(peer: &P, others: &[P], last_moved: impl Fn() -> Option<Instant>) {
    loop {
        let overdue = async {
            let probed = Instant::now();
            most_beat(others).await;
            // On a slow link the ping queues behind payload.
            stalled(probed.elapsed(), &last_moved).await;
        };
        tokio::select! {
            // Prefer the peer's response if it arrives at the same time as the others'.
            biased;
            () = ping_until_response(peer) => {}
            () = overdue => return,
        }
        sleep(PAUSE).await;
    }
}

async fn most_beat<P: Probed>(others: &[P]) {
    let mut beating: FuturesUnordered<_> = others.iter().map(beat).collect();
    for _ in 0..=others.len() / 2 {
        if beating.next().await.is_none() {
            std::future::pending::<()>().await;
        }
    }
}

async fn beat<P: Probed>(other: &P) {
    for _ in 0..BEATS {
        ping_until_response(other).await;
        sleep(PAUSE).await;
    }
}

/// Pings `peer` until it responds, reconnecting if necessary.
async fn ping_until_response<P: Probed>(peer: &P) {
    while !peer.answers().await {
        sleep(PAUSE).await;
    }
}
