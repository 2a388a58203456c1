//! Status reporting for the masters of the Raft group.

use std::time::Duration;

use cairn_proto::wire;
use cairn_proto::wire::connectivity_client::ConnectivityClient;
use futures_util::future::join_all;
use tokio::time::timeout;
use tonic::async_trait;

use crate::cluster::nodes::Nodes;
use crate::store::{MemberRole, MemberState, MemberStatus, ReplicatedStore};

/// Timeout for checking whether another master is running, on a fast network.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(1);

/// A source of the status of the Raft group's members.
#[async_trait]
pub(crate) trait Group: Send + Sync {
    /// Returns the status of every master in the group.
    fn masters(&self) -> Vec<wire::MasterStatus>;

    /// Contacts the master `id`, and returns whether it responds with its registered directory.
    async fn responds(&self, id: u64) -> bool;
}

/// Returns the addresses of all masters, so that clients and nodes can update their address lists.
pub(crate) fn addresses(group: &dyn Group) -> Vec<String> {
    group.masters().into_iter().map(|master| master.address).collect()
}

/// Contacts every daemon in `status`, and corrects the state of those that have stopped since their last heartbeat.
pub(crate) async fn confirm_daemons(
    status: &mut wire::GetStatusResponse,
    group: &dyn Group,
    nodes: &Nodes,
    wakes_disks: bool,
) {
    let masters = join_all(status.masters.iter_mut().map(|master| confirm_master(group, master)));
    let nodes = join_all(status.nodes.iter_mut().map(|node| nodes.confirm_running(node, wakes_disks)));
    tokio::join!(masters, nodes);
}

async fn confirm_master(group: &dyn Group, listed: &mut wire::MasterStatus) {
    if !group.responds(listed.id).await {
        listed.set_state(wire::MasterState::Unreachable);
    }
}

impl ReplicatedStore {
    /// Returns the masters as `cairn status` lists them.
    #[doc(hidden)]
    pub fn listed_masters(&self) -> Vec<wire::MasterStatus> {
        self.masters()
    }
}

#[async_trait]
impl Group for ReplicatedStore {
    fn masters(&self) -> Vec<wire::MasterStatus> {
        let listed = |status: MemberStatus| wire::MasterStatus {
            damaged: self.is_damaged(status.member.id),
            lag: self.lag_of(status.member.id),
            encryption: self.encryption_of(status.member.id).into(),
            report_age_s: self.report_age(status.member.id).map(|age| age.as_secs()),
            ..status.into()
        };
        self.members_status().into_iter().map(listed).collect()
    }

    async fn responds(&self, id: u64) -> bool {
        let Some(master) = self.members_status().into_iter().find(|status| status.member.id == id) else {
            return false;
        };
        if master.disk == self.master_id() {
            return true;
        }
        let Ok(channel) = self.channel_to(&master.member) else { return false };
        let mut client = ConnectivityClient::new(channel);
        let request = wire::ProbeNodesRequest { target_disk: master.disk.to_wire(), nodes: Vec::new() };
        timeout(self.extend_timeout(CONTACT_TIMEOUT), client.probe_nodes(request))
            .await
            .is_ok_and(|result| result.is_ok())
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
            damaged: false,
            lag: None,
            encryption: wire::Encryption::Unspecified.into(),
            report_age_s: None,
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
