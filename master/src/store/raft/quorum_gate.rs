use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::Instant;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::{RaftDataMetrics, RaftServerMetrics};
use openraft::type_config::alias::WatchReceiverOf;

use super::settings::SILENCE_LIMIT;
use super::write_timer::WriteTimer;
use super::{Peers, Raft, Types};

/// A gate that pauses replication while the leader gets no responses from a quorum, or while its own disk hangs.
///
/// Followers that still receive the leader's messages do not elect another, so a leader that can send but not receive
/// would block the group. openraft's own pause derives from its election timeout, and so suits only the slowest link. A
/// leader whose disk hangs would block the group too, because heartbeats need no disk.
pub(crate) struct QuorumLossGate {
    metrics: OnceLock<Metrics>,
    log_write: WriteTimer,
    disk_hung: AtomicBool,
    peers: Arc<Peers>,
}

struct Metrics {
    data: WatchReceiverOf<Types, RaftDataMetrics<Types>>,
    server: WatchReceiverOf<Types, RaftServerMetrics<Types>>,
}

impl QuorumLossGate {
    pub(super) fn new(log_write: WriteTimer, peers: Arc<Peers>) -> Self {
        Self { metrics: OnceLock::new(), log_write, disk_hung: AtomicBool::new(false), peers }
    }

    /// Connects the gate to the metrics of a started Raft instance.
    pub(super) fn follow(&self, raft: &Raft) {
        // Called once per group; later calls have no effect.
        self.metrics.get_or_init(|| Metrics { data: raft.data_metrics(), server: raft.server_metrics() });
    }

    /// Returns true if this master may send entries and heartbeats now.
    pub(super) fn may_send(&self) -> bool {
        let Some(metrics) = self.metrics.get() else { return true };
        let acked_at = metrics.data.borrow_watched().last_quorum_acked;
        let limit = self.peers.extend_timeout(SILENCE_LIMIT);
        let may_send = !self.disk_hangs() && acked_at.is_none_or(|acked_at| may_send_after(acked_at.elapsed(), limit));
        may_send || metrics.is_sole_voter()
    }

    /// Returns true while a log write is overdue, and logs when that begins.
    fn disk_hangs(&self) -> bool {
        let hangs = self.log_write.is_overdue(std::time::Instant::now());
        if !self.disk_hung.swap(hangs, Ordering::Relaxed) && hangs {
            tracing::warn!("a write to the Raft log hangs, so another master must take over; check this master's disk");
        }
        hangs
    }
}

impl Metrics {
    /// Returns true if this master is the only voter, and so forms a quorum by itself.
    fn is_sole_voter(&self) -> bool {
        let server = self.server.borrow_watched();
        server.membership_config.voter_ids().eq([server.id])
    }
}

/// Returns true if a leader may send, given the time since its last quorum acknowledgement. After the silence `limit`,
/// it alternately pauses and sends. A pause covers the same limit at the followers, and as much for their election.
fn may_send_after(since: Duration, limit: Duration) -> bool {
    let Some(over) = since.checked_sub(limit) else { return true };
    (over.as_nanos() / (2 * limit).as_nanos()) % 2 == 1
}

#[cfg(test)]
mod tests {
    use super::{Duration, may_send_after};

    #[test]
    fn leader_without_quorum_alternates_between_silence_and_sending() {
        let may_send = |ms| may_send_after(Duration::from_millis(ms), Duration::from_secs(1));
        assert_eq!([0, 999, 1000, 2999, 3000, 4999, 5000].map(may_send), [true, true, false, false, true, true, false]);
    }
}
