//! The metadata changes of a repair: recording the target before any data is written there, and recording the chunk's
//! new place afterwards.

use cairn_proto::ids::SegmentId;
use cairn_proto::records::{ChunkPlace, Segment};
use cairn_proto::wire::{self, NodeState};

use super::Damage;
use super::damage::empty_chunks_on_draining_nodes;
use crate::cluster::nodes::PlaceState;
use crate::cluster::scheduler::Topology;
use crate::maintenance::inventory::started_rebuild;
use crate::state::failure::{Failure, StateError};
use crate::state::garbage::{add_garbage, place_record, read_garbage_places};
use crate::state::keys;
use crate::state::records::RepairRecord;
use crate::state::{State, encode};
use crate::store::StoreSession;

/// A planned move of one chunk from a fuller node to an emptier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::maintenance::jobs) struct ChunkMove {
    pub(in crate::maintenance::jobs) chunk: usize,
    pub(in crate::maintenance::jobs) from: ChunkPlace,
    pub(in crate::maintenance::jobs) to: ChunkPlace,
    pub(in crate::maintenance::jobs) length_bytes: u64,
}

/// A planned rebuild or move of one chunk.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Rebuild {
    /// The segment's record at the time of planning.
    pub(super) segment: Segment,
    /// Index of the chunk to rebuild or move.
    pub(super) chunk: usize,
    /// The place that receives the chunk.
    pub(super) target: ChunkPlace,
    /// The damage of the whole segment.
    pub(super) damage: Damage,
}

impl Rebuild {
    /// Returns true if the chunk is still readable at its old place and is only being moved.
    pub(super) fn is_move(&self) -> bool {
        self.damage.leaving.contains(&self.chunk)
    }

    /// Returns true if the chunk is repaired at its recorded place.
    pub(super) fn is_in_place(&self) -> bool {
        self.segment.chunks[self.chunk].place == Some(self.target)
    }
}

/// The outcome of planning a segment's repair.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum RepairPlan {
    /// The segment is healthy, was deleted, or lacks only chunks whose nodes may return.
    Nothing,
    /// Too few source nodes or no target node is available. The survey after the next node change retries.
    WaitForNodes(Damage),
    /// A target becomes available once garbage collection deletes the segment's old chunk there.
    WaitForGarbage(Damage),
    /// A chunk can be rebuilt or moved now.
    Rebuild(Box<Rebuild>),
}

/// Plans the rebuild of a segment's next chunk. Reuses the recorded target if it is still valid. Otherwise calls
/// `choose` with the segment, the chunk index and the places to exclude.
///
/// The target is recorded before any data is written there, so that it is cleaned up after any failure.
pub(super) fn plan_rebuild(
    session: &mut StoreSession,
    id: SegmentId,
    place_state: impl Fn(ChunkPlace) -> PlaceState,
    topology: &Topology,
    choose: impl Fn(&Segment, usize, &[ChunkPlace]) -> Option<ChunkPlace>,
    now_ms: u64,
) -> Result<RepairPlan, Failure> {
    let key = keys::repair(id);
    let record = State(session).message::<RepairRecord>(&key)?.map(|found| found.record);
    let Some(found) = State(session).segment(id)? else { return Ok(RepairPlan::Nothing) };
    let mut segment = found.record;
    let started_rebuild = started_rebuild(&key, record.as_ref())?;
    unassign_empty_chunks(session, &mut segment, &place_state)?;
    let Some(damage) = Damage::with_spread(&segment, &place_state, topology).filter(Damage::has_work) else {
        abort_repair(session, id, record.is_some(), started_rebuild.map(|(_, place)| place))?;
        return Ok(RepairPlan::Nothing);
    };
    let Some(chunk) = damage.next() else { return Ok(RepairPlan::WaitForNodes(damage)) };
    if let Some((chunk, target)) = started_rebuild
        && damage.needs_rebuild(chunk)
        && place_state(target) == PlaceState::Present
        && is_in_pool(session, &segment, target)?
    {
        return Ok(RepairPlan::Rebuild(Box::new(Rebuild { segment, chunk, target, damage })));
    }
    // Exclude places with pending garbage: the deletion could otherwise remove the newly rebuilt chunk.
    let named: Vec<ChunkPlace> = segment.chunks.iter().filter_map(|chunk| chunk.place).collect();
    let to_clear = read_garbage_places(&State(session), id)?.into_iter().chain(started_rebuild.map(|(_, place)| place));
    let excluded: Vec<ChunkPlace> = named.iter().copied().chain(to_clear).collect();
    add_garbage(session, id, started_rebuild.map(|(_, place)| place))?;
    let held = State(session).with_held_sizes(segment.clone())?;
    let Some(target) = choose(&held, chunk, &excluded) else {
        if started_rebuild.is_some() {
            reset_record(session, id, Some(&damage), record.as_ref());
        }
        let can_be_cleared = choose(&held, chunk, &named).is_some();
        let damage = Damage { lacks_target: !can_be_cleared, ..damage };
        return Ok(if can_be_cleared { RepairPlan::WaitForGarbage(damage) } else { RepairPlan::WaitForNodes(damage) });
    };
    let noticed_at_ms = record.map_or(now_ms, |record| record.noticed_at_ms);
    let record = repair_record(&damage.due, noticed_at_ms, Some((chunk, target)));
    session.put(key, encode(&RepairRecord { is_rebalanced: damage.is_poorly_spread, ..record }));
    Ok(RepairPlan::Rebuild(Box::new(Rebuild { segment, chunk, target, damage })))
}

