//! Decides whether a sender resends its cells after a failure, or drops its chunk.

use std::time::Duration;

use cairn_proto::transport::PeerFailure;
use tokio::time::{Instant, timeout};

use super::chunk_holders::ChunkHolders;
use crate::connection::Connection;
use crate::node_connections::{TargetFailure, WriteTarget};
use crate::outage_wait::OutageWait;

/// If the other nodes of a segment do not respond for this long, the failure was not that of one node.
const PROBE_TIMEOUT: Duration = cairn_proto::transport::RESPONSE_TIMEOUT;

/// The failures of one sender since its node last acknowledged cells.
#[derive(Debug, Default)]
pub(super) struct ResendPolicy {
    /// Whether the cells were already resent while the other nodes responded.
    pub(super) was_retried: bool,
    wait: Option<OutageWait>,
}

impl ResendPolicy {
    /// Waits for the next attempt after `cause` has ended the one that began at `since`. Returns false if the chunk
    /// must count as lost: its node refused it, it can be rebuilt elsewhere, or the wait has reached its limit.
    pub(super) async fn wait_to_resend(
        &mut self,
        cause: &TargetFailure,
        since: Instant,
        target: &WriteTarget,
        holders: &ChunkHolders,
        connection: &Connection,
    ) -> bool {
        let masters = &connection.nodes.master_contact;
        let deserves_retry = match cause {
            // The network may have just recovered.
            TargetFailure::Transport(_) => true,
            // Retrying a disk that hangs would double the writer's wait.
            TargetFailure::Gone(PeerFailure::Hangs(_)) => masters.was_interrupted(since, Instant::now()),
            TargetFailure::Gone(PeerFailure::Silent) => false,
            _ => return false,
        };
        let wait = self.wait.get_or_insert_with(|| connection.masters.waits.begin());
        if timeout(PROBE_TIMEOUT, holders.until_replaceable(target.node, masters)).await.is_ok() {
            let is_first_retry = !std::mem::replace(&mut self.was_retried, true);
            return (deserves_retry && is_first_retry) || !holders.try_remove(target.node);
        }
        self.was_retried = false;
        let cause = format!("cannot send cells to {}", target.name);
        let mut responds = std::pin::pin!(target.connections.until_responsive());
        while connection.may_wait_for_nodes(wait, &cause) {
            tokio::select! {
                () = &mut responds => return true,
                probed = timeout(PROBE_TIMEOUT, holders.until_replaceable(target.node, masters)) => {
                    if probed.is_ok() {
                        return true;
                    }
                }
            }
        }
        false
    }
}
