use std::time::Duration;

use h2::{Ping, PingPong};
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::Liveness;
use super::traffic::{Traffic, stalled};

/// Extra time for a ping after the connection last transferred payload, because the ping queues behind that payload.
const DRAIN_LIMIT: Duration = Duration::from_secs(20);

/// A request to ping the peer. The sender is notified when the peer responds.
pub(super) type PingRequest = oneshot::Sender<()>;

/// Pings the peer, and returns when a ping times out while no payload is transferred. A ping is sent on request and
/// after each idle interval. `take_activity` returns whether the peer has sent anything since its last call.
pub(super) async fn ping_until_timeout(
    mut probes: PingPong,
    mut asked: mpsc::Receiver<PingRequest>,
    liveness: Liveness,
    traffic: &Traffic,
    take_activity: impl Fn() -> bool,
) {
    loop {
        // Reset the flag, so that earlier traffic and ping responses do not count as activity.
        take_activity();
        let asking = tokio::select! {
            Some(asking) = asked.recv() => Some(asking),
            () = sleep(liveness.interval()) => None,
        };
        if asking.is_none() && take_activity() {
            continue;
        }
        let overdue = async {
            sleep(liveness.deadline()).await;
            stalled(DRAIN_LIMIT, || traffic.last_moved()).await;
        };
        let why = tokio::select! {
            biased;
            response = probes.ping(Ping::opaque()) => match response {
                Ok(_) => {
                    // The requester may have stopped waiting.
                    let _ = asking.map(|asking| asking.send(()));
                    continue;
                }
                Err(error) => error.to_string(),
            },
            () = overdue => "timed out".to_owned(),
        };
        tracing::debug!(why, "closing the connection: the peer did not respond to a ping");
        return;
    }
}