/// Points the segment record at a rebuilt or moved chunk, and returns true.
///
/// Returns false if the segment was deleted, the old node has returned, the repair has a different target by now, or
/// the target is no longer eligible. The new chunk then becomes garbage.
pub(super) fn plan_completion(
    session: &mut StoreSession,
    rebuilt: &Rebuild,
    place_state: impl Fn(ChunkPlace) -> PlaceState,
) -> Result<bool, Failure> {
    let (id, key) = (rebuilt.segment.id, keys::repair(rebuilt.segment.id));
    let record = State(session).message::<RepairRecord>(&key)?.map(|found| found.record);
    // The command that ended this repair, such as a deletion, has already marked the target as garbage.
    if started_rebuild(&key, record.as_ref())? != Some((rebuilt.chunk, rebuilt.target)) {
        return Ok(false);
    }
    let Some(found) = State(session).segment(id)? else { return Ok(false) };
    let mut segment = found.record;
    let old = segment.chunks[rebuilt.chunk].place;
    let is_rebalanced = record.as_ref().is_some_and(|record| record.is_rebalanced);
    let old_state = old.map_or(PlaceState::Gone, &place_state);
    let is_back = !is_rebalanced && old_state == PlaceState::Present;
    let is_eligible = is_eligible_target(&State(session), rebuilt.target, old_state)?;
    if is_back || !is_eligible || !is_in_pool(session, &segment, rebuilt.target)? {
        add_garbage(session, id, [rebuilt.target])?;
        reset_record(session, id, Damage::of(&segment, place_state).as_ref(), record.as_ref());
        return Ok(false);
    }
    segment.chunks[rebuilt.chunk].place = Some(rebuilt.target);
    segment.version += 1;
    session.put(keys::segment(id), encode(&wire::Segment::from(&segment)));
    add_garbage(session, id, old)?;
    reset_record(session, id, Damage::of(&segment, place_state).as_ref(), record.as_ref());
    Ok(true)
}

/// Returns true if a new chunk may be recorded at `target`: the node must be registered with the same incarnation. A
/// draining node is eligible only if the chunk is unreadable at its old place.
fn is_eligible_target(state: &State<'_>, target: ChunkPlace, old_state: PlaceState) -> Result<bool, StateError> {
    let node = state.node(target.node)?.map(|found| found.record);
    let node = node.filter(|node| node.incarnation == target.incarnation);
    Ok(node.is_some_and(|node| match node.intended_state {
        NodeState::Removed => false,
        NodeState::Draining => !old_state.is_readable(),
        _ => true,
    }))
}

/// Returns whether `target` is in the segment's pool. No segment refers to a mere target, so its node can change its
/// pool during the transfer.
fn is_in_pool(session: &StoreSession, segment: &Segment, target: ChunkPlace) -> Result<bool, StateError> {
    let pool = State(session).node(target.node)?.map(|found| found.record.pool);
    Ok(State(session.view()).pool_of(segment)?.is_none_or(|own| Some(own) == pool))
}

/// Records the target of a rebalancing move. Returns `None` if the segment has changed or needs other work, or if the
/// target is no longer eligible.
pub(super) fn plan_move(
    session: &mut StoreSession,
    id: SegmentId,
    wanted: &ChunkMove,
    place_state: impl Fn(ChunkPlace) -> PlaceState,
    now_ms: u64,
) -> Result<Option<Rebuild>, Failure> {
    if State(session).exists(&keys::repair(id))? {
        return Ok(None);
    }
    let Some(found) = State(session).segment(id)? else { return Ok(None) };
    let segment = found.record;
    let ChunkMove { chunk, from, to, length_bytes } = *wanted;
    let is_there = segment.chunks.get(chunk).is_some_and(|chunk| chunk.place == Some(from));
    let mut excluded: Vec<ChunkPlace> = segment.chunks.iter().filter_map(|chunk| chunk.place).collect();
    excluded.extend(read_garbage_places(&State(session), id)?);
    let is_free = excluded.iter().all(|place| place.node != to.node) && place_state(to) == PlaceState::Present;
    if !is_there || !is_free || Damage::of(&segment, &place_state).is_some() || !is_in_pool(session, &segment, to)? {
        return Ok(None);
    }
    let spare = i64::from(segment.layout.code);
    let damage = Damage { spare, leaving: vec![chunk], leaving_bytes: length_bytes, ..Damage::default() };
    let record = RepairRecord { is_rebalanced: true, ..repair_record(&[], now_ms, Some((chunk, to))) };
    session.put(keys::repair(id), encode(&record));
    Ok(Some(Rebuild { segment, chunk, target: to, damage }))
}

