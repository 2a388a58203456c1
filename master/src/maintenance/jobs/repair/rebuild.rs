//! Executes repairs: rebuilds or moves one chunk to another node, or repairs a damaged or absent chunk in place.
//!
//! Damaged and absent chunks are not recorded in the metadata. A node reports its damaged chunks to the elected master
//! until they are repaired, and the orphan sweep finds absent chunks again.

use std::collections::{HashMap, HashSet};
use std::ops::RangeBounds;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::ids::{NodeId, SegmentId};
use cairn_proto::records::{Chunk, ChunkPlace, Node, Segment};
use cairn_proto::wire;
use fail::fail_point;
use rand::seq::SliceRandom;

use super::plan::{ChunkMove, Rebuild, RepairPlan, plan_abort, plan_completion, plan_move, plan_rebuild};
use super::{Damage, RebuildProgress, Repair};
use crate::cluster::nodes::{Absence, DamagedChunk, Member, PlaceState};
use crate::cluster::scheduler::{improves_spread, place_additional_chunk};
use crate::maintenance::inventory::stored_commit;
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::store::StoreSession;

/// Delay before retrying a segment whose repair failed or whose target must be cleared of garbage first.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Delay before retrying a segment that lacks source or target nodes. A node change triggers an earlier retry, but
/// newly freed space does not. The delay is long because the whole queue may consist of such segments.
const RETRY_WITHOUT_NODES_AFTER: Duration = Duration::from_mins(1);

/// Whether and when to queue a segment again after a repair attempt.
enum Requeue {
    Never,
    Soon(Damage),
    Later(Damage, Duration),
}

/// The outcome of rebuilding or moving one chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RebuildOutcome {
    Completed,
    Failed,
    /// The rebuild was cancelled because the chunk's original node returned.
    Cancelled,
}

impl Repair {
    /// Rebuilds or moves one chunk of a segment taken from the queue, and queues the segment again if work remains.
    pub(super) async fn repair_segment(self: Arc<Self>, id: SegmentId) -> Result<(), Failure> {
        let next = self.repair_taken(id).await;
        let (mut queue, now) = (self.queue.lock(), self.clock.now());
        queue.done(id);
        match &next {
            Ok(Requeue::Never) => {}
            Ok(Requeue::Soon(damage)) => queue.push(id, damage, now),
            Ok(Requeue::Later(damage, after)) => queue.postpone(id, damage, now + *after),
            // The damage is unknown, or the attempt was only partly recorded.
            Err(_) => queue.postpone(id, &Damage::default(), now + RETRY_AFTER),
        }
        next.map(drop)
    }

    async fn repair_taken(&self, id: SegmentId) -> Result<Requeue, Failure> {
        let now_ms = self.clock.unix_ms();
        let plan = |session: &mut StoreSession| {
            let choose =
                |segment: &Segment, chunk: usize, excluded: &[ChunkPlace]| self.choose_target(segment, chunk, excluded);
            let topology = self.nodes.spread_check().topology();
            plan_rebuild(session, id, |place| self.chunk_state(id, place), &topology, choose, now_ms)
        };
        let planned = self.ledger.transact(plan).await?;
        match planned.result {
            RepairPlan::Nothing => Ok(self.repair_in_place(id, &[]).await?.unwrap_or_else(|| self.wait_for_device(id))),
            RepairPlan::WaitForNodes(damage) => {
                let in_place = self.repair_in_place(id, &damage.due).await?;
                Ok(in_place.unwrap_or(Requeue::Later(damage, RETRY_WITHOUT_NODES_AFTER)))
            }
            RepairPlan::WaitForGarbage(damage) => {
                Ok(self.repair_in_place(id, &damage.due).await?.unwrap_or(Requeue::Later(damage, RETRY_AFTER)))
            }
            RepairPlan::Rebuild(rebuild) => Ok(match self.execute(&rebuild, planned.index).await? {
                // Check the segment again, because more chunks may be missing.
                RebuildOutcome::Completed | RebuildOutcome::Cancelled => Requeue::Soon(rebuild.remaining_damage()),
                RebuildOutcome::Failed => Requeue::Later(rebuild.damage, RETRY_AFTER),
            }),
        }
    }

