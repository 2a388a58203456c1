//! Distinguishes an election, for which requests wait, from an outage, in which they fail so that a load balancer can
//! use another gateway. Only the duration differs: a master that is cut off together with the gateway still responds.

use std::time::Duration;

use cairn_client::Client;
use tokio::time::sleep;

/// Time without an elected master after which requests no longer wait. A failover takes about 3 s, and longer
/// if requests to a hung master must time out first.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(8);
/// Interval between checks. It precedes the first one, so that a request can find that the masters are back.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Returns once no elected master has responded for [`ELECTION_TIMEOUT`]. The session's heartbeats detect this even
/// while the gateway is idle.
pub(super) async fn wait_for_outage(client: &Client) {
    loop {
        sleep(CHECK_INTERVAL).await;
        if client.outage_since().is_some_and(|since| since.elapsed() >= ELECTION_TIMEOUT) {
            return;
        }
    }
}
