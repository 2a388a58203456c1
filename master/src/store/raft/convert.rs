//! Protobuf conversions of log ids and votes, which both log entries and RPC messages use.

use cairn_proto::wire;
use openraft::vote::{RaftLeaderId, RaftVote, leader_id_adv::LeaderId};

use super::{LogId, Vote};

/// Error for a malformed Raft message or stored record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid Raft message: {what}")]
pub(crate) struct InvalidMessage {
    /// Description of the problem.
    pub(crate) what: String,
}

impl InvalidMessage {
    pub(super) fn new(what: impl Into<String>) -> Self {
        Self { what: what.into() }
    }

    pub(super) fn missing(field: &str) -> Self {
        Self::new(format!("{field} is missing"))
    }
}

pub(crate) fn log_id_to_wire(log_id: &LogId) -> wire::LogId {
    wire::LogId { term: log_id.leader_id.term, master: log_id.leader_id.node_id, index: log_id.index }
}

pub(crate) fn log_id_from_wire(log_id: &wire::LogId) -> LogId {
    LogId::new(LeaderId::new(log_id.term, log_id.master), log_id.index)
}

pub(crate) fn vote_to_wire(vote: &Vote) -> wire::RaftVote {
    let leader = vote.leader_id();
    wire::RaftVote { term: leader.term, master: leader.node_id, committed: vote.is_committed() }
}

pub(crate) fn vote_from_wire(vote: &wire::RaftVote) -> Vote {
    Vote::from_leader_id(LeaderId::new(vote.term, vote.master), vote.committed)
}