    /// Keeps a segment queued while it has a chunk on an offline device, so that each round need not read it again.
    fn wait_for_device(&self, id: SegmentId) -> Requeue {
        let absent = self.damaged_chunks(id..=id, |place| self.place_state(place));
        if absent.iter().any(|(place, _)| self.chunk_state(id, *place).is_awaited()) {
            Requeue::Later(Damage { awaits_device: true, ..Damage::default() }, RETRY_WITHOUT_NODES_AFTER)
        } else {
            Requeue::Never
        }
    }

    /// Rebuilds the chunk on its target and updates the segment record. Cancels the rebuild if the chunk's original
    /// node returns first.
    async fn execute(&self, rebuild: &Rebuild, planned_at: u64) -> Result<RebuildOutcome, Failure> {
        fail_point!("rebuilding-planned");
        let (id, chunk, node) = (rebuild.segment.id, rebuild.chunk, rebuild.target.node);
        let made = tokio::select! {
            made = self.send_rebuild(rebuild, planned_at, false) => made,
            // Dropping the response stream stops the rebuild on the node.
            () = self.wait_for_return(rebuild) => {
                tracing::info!(segment = %id, chunk, %node, "cancelled a rebuild because the original node returned");
                self.ledger.transact(|session| plan_abort(session, rebuild)).await?;
                return Ok(RebuildOutcome::Cancelled);
            }
        };
        match made {
            Ok(read_bytes) => {
                fail_point!("chunk-rebuilt");
                let plan =
                    |session: &mut StoreSession| plan_completion(session, rebuild, |place| self.chunk_state(id, place));
                let length_bytes = rebuild.segment.chunks[chunk].length_bytes;
                if self.ledger.transact(plan).await?.result {
                    fail_point!("chunk-repointed");
                    if let Some(old) = rebuild.segment.chunks[chunk].place {
                        self.nodes.absent_chunks().mark_rebuilt(id, old);
                    }
                    if rebuild.is_move() {
                        self.status.count_move();
                    } else {
                        self.status.count_rebuild(length_bytes, read_bytes);
                    }
                }
                Ok(RebuildOutcome::Completed)
            }
            Err(why) => {
                tracing::warn!(segment = %id, chunk, %node, why, "cannot rebuild a chunk; will retry");
                self.ledger.transact(|session| plan_abort(session, rebuild)).await?;
                Ok(RebuildOutcome::Failed)
            }
        }
    }