/// Removes draining nodes from the segment's empty chunks. An empty chunk needs no replacement, but its place becomes
/// garbage because the node may store an empty chunk.
fn unassign_empty_chunks(
    session: &mut StoreSession,
    segment: &mut Segment,
    place_state: &impl Fn(ChunkPlace) -> PlaceState,
) -> Result<(), StateError> {
    let idle: Vec<usize> = empty_chunks_on_draining_nodes(segment, place_state).collect();
    if idle.is_empty() {
        return Ok(());
    }
    let places: Vec<ChunkPlace> = idle.iter().filter_map(|chunk| segment.chunks[*chunk].place.take()).collect();
    segment.version += 1;
    session.put(keys::segment(segment.id), encode(&wire::Segment::from(&*segment)));
    add_garbage(session, segment.id, places)
}

/// Marks the target of a failed rebuild as garbage, so that the next attempt chooses another node.
pub(super) fn plan_abort(session: &mut StoreSession, failed: &Rebuild) -> Result<(), Failure> {
    let (id, key) = (failed.segment.id, keys::repair(failed.segment.id));
    let record = State(session).message::<RepairRecord>(&key)?.map(|found| found.record);
    if started_rebuild(&key, record.as_ref())? == Some((failed.chunk, failed.target)) {
        add_garbage(session, id, [failed.target])?;
        reset_record(session, id, Some(&failed.damage), record.as_ref());
    }
    Ok(())
}

fn abort_repair(
    session: &mut StoreSession,
    id: SegmentId,
    is_recorded: bool,
    target: Option<ChunkPlace>,
) -> Result<(), StateError> {
    add_garbage(session, id, target)?;
    if is_recorded {
        session.delete(keys::repair(id));
    }
    Ok(())
}

/// Rewrites the repair record without a target, or deletes the record if no chunk is due.
fn reset_record(session: &mut StoreSession, id: SegmentId, damage: Option<&Damage>, before: Option<&RepairRecord>) {
    match damage.filter(|damage| !damage.due.is_empty()) {
        None => session.delete(keys::repair(id)),
        Some(damage) => {
            let noticed_at_ms = before.map_or(0, |record| record.noticed_at_ms);
            session.put(keys::repair(id), encode(&repair_record(&damage.due, noticed_at_ms, None)));
        }
    }
}

fn repair_record(missing: &[usize], noticed_at_ms: u64, started_rebuild: Option<(usize, ChunkPlace)>) -> RepairRecord {
    let narrow = |chunk: usize| u32::try_from(chunk).expect("a layout has at most 255 chunks");
    RepairRecord {
        chunks: missing.iter().copied().map(narrow).collect(),
        noticed_at_ms,
        target: started_rebuild.map(|(_, place)| place_record(place)),
        target_chunk: started_rebuild.map_or(0, |(chunk, _)| narrow(chunk)),
        is_rebalanced: false,
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::records::Pool;

    use super::{ChunkMove, PlaceState, Segment, StoreSession, plan_completion, plan_move};
    use crate::fakes::TestCluster;

    #[tokio::test(start_paused = true)]
    async fn chunk_is_not_recorded_on_a_target_that_has_changed_its_pool() {
        let world = TestCluster::new(7).await;
        let sealed = world.put(world.session().await, 1, "a").await.sealed.unwrap();
        let (segment, nodes, ledger) =
            (Segment::try_from(sealed).unwrap(), &world.leader.nodes, &world.leader.context.ledger);
        let mut places = nodes.table().all().into_iter().map(|member| member.place());
        let to = places.find(|place| segment.chunks.iter().all(|chunk| chunk.place != Some(*place))).unwrap();
        let wanted = ChunkMove { chunk: 0, from: segment.chunks[0].place.unwrap(), to, length_bytes: 1 };
        let start = |session: &mut StoreSession| plan_move(session, segment.id, &wanted, |_| PlaceState::Present, 0);
        let moving = ledger.transact(start).await.unwrap().result.unwrap();

        let fast: Pool = "fast".parse().unwrap();
        nodes.start_drains(&[(to.node, 0)], Some(fast), |_| Ok(())).await.unwrap();
        nodes.set_intent(to.node, crate::cluster::nodes::Intent::EnterNextPool).await.unwrap();
        let complete = |session: &mut StoreSession| plan_completion(session, &moving, |_| PlaceState::Present);
        assert!(!ledger.transact(complete).await.unwrap().result);
    }
}
