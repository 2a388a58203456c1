//! The fence's connections. Its periodic rounds reuse them, because a TLS handshake costs far more than a comparison.

use std::collections::HashMap;
use std::time::Duration;

use cairn_proto::transport::DirectChannel;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::store::Introduction;
use crate::store::introduction::PeerResponse;
use crate::store::raft::{IntroduceError, Peers};

/// Time after which an address is dialled again, because its name may lead to another master by then.
const LIFETIME: Duration = Duration::from_mins(1);

/// The connections that have worked, by address, each with the time of its first use.
#[derive(Default)]
pub(super) struct Connections(Mutex<HashMap<String, (DirectChannel, Instant)>>);

impl Connections {
    /// Closes the expired connections, or all unless the next round `is_periodic`.
    pub(super) fn expire(&self, is_periodic: bool) {
        self.0.lock().retain(|_, (_, opened)| is_periodic && opened.elapsed() < LIFETIME);
    }

    /// Exchanges identities with the master at `address`. If a reused connection fails, tries a new one.
    pub(super) async fn introduce(
        &self,
        peers: &Peers,
        address: &str,
        own: &Introduction,
    ) -> Result<PeerResponse, IntroduceError> {
        let kept = self.0.lock().remove(address);
        if let Some((channel, opened)) = kept
            && let Ok(response) = self.introduce_over(address, (channel, opened), own).await
        {
            return Ok(response);
        }
        self.introduce_over(address, (peers.dial(address)?, Instant::now()), own).await
    }

    async fn introduce_over(
        &self,
        address: &str,
        (channel, opened): (DirectChannel, Instant),
        own: &Introduction,
    ) -> Result<PeerResponse, IntroduceError> {
        let response = Peers::introduce_over(channel.clone(), own).await?;
        // A forwarded port may lead to another master next time.
        if response.introduction.member.address == address {
            self.0.lock().insert(address.to_owned(), (channel, opened));
        }
        Ok(response)
    }
}
