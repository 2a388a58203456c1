use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::Instant;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::{RaftDataMetrics, RaftServerMetrics};
use openraft::type_config::alias::WatchReceiverOf;

use super::settings::{ELECTION_TIMEOUT_MAX_MS, QUORUM_LOSS_PROBE_INTERVAL_MS};
use super::write_timer::WriteTimer;
use super::{Raft, Types};

/// Time after a leader's last message during which followers refuse to vote for another.
const FOLLOWER_LEASE: Duration = Duration::from_millis(ELECTION_TIMEOUT_MAX_MS);
/// Length of each alternating pause and probe phase after quorum loss.
const PHASE: Duration = Duration::from_millis(QUORUM_LOSS_PROBE_INTERVAL_MS);

/// A gate that pauses replication while the leader gets no responses from a quorum, or while its own disk hangs.
///
/// Followers that still receive the leader's messages do not elect another, so a leader that can send but not receive
/// would block the group. openraft pauses heartbeats on the same schedule, but retransmits unacknowledged entries
/// indefinitely. A leader whose disk hangs would block the group too, because heartbeats need no disk.
pub(crate) struct QuorumLossGate {
    metrics: OnceLock<Metrics>,
    log_write: WriteTimer,
    disk_hung: AtomicBool,
}

struct Metrics {
    data: WatchReceiverOf<Types, RaftDataMetrics<Types>>,
    server: WatchReceiverOf<Types, RaftServerMetrics<Types>>,
}

impl QuorumLossGate {
    pub(super) fn new(log_write: WriteTimer) -> Self {
        Self { metrics: OnceLock::new(), log_write, disk_hung: AtomicBool::new(false) }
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
        let may_send = !self.disk_hangs() && acked_at.is_none_or(|acked_at| may_send_after(acked_at.elapsed()));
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

/// Returns true if a leader may send, given the time since its last quorum acknowledgement.
fn may_send_after(since: Duration) -> bool {
    let Some(over) = since.checked_sub(FOLLOWER_LEASE) else { return true };
    (over.as_nanos() / PHASE.as_nanos()) % 2 == 1
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{FOLLOWER_LEASE, PHASE, may_send_after};

    const MILLISECOND: Duration = Duration::from_millis(1);
    /// One millisecond before the first pause.
    const BEFORE_PAUSE: Duration = Duration::from_millis(super::ELECTION_TIMEOUT_MAX_MS - 1);

    #[test]
    fn leader_with_a_recent_quorum_ack_may_send() {
        assert!(may_send_after(Duration::ZERO));
        assert!(may_send_after(BEFORE_PAUSE));
    }

    #[test]
    fn leader_without_quorum_alternates_between_silence_and_sending() {
        assert!(!may_send_after(FOLLOWER_LEASE));
        assert!(!may_send_after(BEFORE_PAUSE + PHASE));
        assert!(may_send_after(BEFORE_PAUSE + MILLISECOND + PHASE));
        assert!(!may_send_after(FOLLOWER_LEASE + 2 * PHASE));
    }

    #[test]
    fn pause_is_long_enough_for_election() {
        // The pause must cover the followers' leader lease, the longest election timeout, and the vote.
        let votes = Duration::from_millis(200);
        assert!(PHASE >= FOLLOWER_LEASE + FOLLOWER_LEASE + votes);
    }
}
