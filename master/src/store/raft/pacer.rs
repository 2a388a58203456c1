//! Runs Raft's timers only while they can have an effect.
//!
//! openraft ticks five times per heartbeat interval on every master, and each tick wakes its core. A tick only sends a
//! leader's heartbeat or starts a follower's election, so the pacer sends the heartbeats itself, and enables the ticks
//! only while no leader is in contact.

use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::Raft;
use super::settings::ELECTION_TIMEOUT_MIN_MS;

/// Interval between the leader's heartbeats while a follower has not acknowledged the last one, and half of the
/// interval otherwise.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
/// Time after a leader's request in which no election is due.
const QUIET_PERIOD: Duration = Duration::from_millis(ELECTION_TIMEOUT_MIN_MS);

/// The time of the latest request that this master has accepted from a leader.
#[derive(Debug, Clone, Default)]
pub(super) struct LeaderContact(Arc<Mutex<Option<Instant>>>);

impl LeaderContact {
    pub(super) fn record(&self, received: Instant) {
        *self.0.lock() = Some(received);
    }

    /// Returns the time before which no election is due, unless it has passed.
    fn quiet_until(&self, now: Instant) -> Option<Instant> {
        self.0.lock().map(|received| received + QUIET_PERIOD).filter(|until| *until > now)
    }
}

/// Runs until Raft stops. `leads` shows whether this master is the leader.
pub(super) async fn run(raft: Raft, mut leads: watch::Receiver<bool>, contact: LeaderContact) {
    let mut sent = None;
    loop {
        let (now, is_leader) = (Instant::now(), *leads.borrow_and_update());
        let quiet_until = contact.quiet_until(now);
        raft.runtime_config().tick(!is_leader && quiet_until.is_none());
        let next_round = if is_leader {
            // A heartbeat that every follower has acknowledged lasts for two intervals.
            if !sent.take().is_some_and(|sent| is_acknowledged(&raft, sent)) {
                if raft.trigger().heartbeat().await.is_err() {
                    return;
                }
                sent = Some(now);
            }
            now + HEARTBEAT_INTERVAL
        } else {
            sent = None;
            quiet_until.unwrap_or(now + QUIET_PERIOD)
        };
        if matches!(timeout_at(next_round, leads.changed()).await, Ok(Err(_))) {
            return;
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
