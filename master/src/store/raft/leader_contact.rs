//! A follower's record of the requests from its leader, from which it decides whether that leader is slow or lost.

use std::time::Duration;

use cairn_proto::transport::RecentDelay;
use tokio::time::Instant;

use super::Vote;
use super::settings::{HEARTBEAT_INTERVAL, SILENCE_LIMIT};

/// The latest contact with the leader, or with the candidate that this master has voted for.
#[derive(Debug, Default)]
pub(super) struct LeaderContact {
    latest: Option<Silence>,
    /// The time by which heartbeats have been late.
    delay: RecentDelay,
}

/// The time since the last contact with the master of a vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Silence {
    pub(super) vote: Vote,
    pub(super) since: Instant,
    /// Whether this master has given up on that one, and so supports an election.
    pub(super) is_lost: bool,
}

impl Silence {
    /// Returns true if the master `me` follows a leader that it has not given up on, and so must refuse its vote.
    pub(super) fn has_leader(self, me: u64) -> bool {
        self.vote.committed && self.vote.leader_id.node_id != me && !self.is_lost
    }
}

impl LeaderContact {
    /// Records a request from the leader with `vote`, unless a later vote is known.
    pub(super) fn record_request(&mut self, vote: Vote, now: Instant) {
        match self.latest {
            Some(latest) if latest.vote > vote => return,
            Some(latest) if latest.vote == vote => {
                self.delay.record((now - latest.since).saturating_sub(HEARTBEAT_INTERVAL), now);
            }
            _ => {}
        }
        self.latest = Some(Silence { vote, since: now, is_lost: false });
    }

    /// Returns the current silence. A new `vote` of this master begins one.
    pub(super) fn silence(&mut self, vote: Vote, now: Instant) -> Silence {
        self.latest.take_if(|latest| latest.vote < vote);
        *self.latest.get_or_insert(Silence { vote, since: now, is_lost: false })
    }

    /// Returns the length at which a silence shows that the leader is lost.
    pub(super) fn silence_limit(&self) -> Duration {
        self.delay.extend(SILENCE_LIMIT)
    }

    /// Gives up on the leader. Returns false instead if `silence` has ended meanwhile.
    pub(super) fn give_up(&mut self, silence: Silence) -> bool {
        let current =
            self.latest.as_mut().filter(|latest| (latest.vote, latest.since) == (silence.vote, silence.since));
        current.map(|current| current.is_lost = true).is_some()
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::transport::SUPPORTED_ROUND_TRIP;
    use cairn_proto::wire::RaftVote;

    use super::super::convert::vote_from_wire;
    use super::{HEARTBEAT_INTERVAL, Instant, LeaderContact, SILENCE_LIMIT, Vote};

    const ME: u64 = 1;

    fn leader(term: u64) -> Vote {
        vote_from_wire(&RaftVote { term, master: 2, committed: true })
    }

    #[test]
    fn late_heartbeats_extend_the_silence_limit() {
        let (mut contact, start) = (LeaderContact::default(), Instant::now());
        contact.record_request(leader(1), start);
        contact.record_request(leader(1), start + HEARTBEAT_INTERVAL);
        assert_eq!(contact.silence_limit(), SILENCE_LIMIT);
        contact.record_request(leader(1), start + HEARTBEAT_INTERVAL + SUPPORTED_ROUND_TRIP / 2);
        assert!(contact.silence_limit() > SUPPORTED_ROUND_TRIP);
    }

    #[test]
    fn votes_are_refused_again_once_a_lost_leader_is_back() {
        let (mut contact, start) = (LeaderContact::default(), Instant::now());
        let silence = contact.silence(leader(2), start);
        assert!(contact.silence(leader(2), start).has_leader(ME));
        assert!(contact.give_up(silence) && !contact.silence(leader(2), start).has_leader(ME));
        contact.record_request(leader(1), start + SILENCE_LIMIT);
        assert!(!contact.silence(leader(2), start).has_leader(ME), "a former leader does not count");
        contact.record_request(leader(2), start + SILENCE_LIMIT);
        assert!(!contact.give_up(silence) && contact.silence(leader(2), start).has_leader(ME));
    }
}
