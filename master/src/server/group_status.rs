//! Status reporting for the masters of the Raft group.

use cairn_proto::wire;

use crate::store::{MemberRole, MemberState, MemberStatus, ReplicatedStore};

/// A source of the status of the Raft group's members.
pub(crate) trait Group: Send + Sync {
    /// Returns the status of every master in the group.
    fn masters(&self) -> Vec<wire::MasterStatus>;
}

/// Returns the addresses of all masters, so that clients and nodes can update their address lists.
pub(crate) fn addresses(group: &dyn Group) -> Vec<String> {
    group.masters().into_iter().map(|master| master.address).collect()
}

impl Group for ReplicatedStore {
    fn masters(&self) -> Vec<wire::MasterStatus> {
        self.members_status().into_iter().map(wire::MasterStatus::from).collect()
    }
}

impl From<MemberStatus> for wire::MasterStatus {
    fn from(status: MemberStatus) -> Self {
        Self {
            id: status.member.id,
            name: status.member.name,
            address: status.member.address,
            state: wire::MasterState::from(status.state).into(),
            elected: status.elected,
            raft_leader: status.raft_leader,
            applied_index: status.applied_index,
            voter: status.role == MemberRole::Voter,
            disk: status.disk.to_wire(),
            room: status.room,
            program: status.program,
            lapsed: status.lapsed,
        }
    }
}

impl From<MemberState> for wire::MasterState {
    fn from(state: MemberState) -> Self {
        match state {
            MemberState::Active => Self::Active,
            MemberState::Unreachable => Self::Unreachable,
            MemberState::Unknown => Self::Unknown,
        }
    }
}
