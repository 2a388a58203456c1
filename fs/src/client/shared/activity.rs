use tokio::time::Instant;

use super::client::Client;

impl Client {
    /// Returns when file data last moved, to or from any node. Waiting for the bandwidth limit counts as moving.
    pub(crate) fn last_transfer(&self) -> Option<Instant> {
        let limit = self.connection.options.bandwidth.as_ref();
        let throttled = limit.map(|limit| limit.busy_until().min(Instant::now()));
        throttled.max(self.connection.nodes.last_progress())
    }

    /// Returns since when no elected master has been reachable; `None` if one is.
    pub(crate) fn outage_since(&self) -> Option<Instant> {
        self.connection.masters.outage_since()
    }
}
