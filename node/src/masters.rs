//! The search for the elected master, shared by registration and by node lookups for relaying.

use std::collections::HashMap;
use std::sync::Arc;

use cairn_proto::transport::{Connector, DirectChannel, InvalidAddress, Liveness, MasterRing};
use cairn_proto::wire::registry_client::RegistryClient;
use tonic::Status;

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

/// Maximum number of learned master addresses, in addition to the configured addresses.
const MAX_LEARNED_MASTERS: usize = 16;

/// Replaces the learned addresses, which follow the first `configured` ones in `ring`. Returns true if they changed.
pub(crate) fn learn_masters(ring: &mut MasterRing, configured: usize, masters: Vec<String>) -> bool {
    let mut addresses = ring.addresses()[..configured].to_vec();
    for master in masters {
        if !master.is_empty() && !addresses.contains(&master) && addresses.len() < configured + MAX_LEARNED_MASTERS {
            addresses.push(master);
        }
    }
    let has_changed = addresses != ring.addresses();
    ring.replace(addresses);
    has_changed
}

#[cfg(test)]
mod tests {
    use super::{MasterRing, learn_masters};

    #[test]
    fn learned_masters_follow_the_configured_masters() {
        let mut ring = MasterRing::new(vec!["a:1".to_owned()]);
        assert!(learn_masters(&mut ring, 1, ["d:1", "a:1", "d:1", ""].map(str::to_owned).to_vec()));
        assert!(!learn_masters(&mut ring, 1, vec!["d:1".to_owned()]));
        assert!(learn_masters(&mut ring, 1, vec!["e:1".to_owned()]));
        assert_eq!(ring.addresses(), ["a:1", "e:1"]);
    }
}
