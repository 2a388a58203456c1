//! Conversions between protobuf RPC messages and openraft types, with validation of incoming messages.

use cairn_proto::wire;
use cairn_proto::wire::append_entries_response::Outcome as WireOutcome;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, VoteRequest, VoteResponse,
};

use super::convert::{InvalidMessage, log_id_from_wire, log_id_to_wire, vote_from_wire, vote_to_wire};
use super::entry_convert::{entry_from_wire, entry_to_wire, membership_from_wire, membership_to_wire};
use super::{LogId, SnapshotMeta, StoredMembership, Types, Vote};

fn required_vote(vote: Option<wire::RaftVote>) -> Result<Vote, InvalidMessage> {
    vote.as_ref().map(vote_from_wire).ok_or_else(|| InvalidMessage::missing("vote"))
}

pub(crate) fn append_to_wire(
    request: &AppendEntriesRequest<Types>,
    header: wire::RaftHeader,
) -> wire::AppendEntriesRequest {
    wire::AppendEntriesRequest {
        header: Some(header),
        vote: Some(vote_to_wire(&request.vote)),
        previous: request.prev_log_id.as_ref().map(log_id_to_wire),
        entries: request.entries.iter().map(entry_to_wire).collect(),
        committed: request.leader_commit.as_ref().map(log_id_to_wire),
    }
}

/// Converts an append request. Fails unless its entries are consecutive and directly follow `previous`.
pub(crate) fn append_from_wire(
    request: wire::AppendEntriesRequest,
) -> Result<AppendEntriesRequest<Types>, InvalidMessage> {
    let entries = request.entries.into_iter().map(entry_from_wire).collect::<Result<Vec<_>, _>>()?;
    let mut expected = request.previous.map_or(0, |previous| previous.index.saturating_add(1));
    for entry in &entries {
        if entry.log_id.index != expected {
            return Err(InvalidMessage::new(format!("got entry {}, expected entry {expected}", entry.log_id.index)));
        }
        expected = expected.saturating_add(1);
    }
    Ok(AppendEntriesRequest {
        vote: required_vote(request.vote)?,
        prev_log_id: request.previous.as_ref().map(log_id_from_wire),
        entries,
        leader_commit: request.committed.as_ref().map(log_id_from_wire),
    })
}

/// Returns the id up to which a follower's log matches once it has accepted all of `request`.
pub(crate) fn last_log_id(request: &AppendEntriesRequest<Types>) -> Option<LogId> {
    request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id)
}

/// Converts the response to a request whose [`last_log_id`] is `last`.
pub(crate) fn append_response_to_wire(
    response: &AppendResult<Types>,
    last: Option<LogId>,
) -> wire::AppendEntriesResponse {
    let outcome = match response {
        Ok(accepted) if *accepted == last => WireOutcome::Success(true),
        Ok(Some(log_id)) => WireOutcome::PartialSuccess(log_id_to_wire(log_id)),
        // Report "nothing accepted" as a conflict, so that the leader retries from an earlier index.
        Ok(None) | Err(AppendError::Conflict { .. }) => WireOutcome::Conflict(true),
        Err(AppendError::HigherVote(vote)) => WireOutcome::HigherVote(vote_to_wire(vote)),
    };
    wire::AppendEntriesResponse { outcome: Some(outcome), ..wire::AppendEntriesResponse::default() }
}

pub(crate) fn append_response_from_wire(
    response: &wire::AppendEntriesResponse,
    request: &AppendEntriesRequest<Types>,
) -> Result<AppendResult<Types>, InvalidMessage> {
    match &response.outcome {
        Some(WireOutcome::Success(true)) => Ok(Ok(last_log_id(request))),
        Some(WireOutcome::PartialSuccess(log_id)) => Ok(Ok(Some(log_id_from_wire(log_id)))),
        Some(WireOutcome::Conflict(true)) => {
            Ok(request.prev_log_id.map_or(Ok(None), |log_id| Err(AppendError::Conflict { log_id, hint: None })))
        }
        Some(WireOutcome::HigherVote(vote)) => Ok(Err(AppendError::HigherVote(vote_from_wire(vote)))),
        Some(WireOutcome::Success(false) | WireOutcome::Conflict(false)) | None => {
            Err(InvalidMessage::missing("outcome"))
        }
    }
}

