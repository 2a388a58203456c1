//! Slow is not gone: how whoever waits for a peer learns that there is nothing to wait for.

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

/// Nobody is probed for what is done within this time.
const TRUST: Duration = Duration::from_millis(250);
/// From the answer to a probe to the next one.
const PAUSE: Duration = Duration::from_millis(250);
/// Probes that others answer, one after the other, while a peer that is gone answers none.
const BEATS: u32 = 8;
/// Others that are probed beside a peer, at most.
const COMPANY: usize = 8;

/// Why there is nothing to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Gone {
    /// Probes stay unanswered.
    #[error("answers nothing, while others do")]
    Silent,
    /// Only probes are answered.
    #[error("is there, and finished nothing for {} s", .0.as_secs())]
    Hangs(Duration),
}

/// Failure detector for one peer. A request may take any time, as long as the peer answers probes and makes progress for
/// any caller: it finishes a request or moves payload. The peer is silent when it leaves a probe unanswered and moves
/// nothing while most other peers answer several in a row. So a load that slows all peers, or this process, blames none.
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

/// Goes on while anybody waits.
#[derive(Debug)]
struct Probing {
    silent: CancellationToken,
    _task: AbortOnDropHandle<()>,
}

impl Vigil {
    /// Probes go over `peer`, which should not carry bulk. A peer that answers them hangs when it has neither finished a
    /// request nor moved payload for `hangs_after`.
    pub fn over(peer: DirectChannel, hangs_after: Duration) -> Self {
        let peer = PeerChannels { probed: peer, bulk: Vec::new() };
        Self { peer, hangs_after, finished: Mutex::new(Instant::now()), probing: Mutex::default() }
    }

    /// Also counts the bytes on these connections to the same peer as its progress.
    #[must_use]
    pub fn with_bulk(mut self, bulk: impl IntoIterator<Item = DirectChannel>) -> Self {
        self.peer.bulk.extend(bulk);
        self
    }

    /// Returns when the peer last finished a request or moved payload.
    pub fn last_progress(&self) -> Instant {
        let finished = *self.finished.lock();
        self.peer.last_moved().map_or(finished, |moved| moved.max(finished))
    }

    /// Waits for `work` that the peer does, unless that is gone. `others`: whom to compare it with; the first few count.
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

/// Whom a probe can be sent to.
trait Probed: Sync {
    /// Whether it is answered; waits for as long as that is open.
    fn answers(&self) -> impl Future<Output = bool> + Send;
}

impl Probed for DirectChannel {
    fn answers(&self) -> impl Future<Output = bool> + Send {
        self.answers_probe()
    }
}

/// Returns once `peer` has left a probe unanswered while more than half of `others` answered [`BEATS`] in a row, and has
/// moved no payload for as long as that took. Without others it never returns: the connection's own timeout applies.
async fn silence_among<P: Probed>(peer: &P, others: &[P], last_moved: impl Fn() -> Option<Instant>) {
    loop {
        let overdue = async {
            let probed = Instant::now();
            most_beat(others).await;
            // On a slow link the probe queues behind payload.
            stalled(probed.elapsed(), &last_moved).await;
        };
        tokio::select! {
            // An answer that came late, with all the others, is one.
            biased;
            () = answer(peer) => {}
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
        answer(other).await;
        sleep(PAUSE).await;
    }
}

/// Probes until there is an answer: a connection that broke is made again.
async fn answer<P: Probed>(peer: &P) {
    while !peer.answers().await {
        sleep(PAUSE).await;
    }
}
