//! Finds out which unsealed chunks have survived the restart of their nodes. A clean stop keeps them; a crash does not.

use std::time::Duration;

use bytes::Bytes;
use cairn_proto::WireRefusal;
use cairn_proto::wire::{PutChunkRequest, SpaceRequest};
use futures_util::future::join_all;
use futures_util::stream;
use tokio::time::timeout;

use super::UnsealedSegment;
use super::target_state::TargetState;
use crate::node_connections::{TargetFailure, WriteTarget};

/// Timeout of the request to a restarted node. The writer waits for the segment's lock meanwhile.
const CLAIM_TIMEOUT: Duration = cairn_proto::transport::RESPONSE_TIMEOUT;

/// The state of an unsealed chunk after a restart.
enum Survival {
    /// The node has it, in the boot with this id.
    Kept(Bytes),
    Lost,
    Unknown,
}

impl UnsealedSegment {
    /// Records the new boots of the nodes that kept their chunks beyond `ended_boots`, and marks the others as lost.
    pub(super) async fn follow_restarts(&mut self, ended_boots: &[Bytes]) {
        let mut claims = Vec::new();
        for (chunk, state) in self.targets.iter().enumerate() {
            let Some(target) = state.live_target().filter(|target| self.used_nodes.has_boot(target, ended_boots))
            else {
                continue;
            };
            // A relayed chunk may have missed cells, which only its seal would reveal.
            let is_direct = matches!(state, TargetState::Started(..));
            claims.push(
                async move { (chunk, target.node, if is_direct { claim(target).await } else { Survival::Lost }) },
            );
        }
        let mut outcomes = join_all(claims).await;
        // The certain losses decide whether the segment can do without a node that does not respond.
        outcomes.sort_by_key(|(_, _, survival)| matches!(survival, Survival::Unknown));
        for (chunk, node, survival) in outcomes {
            self.granted_bytes[chunk] = 0;
            match survival {
                Survival::Kept(boot) => self.used_nodes.set_boot(node, boot),
                Survival::Unknown if !self.holders.try_remove(node) => {}
                Survival::Unknown | Survival::Lost => self.mark_lost(chunk, TargetFailure::Restarted),
            }
        }
    }
}

/// Asks for an empty grant, which changes no cells and is valid in every attempt.
async fn claim(target: &WriteTarget) -> Survival {
    let space = Some(SpaceRequest::default());
    let request = PutChunkRequest { target: Some(target.chunk.clone()), space, ..Default::default() };
    let mut node = target.connections.small();
    let Ok(response) = timeout(CLAIM_TIMEOUT, node.put_chunk(stream::iter([request]))).await else {
        return Survival::Unknown;
    };
    match response.map(|response| response.into_inner().boot).map_err(WireRefusal::from) {
        Ok(boot) if !boot.is_empty() => Survival::Kept(boot),
        Ok(_) | Err(WireRefusal::Refused(_)) => Survival::Lost,
        Err(WireRefusal::Transport(_)) => Survival::Unknown,
    }
}
