use tokio::time::Instant;

use super::client::Client;

impl Client {
    /// Returns the last time that file data was sent to or received from any node. Waiting for the bandwidth limit
    /// or for the space of deleted data counts as a transfer.
    #[doc(hidden)]
    pub fn last_transfer(&self) -> Option<Instant> {
        let limit = self.connection.options.bandwidth.as_ref();
        let throttled = limit.map(|limit| limit.busy_until().min(Instant::now()));
        throttled.max(self.connection.nodes.last_progress()).max(self.connection.nodes.master_contact.last_delay())
    }

    /// Returns the start of the current outage, or `None` if an elected master is reachable.
    #[doc(hidden)]
    pub fn outage_since(&self) -> Option<Instant> {
        self.connection.masters.outage_since()
    }
}
