use std::collections::HashMap;
use std::sync::Arc;

use cairn_proto::transport::{Connector, DirectChannel, InvalidAddress, Liveness};
use cairn_proto::wire::registry_client::RegistryClient;
use tonic::Status;

use super::ring::MasterRing;

/// The connections used during one search for the elected master. They are reused across attempts, so a later attempt
/// can reach a master that is slow to connect.
pub(crate) struct MasterChannels {
    connector: Arc<dyn Connector>,
    channels: HashMap<String, DirectChannel>,
}

impl MasterChannels {
    pub(crate) fn new(connector: &Arc<dyn Connector>) -> Self {
        Self { connector: Arc::clone(connector), channels: HashMap::new() }
    }

    /// Connects to the current master of `ring`. Fails early if that is slow and another master accepts a connection.
    pub(crate) async fn connect(&mut self, ring: &MasterRing) -> Result<RegistryClient, Status> {
        let channel = self.channel(ring.current()).map_err(|error| Status::invalid_argument(error.to_string()))?;
        // An invalid address is reported when it becomes the current master.
        let others = || ring.others().filter_map(|other| self.channel(other).ok()).collect();
        channel.race_connect(others).await.map_err(|error| Status::from_error(error.into()))?;
        Ok(RegistryClient::new(channel))
    }

    fn channel(&mut self, address: &str) -> Result<DirectChannel, InvalidAddress> {
        if let Some(channel) = self.channels.get(address) {
            return Ok(channel.clone());
        }
        let channel = DirectChannel::new(Arc::clone(&self.connector), address, Liveness::STANDARD)?;
        self.channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }
}