pub(crate) fn vote_request_to_wire(
    request: &VoteRequest<Types>,
    header: wire::RaftHeader,
    pre_vote: bool,
) -> wire::VoteRequest {
    wire::VoteRequest {
        header: Some(header),
        vote: Some(vote_to_wire(&request.vote)),
        last_log_id: request.last_log_id.as_ref().map(log_id_to_wire),
        pre_vote,
        leadership_transfer: request.leadership_transfer_from.is_some(),
    }
}

/// Converts a vote request to a voter whose vote is `own`. Only the leader of the previous term can have transferred
/// its leadership to the candidate.
pub(crate) fn vote_request_from_wire(
    request: &wire::VoteRequest,
    own: Vote,
) -> Result<VoteRequest<Types>, InvalidMessage> {
    let last_log_id = request.last_log_id.as_ref().map(log_id_from_wire);
    let mut checked = VoteRequest::<Types>::new(required_vote(request.vote)?, last_log_id);
    let is_successor = checked.vote.leader_id.term.checked_sub(1) == Some(own.leader_id.term);
    checked.leadership_transfer_from = (request.leadership_transfer && is_successor).then_some(own);
    Ok(checked)
}

pub(crate) fn vote_response_to_wire(response: &VoteResponse<Types>) -> wire::VoteResponse {
    wire::VoteResponse {
        vote: Some(vote_to_wire(&response.vote)),
        last_log_id: response.last_log_id.as_ref().map(log_id_to_wire),
        granted: response.vote_granted,
        partial_snapshot: None,
    }
}

pub(crate) fn vote_response_from_wire(response: &wire::VoteResponse) -> Result<VoteResponse<Types>, InvalidMessage> {
    let last_log_id = response.last_log_id.as_ref().map(log_id_from_wire);
    Ok(VoteResponse::new(required_vote(response.vote)?, last_log_id, response.granted))
}

pub(crate) fn transfer_to_wire(
    request: &TransferLeaderRequest<Types>,
    header: wire::RaftHeader,
) -> wire::TransferLeaderRequest {
    wire::TransferLeaderRequest {
        header: Some(header),
        from: Some(vote_to_wire(request.from_leader())),
        to: *request.to_node_id(),
        last_log_id: request.last_log_id().map(log_id_to_wire),
    }
}

pub(crate) fn transfer_from_wire(
    request: &wire::TransferLeaderRequest,
) -> Result<TransferLeaderRequest<Types>, InvalidMessage> {
    let last_log_id = request.last_log_id.as_ref().map(log_id_from_wire);
    Ok(TransferLeaderRequest::new(required_vote(request.from)?, request.to, last_log_id))
}

/// Converts snapshot metadata. `snapshot_id` is used only in log messages.
pub(crate) fn snapshot_meta_to_wire(meta: &SnapshotMeta, snapshot_id: String) -> wire::SnapshotMeta {
    wire::SnapshotMeta {
        last_log_id: meta.last_log_id.as_ref().map(log_id_to_wire),
        membership_log_id: meta.last_membership.log_id().as_ref().map(log_id_to_wire),
        membership: Some(membership_to_wire(meta.last_membership.membership())),
        snapshot_id,
    }
}

pub(crate) fn snapshot_meta_from_wire(meta: wire::SnapshotMeta) -> Result<SnapshotMeta, InvalidMessage> {
    let membership = meta.membership.ok_or_else(|| InvalidMessage::missing("membership"))?;
    let membership_log_id = meta.membership_log_id.as_ref().map(log_id_from_wire);
    Ok(SnapshotMeta {
        last_log_id: meta.last_log_id.as_ref().map(log_id_from_wire),
        last_membership: StoredMembership::new(membership_log_id, membership_from_wire(membership)?),
    })
}

pub(crate) fn snapshot_response_from_wire(
    response: &wire::InstallSnapshotResponse,
) -> Result<SnapshotResponse<Types>, InvalidMessage> {
    Ok(SnapshotResponse::new(required_vote(response.vote)?))
}
