//! The search for the elected master, shared by registration and by node lookups for relaying.

use std::collections::HashMap;
use std::sync::Arc;

use cairn_proto::transport::{Connector, DirectChannel, InvalidAddress, Liveness};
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

/// A round-robin list of master addresses that follows redirects to the elected master.
pub(crate) struct MasterRing {
    /// The configured addresses, followed by the learned addresses.
    masters: Vec<String>,
    configured: usize,
    position: usize,
    redirect: Option<String>,
    /// Number of redirects followed since the last backoff.
    redirects: usize,
}

impl MasterRing {
    pub(crate) fn new(masters: Vec<String>) -> Self {
        Self { configured: masters.len(), masters, position: 0, redirect: None, redirects: 0 }
    }

    /// Replaces the learned master addresses. Returns true if they changed.
    pub(crate) fn learn(&mut self, masters: Vec<String>) -> bool {
        let mut learned = Vec::new();
        for master in masters {
            let is_new =
                !master.is_empty() && !self.masters[..self.configured].contains(&master) && !learned.contains(&master);
            if is_new && learned.len() < MAX_LEARNED_MASTERS {
                learned.push(master);
            }
        }
        if learned == self.masters[self.configured..] {
            return false;
        }
        self.masters.truncate(self.configured);
        self.masters.extend(learned);
        true
    }

    /// Returns the learned addresses, excluding the configured ones.
    pub(crate) fn learned(&self) -> &[String] {
        &self.masters[self.configured..]
    }

    /// Returns the address of the master to try.
    pub(crate) fn current(&self) -> &str {
        self.redirect.as_deref().unwrap_or_else(|| &self.masters[self.position % self.masters.len()])
    }

    /// Returns all masters except the current one.
    pub(crate) fn others(&self) -> impl Iterator<Item = &str> {
        self.masters.iter().map(String::as_str).filter(|master| *master != self.current())
    }

    /// Advances to the next master after the current master failed.
    pub(crate) fn advance(&mut self) {
        self.redirects = 0;
        if self.redirect.take().is_none() {
            self.position = (self.position + 1) % self.masters.len();
        }
    }

    /// Follows a redirect to the elected master. Returns false and advances to the next master if `elected` is empty or
    /// the redirects form a loop.
    pub(crate) fn follow(&mut self, elected: &str) -> bool {
        if elected.is_empty() || self.redirects > self.masters.len() {
            self.redirect = None;
            self.redirects = 0;
            self.position = (self.position + 1) % self.masters.len();
            return false;
        }
        self.redirects += 1;
        self.redirect = Some(elected.to_owned());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::MasterRing;

    fn ring() -> MasterRing {
        MasterRing::new(["a:1", "b:1", "c:1"].map(str::to_owned).to_vec())
    }

    #[test]
    fn every_master_is_tried_in_turn() {
        let mut ring = ring();
        let mut tried = Vec::new();
        for _ in 0..4 {
            tried.push(ring.current().to_owned());
            ring.advance();
        }
        assert_eq!(tried, ["a:1", "b:1", "c:1", "a:1"]);
    }

    #[test]
    fn learned_masters_are_tried_after_configured_masters() {
        let mut ring = ring();
        assert!(ring.learn(["b:1", "d:1", "d:1", ""].map(str::to_owned).to_vec()));
        assert!(!ring.learn(vec!["d:1".to_owned()]));
        assert_eq!(ring.learned(), ["d:1"]);
        (0..3).for_each(|_| ring.advance());
        assert_eq!(ring.current(), "d:1");
        assert!(ring.learn(vec!["e:1".to_owned()]) && ring.learned() == ["e:1"]);
    }

    #[test]
    fn redirect_to_unlisted_master_is_followed() {
        let mut ring = ring();
        assert!(ring.follow("z:9"));
        assert_eq!(ring.current(), "z:9");
        ring.advance();
        assert_eq!(ring.current(), "a:1");
    }

    #[test]
    fn redirect_loop_is_cut_short() {
        let mut ring = ring();
        let redirects = (0..20).take_while(|turn| ring.follow(["a:1", "b:1"][turn % 2])).count();
        assert!(redirects < 10);
        assert!(!ring.follow(""));
    }
}
