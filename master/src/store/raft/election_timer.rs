//! Starts an election as soon as there is evidence that the leader is lost.
//!
//! openraft's election timeout is fixed, and has to suit the slowest supported link. This timer acts earlier if the
//! leader's address refuses a probe, or if the silence is far longer than recent ones. It affects only when an election
//! begins, and so cannot break Raft's guarantees.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::transport::CALL_TIMEOUT;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::network::{NetVote, RPCOption, RaftNetworkFactory};
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::leader_contact::{LeaderContact, Silence};
use super::settings::PROBE_AFTER;
use super::{Peers, Raft, Types, Vote};

/// Random delay of a campaign, in which the other followers reach the same verdict.
const CAMPAIGN_DELAY_MS: Range<u64> = 10..100;
/// Time that a campaign gets on a fast network, before the next one begins.
const CAMPAIGN_TIME: Duration = Duration::from_millis(200);

/// The task that watches the leader while this master is not the leader itself.
pub(super) struct ElectionTimer<N> {
    pub(super) raft: Raft,
    pub(super) me: u64,
    pub(super) network: N,
    pub(super) peers: Arc<Peers>,
    pub(super) contact: Arc<Mutex<LeaderContact>>,
}

impl<N: RaftNetworkFactory<Types>> ElectionTimer<N> {
    /// Runs until Raft stops. `leads` shows whether this master is the leader.
    pub(super) async fn run(mut self, mut leads: watch::Receiver<bool>) {
        while leads.wait_for(|leads| !*leads).await.is_ok() && self.step().await.is_ok() {}
    }

    async fn step(&mut self) -> Result<(), Fatal<Types>> {
        let (silence, limit) = self.silence();
        if silence.since.elapsed() < PROBE_AFTER {
            sleep_until(silence.since + PROBE_AFTER).await;
            return Ok(());
        }
        let (leader, end) = (silence.vote.leader_id.node_id, silence.since + limit);
        if !silence.is_lost
            && Instant::now() < end
            && leader != self.me
            && timeout_at(end, self.still_leads(silence.vote)).await == Ok(true)
        {
            sleep_until(end.min(Instant::now() + PROBE_AFTER)).await;
            return Ok(());
        }
        if !self.contact.lock().give_up(silence) {
            return Ok(());
        }
        if leader != self.me {
            // Only a transfer makes openraft stop refusing votes before its timeout. One to the leader itself has no
            // other effect, and cannot be refused here.
            let transfer = TransferLeaderRequest::new(silence.vote, leader, None);
            self.raft.handle_transfer_leader(transfer).await?.ok();
        }
        sleep(Duration::from_millis(rand::random_range(CAMPAIGN_DELAY_MS))).await;
        if self.silence().0.is_lost && self.raft.runtime_config().is_elect_enabled() {
            self.raft.trigger().elect(true).await?;
        }
        sleep(CAMPAIGN_TIME).await;
        // The responses have replaced any earlier measurement by now.
        sleep(self.peers.extend_timeout(Duration::ZERO)).await;
        Ok(())
    }

    /// Returns the current silence and its limit.
    fn silence(&self) -> (Silence, Duration) {
        let vote = self.raft.server_metrics().borrow_watched().vote;
        let mut contact = self.contact.lock();
        (contact.silence(vote, Instant::now()), contact.silence_limit())
    }

    /// Returns true if the master of `vote` responds, and still leads or campaigns under that vote. The request is a
    /// pre-vote without a log, which every release denies.
    async fn still_leads(&mut self, vote: Vote) -> bool {
        let id = vote.leader_id.node_id;
        let peer = self.raft.server_metrics().borrow_watched().membership_config.get_node(&id).cloned();
        // A new member may follow a leader before it has received the membership.
        let Some(peer) = peer else { return true };
        let probe = VoteRequest::new(Vote::new(vote.leader_id.term, self.me), None);
        let mut client = self.network.new_client(id, &peer).await;
        let response = client.pre_vote(probe, RPCOption::new(CALL_TIMEOUT)).await;
        response.is_ok_and(|response| response.vote.leader_id == vote.leader_id && response.vote >= vote)
    }
}
