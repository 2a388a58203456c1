//! Bootstrap of a master with an empty directory: it forms a new group with the other initial members, or waits to be
//! added to an existing group.

mod decision;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use crate::store::introduction::{Introduction, PeerResponse};
use crate::store::raft::Peers;
use crate::store::{Group, StartError};
use decision::{BootstrapDecision, decide};

/// Pause between rounds of peer queries.
const ROUND_PAUSE: Duration = Duration::from_millis(200);

/// Timeout for resolving a host name.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The bootstrap task of a master without a membership. It polls its peers until it can decide what to do.
pub(super) struct Bootstrap {
    pub(super) own: Introduction,
    /// Addresses of the other initial members, or of the group to join.
    pub(super) addresses: Vec<String>,
    pub(super) group: Group,
    pub(super) peers: Arc<Peers>,
}

/// Error that prevents a master with an empty directory from starting.
#[derive(Debug, thiserror::Error)]
pub(super) enum BootstrapError {
    #[error("{why}")]
    Refused { why: String },
    #[error(transparent)]
    Start(#[from] StartError),
}

impl Bootstrap {
    /// Runs until this master has bootstrapped a group or has become a member of one.
    pub(super) async fn run(self) -> Result<(), BootstrapError> {
        let mut last_logged = String::new();
        while !self.group.is_initialized().await? {
            match decide(&self.own, &self.query_peers().await) {
                BootstrapDecision::CreateGroup(members) => return Ok(self.group.bootstrap(members).await?),
                BootstrapDecision::AlreadyMember => {}
                BootstrapDecision::Wait(why) if why == last_logged => {}
                BootstrapDecision::Wait(why) => {
                    tracing::info!("{why}");
                    last_logged = why;
                }
                BootstrapDecision::Refuse(why) => return Err(BootstrapError::Refused { why }),
            }
            // A leader may start replicating to this master at any time.
            let mut leader = self.group.leader();
            let grouped = timeout(ROUND_PAUSE, leader.wait_for(Option::is_some)).await;
            if matches!(grouped, Ok(Err(_))) {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Sends `Introduce` to all peers and returns the successful responses.
    async fn query_peers(&self) -> Vec<PeerResponse> {
        let resolved = join_all(self.addresses.iter().map(|address| resolve(address))).await;
        let addresses: BTreeSet<String> = resolved.into_iter().flatten().collect();
        let responses = addresses.iter().map(|address| self.peers.introduce(address, &self.own));
        join_all(responses).await.into_iter().flatten().collect()
    }
}

/// Resolves a host name to all its addresses. Returns the name itself if resolution fails.
async fn resolve(name: &str) -> Vec<String> {
    match timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host(name)).await {
        Ok(Ok(found)) => found.map(|address| address.to_string()).collect(),
        Ok(Err(_)) | Err(_) => vec![name.to_owned()],
    }
}
