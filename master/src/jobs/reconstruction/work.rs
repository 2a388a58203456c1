use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::ids::{NodeId, SegmentId};
use cairn_proto::records::{Chunk, ChunkPlace, Node, Segment};
use cairn_proto::wire;
use fail::fail_point;
use rand::seq::SliceRandom;

use super::planning::{Need, Rebuilding, plan_giving_up, plan_rebuilding, plan_repointing};
use super::{Damage, Reconstruction, RepairItem};
use crate::failure::Failure;
use crate::inventory::stored_commit;
use crate::nodes::{Member, PlaceState};
use crate::scheduler::place_beside;
use crate::store::StoreSession;

/// Delay before retrying a segment whose repair failed or whose target must be cleared of garbage first.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Delay before retrying a segment that lacks source or target nodes. A node change triggers an earlier retry, but
/// newly freed space does not. The delay is long because the whole queue may consist of such segments.
const RETRY_WITHOUT_NODES_AFTER: Duration = Duration::from_mins(1);

/// Whether and when to queue a segment again after a repair attempt.
pub(super) enum Next {
    Nothing,
    Soon(Damage),
    Later(Damage, Duration),
}

/// The outcome of rebuilding or moving one chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Made,
    Failed,
    /// The rebuild was cancelled because the chunk's original node returned.
    NotNeeded,
}

impl Reconstruction {
    /// Rebuilds or moves one chunk of a segment taken from the queue, and queues the segment again if work remains.
    pub(super) async fn repair(self: Arc<Self>, id: SegmentId) -> Result<(), Failure> {
        let next = self.repair_taken(id).await;
        let (mut queue, now) = (self.queue.lock(), self.clock.now());
        queue.done(id);
        match &next {
            Ok(Next::Nothing) => {}
            Ok(Next::Soon(damage)) => queue.push(id, damage, now),
            Ok(Next::Later(damage, after)) => queue.put_off(id, damage, now + *after),
            // The damage is unknown, or the attempt was only partly recorded.
            Err(_) => queue.put_off(id, &Damage::default(), now + RETRY_AFTER),
        }
        next.map(drop)
    }

    async fn repair_taken(&self, id: SegmentId) -> Result<Next, Failure> {
        let now_ms = self.clock.unix_ms();
        let plan = |session: &mut StoreSession| {
            let choose = |segment: &Segment, chunk: usize, barred: &[ChunkPlace]| self.choose(segment, chunk, barred);
            plan_rebuilding(session, id, |place| self.place_state(place), choose, now_ms)
        };
        let planned = self.ledger.transact(plan).await?;
        match planned.result {
            Need::Nothing => Ok(self.mend_damaged(id).await?.unwrap_or(Next::Nothing)),
            Need::Nodes(damage) => {
                let mended = self.mend_damaged(id).await?;
                Ok(mended.unwrap_or(Next::Later(damage, RETRY_WITHOUT_NODES_AFTER)))
            }
            Need::Clearing(damage) => Ok(self.mend_damaged(id).await?.unwrap_or(Next::Later(damage, RETRY_AFTER))),
            Need::Rebuild(rebuilding) => Ok(match self.carry_out(&rebuilding, planned.index).await? {
                // Check the segment again, because more chunks may be missing.
                Ending::Made | Ending::NotNeeded => Next::Soon(rebuilding.left()),
                Ending::Failed => Next::Later(rebuilding.damage, RETRY_AFTER),
            }),
        }
    }

    /// Rebuilds the chunk on its target and updates the segment record. Cancels the rebuild if the chunk's original
    /// node returns first.
    pub(super) async fn carry_out(&self, rebuilding: &Rebuilding, planned_at: u64) -> Result<Ending, Failure> {
        fail_point!("rebuilding-planned");
        let (id, chunk, node) = (rebuilding.segment.id, rebuilding.chunk, rebuilding.target.node);
        let made = tokio::select! {
            made = self.order(rebuilding, planned_at, false) => made,
            // Dropping the response stream stops the rebuild on the node.
            () = self.returned(rebuilding) => {
                tracing::info!(segment = %id, chunk, %node, "cancelled a rebuild because the chunk's original node returned");
                self.ledger.transact(|session| plan_giving_up(session, rebuilding)).await?;
                return Ok(Ending::NotNeeded);
            }
        };
        match made {
            Ok(read_bytes) => {
                fail_point!("chunk-rebuilt");
                let plan =
                    |session: &mut StoreSession| plan_repointing(session, rebuilding, |place| self.place_state(place));
                let length_bytes = rebuilding.segment.chunks[chunk].length_bytes;
                if self.ledger.transact(plan).await?.result {
                    fail_point!("chunk-repointed");
                    if rebuilding.is_move() {
                        self.status.moved_one();
                    } else {
                        self.status.rebuilt_one(length_bytes, read_bytes);
                    }
                }
                Ok(Ending::Made)
            }
            Err(why) => {
                tracing::warn!(segment = %id, chunk, %node, why, "cannot rebuild a chunk; will retry");
                self.ledger.transact(|session| plan_giving_up(session, rebuilding)).await?;
                Ok(Ending::Failed)
            }
        }
    }