    /// Waits until the chunk is readable at its original place again. Never returns for a move.
    async fn wait_for_return(&self, rebuild: &Rebuild) {
        let mut changes = self.nodes_changed.subscribe();
        let place = rebuild.segment.chunks[rebuild.chunk].place.filter(|_| !rebuild.is_move());
        let is_back = || place.is_some_and(|place| self.chunk_state(rebuild.segment.id, place) == PlaceState::Present);
        while !is_back() {
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Sends the rebuild request to the target node and verifies the resulting chunk. Returns the number of bytes that
    /// the node read.
    async fn send_rebuild(&self, rebuild: &Rebuild, planned_at: u64, in_place: bool) -> Result<u64, String> {
        let member = self.nodes.table().get(rebuild.target.node).ok_or("the target node is not registered")?;
        let expected = &rebuild.segment.chunks[rebuild.chunk];
        let read_trim = || State(self.ledger.view()?.as_ref()).trim(&rebuild.segment);
        let trim = read_trim().map_err(|error| error.to_string())?;
        let stored = trim.as_ref().and_then(|trim| trim.chunks.get(rebuild.chunk)).unwrap_or(expected);
        let in_flight = self.status.begin(RebuildProgress {
            segment: rebuild.segment.id,
            chunk: rebuild.chunk,
            node: member.node.name.clone(),
            cells: 0,
            total_cells: stored.cells,
            length_bytes: stored.length_bytes,
            spare: rebuild.damage.spare,
            is_move: rebuild.is_move(),
            corrupt: in_place && !self.nodes.absent_chunks().has(rebuild.segment.id, rebuild.target),
        });
        let read = AtomicU64::new(0);
        let progress = |response: wire::RebuildChunkResponse| {
            in_flight.advance(response.cells, self.clock.now());
            read.store(response.read_bytes, Ordering::Relaxed);
        };
        let mut request = self.build_request(rebuild, in_place).await;
        request.trim = trim.as_ref().map(wire::Trim::from);
        let made = self.nodes.commands().rebuild(&member.node, request, planned_at, &progress).await;
        let made = made.map_err(|error| error.to_string())?;
        in_flight.advance(stored.cells, self.clock.now());
        let made = Chunk::try_from(made).map_err(|error| error.to_string())?;
        if made == (Chunk { place: Some(rebuild.target), ..expected.clone() }) {
            Ok(read.load(Ordering::Relaxed))
        } else {
            Err("the rebuilt chunk does not match the segment record".to_owned())
        }
    }

    async fn build_request(&self, rebuild: &Rebuild, in_place: bool) -> wire::RebuildChunkRequest {
        let narrow = |chunk: usize| u32::try_from(chunk).expect("a layout has at most 255 chunks");
        let mut sources = self.sources(rebuild);
        sources.retain(|(chunk, _)| !in_place || *chunk != rebuild.chunk);
        let holders: Vec<&Node> = sources.iter().map(|(_, node)| node).collect();
        let commit = stored_commit(self.nodes.commands(), &holders, rebuild.segment.id).await;
        let sources = (sources.into_iter())
            .map(|(chunk, node)| wire::RebuildSource { chunk_index: narrow(chunk), address: node.address });
        wire::RebuildChunkRequest {
            order: None,
            segment: Some(wire::Segment::from(&rebuild.segment)),
            chunk_index: narrow(rebuild.chunk),
            sources: sources.collect(),
            bytes_per_second: self.share_bytes_per_second(),
            in_place,
            token: self.nodes.commands().tokens().token(rebuild.segment.id),
            commit,
            ..wire::RebuildChunkRequest::default()
        }
    }

    /// Returns the read rate limit for one repair: an equal share among the repairs that are in flight or ready. The
    /// last repairs of a backlog therefore get a larger share.
    fn share_bytes_per_second(&self) -> u64 {
        let limit = self.settings.bytes_per_second;
        if limit == 0 {
            return 0;
        }
        let active_repairs = self.queue.lock().active_repairs(self.clock.now(), self.max_concurrent_repairs());
        (limit / active_repairs as u64).max(1)
    }

    /// Returns the readable chunks and their nodes, in order of preference: the chunk itself if it is being moved, then
    /// fast nodes near the target. Ties are broken randomly to spread the read load.
    fn sources(&self, rebuild: &Rebuild) -> Vec<(usize, Node)> {
        let target = self.nodes.table().get(rebuild.target.node).map(|member| member.locality()).unwrap_or_default();
        let mut sources: Vec<(usize, Member)> = (rebuild.segment.chunks.iter().enumerate())
            .filter(|(_, chunk)| chunk.cells > 0)
            .filter_map(|(index, chunk)| chunk.place.map(|place| (index, place)))
            .filter(|(_, place)| self.place_state(*place).is_readable())
            .filter(|(_, place)| !self.nodes.absent_chunks().has(rebuild.segment.id, *place))
            .filter_map(|(index, place)| Some((index, self.nodes.table().get(place.node)?)))
            .collect();
        sources.shuffle(&mut rand::rng());
        let shared = |member: &Member| {
            let pairs = member.locality();
            pairs.iter().zip(&target).take_while(|(own, wanted)| own == wanted).count()
        };
        sources.sort_by_key(|(chunk, member)| {
            (*chunk != rebuild.chunk, member.slow.is_some(), std::cmp::Reverse(shared(member)))
        });
        sources.into_iter().map(|(index, member)| (index, member.node)).collect()
    }

    pub(super) fn place_state(&self, place: ChunkPlace) -> PlaceState {
        self.nodes.place_state(place, self.grace())
    }

    fn chunk_state(&self, segment: SegmentId, place: ChunkPlace) -> PlaceState {
        self.nodes.chunk_state(segment, place, self.grace())
    }

    /// Chooses a target node for a chunk, spreading the segment over failure domains. A chunk that could stay where
    /// it is gets only a target that improves the spread.
    fn choose_target(&self, segment: &Segment, chunk: usize, excluded: &[ChunkPlace]) -> Option<ChunkPlace> {
        // A node with a new incarnation no longer has a chunk of the segment, so it is eligible again.
        let is_current =
            |place: &&ChunkPlace| self.nodes.table().get(place.node).is_some_and(|member| member.place() == **place);
        let excluded: HashSet<NodeId> = excluded.iter().filter(is_current).map(|place| place.node).collect();
        let (mut candidates, missing) = self.nodes.candidates();
        candidates.retain(|candidate| !excluded.contains(&candidate.node));
        let others = segment.chunks.iter().enumerate().filter(|(index, other)| *index != chunk && other.cells > 0);
        let stays = |place: &ChunkPlace| !matches!(self.place_state(*place), PlaceState::Leaving | PlaceState::Gone);
        let kept = others.filter_map(|(_, other)| other.place).filter(stays);
        let (kept, code) = (self.nodes.existing_holders(kept.map(|place| place.node)), segment.layout.code as usize);
        if let Some(place) = segment.chunks[chunk].place
            && self.chunk_state(segment.id, place) == PlaceState::Present
        {
            let from = self.nodes.existing_holders([place.node]).pop()?;
            candidates.retain(|to| improves_spread(&kept, &from, to, code));
        }
        let room = segment.chunks[chunk].length_bytes;
        let node =
            place_additional_chunk(&kept, &candidates, &missing, code, room, self.settings.score, &mut rand::rng())
                .ok()?;
        self.nodes.table().get(node).map(|member| member.place())
    }

    /// Returns true if no chunk is missing, no work is queued or in flight, and background jobs are not paused.
    pub fn is_idle(&self) -> bool {
        let queue = self.queue.lock();
        queue.is_idle() && queue.awaited() == 0 && !self.nodes.jobs_are_paused()
    }

    /// Moves a chunk of a healthy segment to another node. Returns false if the segment is busy or has changed, or if
    /// the move failed.
    pub(in crate::maintenance::jobs) async fn move_chunk(
        &self,
        id: SegmentId,
        wanted: ChunkMove,
    ) -> Result<bool, Failure> {
        if !self.queue.lock().claim(id) {
            return Ok(false);
        }
        let moved = self.move_claimed(id, wanted).await;
        self.queue.lock().done(id);
        moved
    }

    async fn move_claimed(&self, id: SegmentId, wanted: ChunkMove) -> Result<bool, Failure> {
        let now_ms = self.clock.unix_ms();
        let plan =
            |session: &mut StoreSession| plan_move(session, id, &wanted, |place| self.place_state(place), now_ms);
        let planned = self.ledger.transact(plan).await?;
        match planned.result {
            Some(moving) => Ok(self.execute(&moving, planned.index).await? == RebuildOutcome::Completed),
            None => Ok(false),
        }
    }

    /// Schedules a repair for a chunk that is recorded on a responsive node but absent there.
    pub fn report_absent(&self, place: ChunkPlace, damaged: DamagedChunk, absence: Absence) {
        if self.nodes.absent_chunks().add(place, damaged, absence) {
            let (segment, chunk, node) = (damaged.segment, damaged.chunk, place.node);
            if absence == Absence::Confirmed {
                tracing::error!(%segment, chunk, %node, "a recorded chunk is absent from its node; scheduling a repair");
            }
            self.queue.lock().reassess(segment, self.clock.now());
            self.wanted.notify_one();
        }
    }

    /// Returns the damaged and absent chunks of `segments` whose places are readable.
    fn damaged_chunks(
        &self,
        segments: impl RangeBounds<SegmentId>,
        place_state: impl Fn(ChunkPlace) -> PlaceState,
    ) -> Vec<(ChunkPlace, DamagedChunk)> {
        let mut damaged_chunks = self.nodes.damaged_chunks();
        damaged_chunks.retain(|(_, damaged)| segments.contains(&damaged.segment));
        damaged_chunks.extend(self.nodes.absent_chunks().damaged_chunks(segments));
        damaged_chunks.retain(|(place, _)| place_state(*place).is_readable());
        damaged_chunks
    }

    /// Queues the segments that have a damaged or absent chunk.
    pub(super) fn queue_damaged_chunks(&self) -> Result<(), StateError> {
        let states = self.nodes.place_states(self.grace());
        let places: HashMap<_, _> = states.places.into_iter().collect();
        let offline_devices: HashMap<_, _> = states.offline_devices.into_iter().collect();
        let place_state = |place: ChunkPlace| places.get(&place).copied().unwrap_or(PlaceState::Gone);
        self.nodes.absent_chunks().remove_outdated(|place, absence| {
            let has_returned = absence == Absence::DeviceOffline && !offline_devices.contains_key(&place);
            has_returned || place_state(place) == PlaceState::Gone
        });
        let mut segments: HashMap<SegmentId, Vec<(ChunkPlace, DamagedChunk)>> = HashMap::new();
        for (place, damaged) in self.damaged_chunks(.., place_state) {
            segments.entry(damaged.segment).or_default().push((place, damaged));
        }
        if segments.is_empty() {
            return Ok(());
        }
        let view = self.ledger.view()?;
        let (state, now) = (State(view.as_ref()), self.clock.now());
        for (id, damaged_chunks) in segments {
            if self.queue.lock().has(id) {
                continue;
            }
            let found = state.segment(id)?.map(|found| found.record);
            let Some(segment) = found.filter(|segment| recorded_damage(segment, &damaged_chunks).next().is_some())
            else {
                self.nodes.absent_chunks().forget(id);
                continue;
            };
            self.queue.lock().push(id, &self.damage(&segment, &damaged_chunks), now);
        }
        Ok(())
    }

    /// Repairs one damaged or absent chunk of the segment in place. Returns `None` if the segment has no such chunk.
    /// A chunk on an offline device counts only if it is `due`.
    async fn repair_in_place(&self, id: SegmentId, due: &[usize]) -> Result<Option<Requeue>, Failure> {
        let (found, read_at) = {
            let view = self.ledger.view()?;
            (State(view.as_ref()).segment(id)?, view.applied_index())
        };
        let Some(segment) = found.map(|found| found.record) else { return Ok(None) };
        let damaged_chunks = self.damaged_chunks(id..=id, |place| self.place_state(place));
        let is_due = |chunk: &usize| {
            due.contains(chunk)
                || segment.chunks[*chunk].place.is_some_and(|place| !self.chunk_state(id, place).is_awaited())
        };
        let Some(chunk) = recorded_damage(&segment, &damaged_chunks).find(is_due) else { return Ok(None) };
        let Some(target) = segment.chunks[chunk].place else { return Ok(None) };
        let damage = self.damage(&segment, &damaged_chunks);
        let rebuild = Rebuild { segment, chunk, target, damage: damage.clone() };
        match self.send_rebuild(&rebuild, read_at, true).await {
            Ok(read_bytes) => {
                self.nodes.mark_repaired(target.node, id);
                if self.nodes.absent_chunks().mark_rebuilt(id, target) {
                    self.status.count_rebuild(rebuild.segment.chunks[chunk].length_bytes, read_bytes);
                }
                // Check the segment again, because more chunks may be damaged.
                Ok(Some(Requeue::Soon(damage)))
            }
            Err(why) => {
                tracing::warn!(segment = %id, chunk, node = %target.node, why, "cannot repair a chunk in place");
                Ok(Some(Requeue::Later(damage, RETRY_AFTER)))
            }
        }
    }

    /// Assesses a segment, without counting `damaged_chunks` as spare chunks.
    fn damage(&self, segment: &Segment, damaged_chunks: &[(ChunkPlace, DamagedChunk)]) -> Damage {
        let whole = || Damage { spare: i64::from(segment.layout.code), ..Damage::default() };
        let damage = Damage::of(segment, |place| self.place_state(place)).unwrap_or_else(whole);
        let damaged = recorded_damage(segment, damaged_chunks).count();
        Damage { spare: damage.spare - i64::try_from(damaged).expect("a layout has at most 255 chunks"), ..damage }
    }
}

/// Returns the indexes of the `damaged_chunks` that the segment record references at the reported place.
fn recorded_damage(segment: &Segment, damaged_chunks: &[(ChunkPlace, DamagedChunk)]) -> impl Iterator<Item = usize> {
    let is_recorded = |place: ChunkPlace, damaged: DamagedChunk| {
        damaged.segment == segment.id
            && segment.chunks.get(damaged.chunk).is_some_and(|chunk| chunk.place == Some(place))
    };
    let recorded = damaged_chunks.iter().filter(move |(place, damaged)| is_recorded(*place, *damaged));
    recorded.map(|(_, damaged)| damaged.chunk)
}
