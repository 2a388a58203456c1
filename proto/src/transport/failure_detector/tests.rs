use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::{PING_INTERVAL, PingTarget, REFERENCE_PINGS, wait_until_unresponsive};
use crate::transport::{RESPONSE_TIMEOUT, round_trips};

/// A fake peer that responds to each ping after a fixed delay, or never if the delay is `None`. The delay is three
/// round trips, as on a new connection with TLS.
struct Peer(Option<Duration>);

impl PingTarget for Peer {
    async fn ping(&self) -> bool {
        match self.0 {
            Some(takes) => sleep(takes).await,
            None => std::future::pending().await,
        }
        true
    }

    fn round_trip(&self) -> Duration {
        self.0.unwrap_or_default() / 3
    }
}

const QUICK: Peer = Peer(Some(Duration::from_millis(1)));
const SLOW: Peer = Peer(Some(Duration::from_secs(1)));
const STOPPED: Peer = Peer(None);

/// Returns how long it takes to declare `peer` dead, or `None` if that does not happen within an hour.
async fn time_to_detect(peer: Peer, others: &[Peer]) -> Option<Duration> {
    let start = Instant::now();
    timeout(Duration::from_hours(1), wait_until_unresponsive(&peer, others, || None))
        .await
        .ok()
        .map(|()| start.elapsed())
}

#[tokio::test(start_paused = true)]
async fn slow_peer_is_not_declared_dead() {
    assert_eq!(time_to_detect(SLOW, &[QUICK, QUICK, QUICK]).await, None);
    assert_eq!(time_to_detect(Peer(Some(round_trips(3))), &[QUICK, QUICK, QUICK]).await, None);
    assert!(REFERENCE_PINGS * PING_INTERVAL >= RESPONSE_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn unresponsive_peer_is_detected_within_seconds() {
    let found = time_to_detect(STOPPED, &[QUICK, QUICK, STOPPED]).await.unwrap();
    assert!(found < Duration::from_secs(3), "{found:?}");
}

#[tokio::test(start_paused = true)]
async fn detection_takes_longer_if_all_peers_are_slow() {
    let found = time_to_detect(STOPPED, &[SLOW, SLOW, SLOW]).await.unwrap();
    assert!(found >= REFERENCE_PINGS * (Duration::from_secs(1) + PING_INTERVAL), "{found:?}");
}

#[tokio::test(start_paused = true)]
async fn detection_requires_a_responsive_majority() {
    assert_eq!(time_to_detect(STOPPED, &[QUICK, STOPPED, STOPPED]).await, None);
    assert_eq!(time_to_detect(STOPPED, &[QUICK, STOPPED]).await, None);
    assert_eq!(time_to_detect(STOPPED, &[]).await, None);
}

#[tokio::test(start_paused = true)]
async fn peer_is_alive_while_transferring_payload() {
    let transfer_end = Instant::now() + Duration::from_mins(1);
    wait_until_unresponsive(&STOPPED, &[QUICK, QUICK, QUICK], || Some(Instant::now().min(transfer_end))).await;
    let after = transfer_end.elapsed();
    assert!((REFERENCE_PINGS * PING_INTERVAL..Duration::from_secs(3)).contains(&after), "{after:?}");
}
