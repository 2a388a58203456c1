//! Reading and changing cluster-wide settings.

use cairn_codec::Layout;
use cairn_proto::wire;
use cairn_proto::wire::settings_client::SettingsClient;

use crate::error::ClientError;
use crate::master::CallKind;
use crate::shared::Client;

impl Client {
    /// Returns the cluster-wide settings.
    pub async fn cluster_settings(&self) -> Result<wire::ClusterSettings, ClientError> {
        let response = self.connection.send_as(
            CallKind::Overview,
            "get the settings",
            SettingsClient::GET_SETTINGS,
            wire::GetSettingsRequest {},
        );
        Ok(response.await?.settings.unwrap_or_default())
    }

    /// Applies the settings that are set in `change`, exactly once, and returns all settings. On return, the change is
    /// in effect and on stable storage at a majority of the masters.
    pub async fn change_cluster_settings(
        &self,
        change: wire::ClusterSettings,
    ) -> Result<wire::ClusterSettings, ClientError> {
        let request = |id| wire::ChangeSettingsRequest { request: Some(id), change: Some(change) };
        let response = self.connection.mutate("change the settings", SettingsClient::CHANGE_SETTINGS, request);
        Ok(response.await?.settings.unwrap_or_default())
    }

    /// Returns the layout for blobs written without one:
    /// [`ClientOptions::layout`](crate::ClientOptions::layout) if set, otherwise the cluster's default. Opens a
    /// session if necessary.
    pub async fn default_layout(&self) -> Result<Layout, ClientError> {
        if let Some(layout) = self.connection.options.layout {
            return Ok(layout);
        }
        let session = self.connection.sessions.current(self.connection.deadline()).await?;
        Ok(session.default_layout())
    }

    /// Returns whether the cluster forbids overwriting keys, as of the last heartbeat. Opens a session if necessary.
    pub async fn is_write_once(&self) -> Result<bool, ClientError> {
        let session = self.connection.sessions.current(self.connection.deadline()).await?;
        Ok(session.is_write_once())
    }

    /// Returns whether a commit may have holes or more than 64 extents, which all masters must support. The answer is
    /// that of the last heartbeat, and false until this client has opened a session.
    pub fn allows_extent_pages(&self) -> bool {
        self.connection.sessions.allows_pages()
    }
}
