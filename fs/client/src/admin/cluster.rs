//! Cluster status and settings, and control of repairs and scrubs.

use std::sync::Arc;

use cairn_proto::security::{Peer, Protection};
use cairn_proto::transport::LinkProber;
use cairn_proto::wire;
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::wire::settings_client::SettingsClient;

use crate::client::Client;
use crate::error::ClientError;

impl Client {
    /// Returns the cluster's status from the elected master.
    pub async fn status(&self) -> Result<wire::GetStatusResponse, ClientError> {
        self.status_for(wire::StatusScope::All).await
    }

    /// Like [`Self::status`], but spares the master the counts that `scope` does not need.
    pub async fn status_for(&self, scope: wire::StatusScope) -> Result<wire::GetStatusResponse, ClientError> {
        let request = wire::GetStatusRequest { scope: scope.into(), wakes_disks: false };
        self.connection.overview("get the status", MetadataClient::GET_STATUS, request).await
    }

    /// Returns the confirmed health, and has the nodes probe the disks that may sleep. Until a later call finds their
    /// results, those disks are unknown facts.
    #[doc(hidden)]
    pub async fn status_waking_disks(&self) -> Result<wire::GetStatusResponse, ClientError> {
        let request = wire::GetStatusRequest { scope: wire::StatusScope::ConfirmedHealth.into(), wakes_disks: true };
        self.connection.overview("get the status", MetadataClient::GET_STATUS, request).await
    }

    /// Returns a prober of the links from this client to the daemons.
    #[doc(hidden)]
    pub fn link_prober(&self) -> LinkProber {
        let options = &self.connection.options;
        let to = |peer| Protection::over(options.protection.as_ref(), Arc::clone(&options.connector), peer);
        LinkProber::new(to(Peer::Master), to(Peer::Node))
    }

    /// Returns the number of missing chunks and the progress of their repair.
    pub async fn heal_status(&self) -> Result<wire::GetHealStatusResponse, ClientError> {
        let request = wire::GetHealStatusRequest {};
        self.connection.overview("get the repair status", MetadataClient::GET_HEAL_STATUS, request).await
    }

    /// Starts a scan for missing chunks, and their repair, immediately.
    pub async fn start_healing(&self) -> Result<wire::StartHealingResponse, ClientError> {
        let request = wire::StartHealingRequest {};
        self.connection.overview("start repairs", MetadataClient::START_HEALING, request).await
    }

    /// Returns the scrub progress of each node.
    pub async fn scrub_status(&self) -> Result<wire::GetScrubStatusResponse, ClientError> {
        let request = wire::GetScrubStatusRequest {};
        self.connection.overview("get the scrub status", MetadataClient::GET_SCRUB_STATUS, request).await
    }

    /// Starts a scrub on the nodes with the given names or ids, or on all serving nodes if `nodes` is empty.
    pub async fn start_scrubs(
        &self,
        nodes: Vec<String>,
        bytes_per_second: u64,
    ) -> Result<wire::StartScrubsResponse, ClientError> {
        let request = wire::StartScrubsRequest { nodes, bytes_per_second };
        self.connection.overview("start scrubs", MetadataClient::START_SCRUBS, request).await
    }

    /// Returns the cluster-wide settings.
    pub async fn cluster_settings(&self) -> Result<wire::ClusterSettings, ClientError> {
        let request = wire::GetSettingsRequest {};
        Ok(self
            .connection
            .overview("get the settings", SettingsClient::GET_SETTINGS, request)
            .await?
            .settings
            .unwrap_or_default())
    }

    /// Applies the settings that are set in `change`, exactly once, and returns all settings. On return, the change is
    /// in effect and on stable storage at a majority of the masters. A shorter history has a grace time.
    pub async fn change_cluster_settings(
        &self,
        change: wire::ClusterSettings,
    ) -> Result<wire::ClusterSettings, ClientError> {
        Ok(self.change_cluster_settings_with(change, false).await?.settings.unwrap_or_default())
    }

    /// Like [`Self::change_cluster_settings`], but if `is_confirmed`, a shorter history applies at once.
    #[doc(hidden)]
    pub async fn change_cluster_settings_with(
        &self,
        change: wire::ClusterSettings,
        is_confirmed: bool,
    ) -> Result<wire::ChangeSettingsResponse, ClientError> {
        let request = |id| wire::ChangeSettingsRequest { request: Some(id), change: Some(change), is_confirmed };
        self.connection.mutate("change the settings", SettingsClient::CHANGE_SETTINGS, request).await
    }
}
