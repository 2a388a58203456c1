//! Sends the leader's heartbeats. openraft's own timer is off, because its interval is also the deadline of a heartbeat.

use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::Raft;

/// Interval between the leader's heartbeats while a follower has not acknowledged the last one, and half of the
/// interval otherwise.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

/// Runs until Raft stops. `leads` shows whether this master is the leader.
pub(super) async fn run(raft: Raft, mut leads: watch::Receiver<bool>) {
    while leads.wait_for(|leads| *leads).await.is_ok() {
        let mut sent = None;
        while *leads.borrow_and_update() {
            // A heartbeat that every follower has acknowledged lasts for two intervals.
            if !sent.take().is_some_and(|sent| is_acknowledged(&raft, sent)) {
                sent = Some(Instant::now());
                if raft.trigger().heartbeat().await.is_err() {
                    return;
                }
            }
            if matches!(timeout(HEARTBEAT_INTERVAL, leads.changed()).await, Ok(Err(_))) {
                return;
            }
        }
    }
}

/// Returns true if every follower has responded to a request from `sent` or later.
fn is_acknowledged(raft: &Raft, sent: Instant) -> bool {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let Some(responses) = &metrics.heartbeat else { return false };
    let mut followers = responses.iter().filter(|(id, _)| **id != metrics.id);
    followers.all(|(_, request)| request.is_some_and(|request| request.elapsed() <= sent.elapsed()))
}
