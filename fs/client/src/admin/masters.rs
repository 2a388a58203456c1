//! Listing, adding and removing masters, and transferring leadership.

use cairn_proto::ids::MasterId;
use cairn_proto::wire;
use cairn_proto::wire::admin_client::AdminClient;
use cairn_proto::wire::backups_client::BackupsClient;
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::wire::raft_client::RaftClient;
use cairn_proto::wire::servers_client::ServersClient;
use tokio::sync::watch;

use crate::client::Client;
use crate::error::ClientError;
use crate::master_calls::CallKind;

impl Client {
    /// Lists the masters. Prefers the Raft leader's view, because only the leader is in contact with all of them. Falls
    /// back to another master's partial view if the leader does not respond.
    pub async fn masters(&self) -> Result<Vec<wire::MasterStatus>, ClientError> {
        let call = self.connection.call(CallKind::Overview, "list the masters");
        let masters = &self.connection.masters;
        let mut seen = masters.send_to_any(call, AdminClient::LIST_MASTERS, wire::ListMastersRequest {}).await?.masters;
        let some_unknown = seen.iter().any(|master| master.state() == wire::MasterState::Unknown);
        if let Some(leader) = seen.iter_mut().find(|master| some_unknown && master.raft_leader) {
            let (leading, request) = (std::slice::from_ref(&leader.address), wire::ListMastersRequest {});
            match masters.send_in_turn(call, leading, AdminClient::LIST_MASTERS, request).await {
                Ok(response) => return Ok(response.masters),
                Err(error) => {
                    tracing::debug!(%error, leader = leader.name, "cannot get the list of masters from the Raft leader");
                    leader.set_state(wire::MasterState::Unknown);
                }
            }
        }
        Ok(seen)
    }

    /// Returns a receiver for the masters' addresses that this client has learned from its session or its caller.
    #[doc(hidden)]
    pub fn learned_masters(&self) -> watch::Receiver<Vec<String>> {
        self.connection.masters.learned.subscribe()
    }

    /// Replaces the learned addresses, which are tried once the configured ones have failed.
    #[doc(hidden)]
    pub fn learn_masters(&self, addresses: Vec<String>) {
        self.connection.masters.learn(addresses);
    }

    /// Requests the masters' addresses from the master that has responded last.
    #[doc(hidden)]
    pub async fn master_addresses(&self) -> Result<Vec<String>, ClientError> {
        let listed =
            self.connection.overview("list the masters", AdminClient::LIST_MASTERS, wire::ListMastersRequest {});
        Ok(listed.await?.masters.into_iter().map(|master| master.address).collect())
    }

    /// Adds the master that waits at `address`, and returns its id. It becomes a voter once it has caught up.
    pub async fn add_master(&self, address: &str) -> Result<u64, ClientError> {
        let request = wire::AddMasterRequest { address: address.to_owned() };
        let response = self.connection.send_as(CallKind::Mutation, "add the master", AdminClient::ADD_MASTER, request);
        Ok(response.await?.master)
    }

    /// Removes a master permanently.
    pub async fn remove_master(&self, master: u64) -> Result<(), ClientError> {
        let request = wire::RemoveMasterRequest { master };
        self.connection.send_as(CallKind::Mutation, "remove the master", AdminClient::REMOVE_MASTER, request).await?;
        Ok(())
    }

    /// Transfers leadership to another master.
    pub async fn transfer_elected(&self, master: u64) -> Result<(), ClientError> {
        let request = wire::TransferElectedRequest { master };
        self.connection
            .send_as(CallKind::Mutation, "transfer the leadership", AdminClient::TRANSFER_ELECTED, request)
            .await?;
        Ok(())
    }

    /// Returns the elected master, according to the first master that responds.
    pub async fn leader(&self) -> Result<wire::GetLeaderResponse, ClientError> {
        let call = self.connection.call(CallKind::Overview, "find the elected master");
        let masters = &self.connection.masters;
        masters.send_to_any(call, MetadataClient::GET_LEADER, wire::GetLeaderRequest {}).await
    }
}

/// The calls of `cairn server`, which need the credentials of a master.
#[doc(hidden)]
impl Client {
    /// Returns the identity of the master at `address`, even if it has no quorum. Makes one attempt.
    pub async fn identify_master(&self, address: &str) -> Result<wire::Introduction, ClientError> {
        let (call, addresses) = (self.connection.call(CallKind::Overview, "identify a master"), [address.to_owned()]);
        // The caller must introduce itself, but is not a member.
        let own = wire::Introduction {
            master: u64::MAX,
            disk: MasterId::generate().to_wire(),
            address: address.to_owned(),
            ..wire::Introduction::default()
        };
        let request = wire::IntroduceRequest { introduction: Some(own) };
        let response = self.connection.masters.send_in_turn(call, &addresses, RaftClient::INTRODUCE, request).await?;
        response.introduction.ok_or_else(|| ClientError::invalid_response("the master's introduction is missing"))
    }

    /// Reports a host's disks and faults.
    pub async fn report_host(&self, report: wire::ReportHostRequest) -> Result<(), ClientError> {
        self.connection.overview("report the host", ServersClient::REPORT_HOST, report).await.map(drop)
    }

    /// Reports an event of a scheduled file backup.
    #[doc(hidden)]
    pub async fn report_file_backup(
        &self,
        report: wire::ReportFileBackupRequest,
    ) -> Result<wire::ReportFileBackupResponse, ClientError> {
        self.connection.overview("report the file backup", BackupsClient::REPORT_FILE_BACKUP, report).await
    }

    /// Reports a host's backups of the metadata for the status.
    pub async fn report_backups(&self, backups: wire::HostBackups) -> Result<(), ClientError> {
        let request = wire::ReportBackupsRequest { backups: Some(backups) };
        self.connection.overview("report the backups", BackupsClient::REPORT_BACKUPS, request).await.map(drop)
    }
}
