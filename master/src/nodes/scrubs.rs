use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::{NodeId, SegmentId};
use cairn_proto::records::ChunkPlace;
use cairn_proto::wire::{self, NodeState};

use super::{DamagedChunk, Member, Nodes};

/// Timeout for a request to start a scrub.
const START_DEADLINE: Duration = Duration::from_secs(5);

impl Nodes {
    /// Returns the damaged chunks that the nodes reported in their latest heartbeats.
    pub fn damaged_chunks(&self) -> Vec<(ChunkPlace, DamagedChunk)> {
        let of = |member: &Member| {
            let place = member.place();
            let damaged_chunks = member
                .health
                .stats()
                .map(|stats| Arc::clone(&stats.damaged_chunks))
                .filter(|damaged_chunks| !damaged_chunks.is_empty())?;
            Some((place, damaged_chunks))
        };
        let damaged: Vec<(ChunkPlace, Arc<[DamagedChunk]>)> = self.table.pick(of);
        damaged
            .iter()
            .flat_map(|(place, damaged_chunks)| damaged_chunks.iter().map(move |damaged| (*place, *damaged)))
            .collect()
    }

    /// Records that a damaged chunk was repaired in place.
    pub fn mended(&self, node: NodeId, segment: SegmentId) {
        self.table.update(node, |member| member.health.mended(segment));
    }

    /// Returns the scrub status of every node that is not removed.
    pub fn scrubs(&self) -> Vec<wire::NodeScrub> {
        let members = self.members_with_state().into_iter();
        let members = members.filter(|(_, state)| *state != NodeState::Removed);
        let scrub = |(member, state): (Member, NodeState)| wire::NodeScrub {
            node: member.node.id.to_wire(),
            name: member.node.name.clone(),
            state: state.into(),
            status: member.health.stats().map(|stats| stats.moving.scrub.clone()),
        };
        members.map(scrub).collect()
    }

    /// Starts a scrub on the requested nodes, or on all responsive nodes if the request lists none.
    pub async fn start_scrubs(&self, request: wire::StartScrubsRequest) -> wire::StartScrubsResponse {
        let members = self.table.all();
        let is_named =
            |member: &Member, name: &String| member.node.name == *name || member.node.id.to_string() == *name;
        let (mut started, mut failed) = (Vec::new(), Vec::new());
        for name in &request.nodes {
            if !members.iter().any(|member| is_named(member, name)) {
                failed.push(format!("{name}: no node has this name or id"));
            }
        }
        let wanted = members.iter().filter(|member| {
            let named = request.nodes.iter().any(|name| is_named(member, name));
            named || (request.nodes.is_empty() && self.answers(member.node.id))
        });
        let starts = wanted.map(|member| async {
            let name = member.node.name.clone();
            let begun = self.orders.start_scrub(&member.node, request.bytes_per_second, START_DEADLINE).await;
            (name, begun)
        });
        for (name, begun) in futures_util::future::join_all(starts).await {
            match begun {
                Ok(()) => started.push(name),
                Err(error) => failed.push(format!("{name}: {error}")),
            }
        }
        wire::StartScrubsResponse { started, failed }
    }
}