    /// Waits until the chunk is readable at its original place again. Never returns for a move.
    async fn returned(&self, rebuilding: &Rebuilding) {
        let mut changes = self.nodes_changed.subscribe();
        let place = rebuilding.segment.chunks[rebuilding.chunk].place.filter(|_| !rebuilding.is_move());
        let is_back = || place.is_some_and(|place| self.place_state(place) == PlaceState::Present);
        while !is_back() {
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Sends the rebuild request to the target node and verifies the resulting chunk. Returns the number of bytes that
    /// the node read.
    pub(super) async fn order(&self, rebuilding: &Rebuilding, planned_at: u64, in_place: bool) -> Result<u64, String> {
        let member = self.nodes.table().get(rebuilding.target.node).ok_or("the target node is not registered")?;
        let expected = &rebuilding.segment.chunks[rebuilding.chunk];
        let under_way = self.status.begin(RepairItem {
            segment: rebuilding.segment.id,
            chunk: rebuilding.chunk,
            node: member.node.name.clone(),
            cells: 0,
            total_cells: expected.cells,
            length_bytes: expected.length_bytes,
            spare: rebuilding.damage.spare,
            is_move: rebuilding.is_move(),
            corrupt: in_place && !self.nodes.absent_chunks().has(rebuilding.segment.id, rebuilding.target),
        });
        let read = AtomicU64::new(0);
        let progress = |answer: wire::RebuildChunkResponse| {
            under_way.advance(answer.cells, self.clock.now());
            read.store(answer.read_bytes, Ordering::Relaxed);
        };
        let request = self.request(rebuilding, in_place).await;
        let made = self.nodes.orders().rebuild(&member.node, request, planned_at, &progress).await;
        let made = made.map_err(|error| error.to_string())?;
        under_way.advance(expected.cells, self.clock.now());
        let made = Chunk::try_from(made).map_err(|error| error.to_string())?;
        if made == (Chunk { place: Some(rebuilding.target), ..expected.clone() }) {
            Ok(read.load(Ordering::Relaxed))
        } else {
            Err("the rebuilt chunk does not match the segment record".to_owned())
        }
    }

    async fn request(&self, rebuilding: &Rebuilding, in_place: bool) -> wire::RebuildChunkRequest {
        let narrow = |chunk: usize| u32::try_from(chunk).expect("a layout has at most 255 chunks");
        let mut sources = self.sources(rebuilding);
        sources.retain(|(chunk, _)| !in_place || *chunk != rebuilding.chunk);
        let holders: Vec<&Node> = sources.iter().map(|(_, node)| node).collect();
        let commit = stored_commit(self.nodes.orders(), &holders, rebuilding.segment.id).await;
        let sources = (sources.into_iter())
            .map(|(chunk, node)| wire::RebuildSource { chunk_index: narrow(chunk), address: node.address });
        wire::RebuildChunkRequest {
            order: None,
            segment: Some(wire::Segment::from(&rebuilding.segment)),
            chunk_index: narrow(rebuilding.chunk),
            sources: sources.collect(),
            bytes_per_second: self.share_bytes_per_second(),
            in_place,
            token: self.nodes.orders().tokens().token(rebuilding.segment.id),
            commit,
        }
    }

    /// Returns the read rate limit for one repair: an equal share among the repairs that are in flight or ready. The
    /// last repairs of a backlog therefore get a larger share.
    fn share_bytes_per_second(&self) -> u64 {
        let limit = self.settings.bytes_per_second;
        if limit == 0 {
            return 0;
        }
        let busy = self.queue.lock().busy(self.clock.now(), self.hands());
        (limit / busy as u64).max(1)
    }

    /// Returns the readable chunks and their nodes, in order of preference: the chunk itself if it is being moved, then
    /// nodes near the target. Ties are broken randomly to spread the read load.
    fn sources(&self, rebuilding: &Rebuilding) -> Vec<(usize, Node)> {
        let target = self.nodes.table().get(rebuilding.target.node).map(|member| member.locality()).unwrap_or_default();
        let mut sources: Vec<(usize, Member)> = (rebuilding.segment.chunks.iter().enumerate())
            .filter(|(_, chunk)| chunk.cells > 0)
            .filter_map(|(index, chunk)| chunk.place.map(|place| (index, place)))
            .filter(|(_, place)| self.place_state(*place).is_readable())
            .filter(|(_, place)| !self.nodes.absent_chunks().has(rebuilding.segment.id, *place))
            .filter_map(|(index, place)| Some((index, self.nodes.table().get(place.node)?)))
            .collect();
        sources.shuffle(&mut rand::rng());
        let shared = |member: &Member| {
            let pairs = member.locality();
            pairs.iter().zip(&target).take_while(|(own, wanted)| own == wanted).count()
        };
        sources.sort_by_key(|(chunk, member)| (*chunk != rebuilding.chunk, std::cmp::Reverse(shared(member))));
        sources.into_iter().map(|(index, member)| (index, member.node)).collect()
    }

    pub(super) fn place_state(&self, place: ChunkPlace) -> PlaceState {
        self.nodes.place_state(place, self.grace())
    }

    /// Chooses a target node for a chunk, spreading the segment over failure domains.
    fn choose(&self, segment: &Segment, chunk: usize, barred: &[ChunkPlace]) -> Option<ChunkPlace> {
        // A node with a new incarnation no longer has a chunk of the segment, so it is eligible again.
        let is_current =
            |place: &&ChunkPlace| self.nodes.table().get(place.node).is_some_and(|member| member.place() == **place);
        let barred: HashSet<NodeId> = barred.iter().filter(is_current).map(|place| place.node).collect();
        let (mut candidates, missing) = self.nodes.candidates();
        candidates.retain(|candidate| !barred.contains(&candidate.node));
        let places = segment.chunks.iter().filter_map(|chunk| chunk.place);
        let present = places.filter(|place| self.place_state(*place) == PlaceState::Present);
        let kept = self.nodes.keepers(present.map(|place| place.node));
        let room = segment.chunks[chunk].length_bytes;
        let node = place_beside(&kept, &candidates, &missing, room, self.settings.score, &mut rand::rng()).ok()?;
        self.nodes.table().get(node).map(|member| member.place())
    }
}
