use std::time::Duration;

use h2::{Ping, PingPong};
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::Liveness;
use super::traffic::{Traffic, stalled};

/// How long a probe may stay unanswered after the connection last moved payload: it queues behind the bytes in the
/// socket.
const DRAIN_LIMIT: Duration = Duration::from_secs(20);

/// Somebody who wants to know whether the peer of a connection answers a probe.
pub(super) type Asking = oneshot::Sender<()>;

/// Returns when the peer leaves a probe unanswered and no payload moves. A probe is sent on request, and after each
/// interval in which the peer sent nothing (`has_spoken` returns whether it did since the last call).
pub(super) async fn silence(
    mut probes: PingPong,
    mut asked: mpsc::Receiver<Asking>,
    liveness: Liveness,
    traffic: &Traffic,
    has_spoken: impl Fn() -> bool,
) {
    loop {
        // What came before does not count, nor does the answer to a probe.
        has_spoken();
        let asking = tokio::select! {
            Some(asking) = asked.recv() => Some(asking),
            () = sleep(liveness.interval()) => None,
        };
        if asking.is_none() && has_spoken() {
            continue;
        }
        let overdue = async {
            sleep(liveness.deadline()).await;
            stalled(DRAIN_LIMIT, || traffic.last_moved()).await;
        };
        let why = tokio::select! {
            biased;
            answer = probes.ping(Ping::opaque()) => match answer {
                Ok(_) => {
                    // The requester may have stopped waiting.
                    let _ = asking.map(|asking| asking.send(()));
                    continue;
                }
                Err(error) => error.to_string(),
            },
            () = overdue => "timed out".to_owned(),
        };
        tracing::debug!(why, "a peer does not answer probes");
        return;
    }
}
