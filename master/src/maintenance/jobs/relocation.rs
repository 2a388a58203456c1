//! Compares a segment record with the chunks that the nodes actually store, and corrects the record.
//!
//! A restored record may reference places that its chunks have left, and a recorded node may fail while a copy of its
//! chunk waits to be deleted. So the master queries the nodes before it deletes any chunk of a recorded segment, and
//! points the record at a rebuilt copy if no other copy exists.

mod reports;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};

use cairn_proto::ids::SegmentId;
use cairn_proto::records::{ChunkPlace, Segment};
use cairn_proto::wire::{self, NodeState};
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};

use reports::{ChunkReport, ChunkReports};

use crate::cluster::nodes::{Member, Nodes};
use crate::maintenance::inventory::{probe_all, rebuild_target};
use crate::state::failure::Failure;
use crate::state::garbage::{add_garbage, remove_garbage};
use crate::state::keys;
use crate::state::ledger::Ledger;
use crate::state::{State, encode};
use crate::store::StoreSession;

/// Maximum number of segments compared concurrently.
pub(super) const CONCURRENT_SEGMENTS: usize = 16;

/// The responses of the nodes, by segment.
type Reports = HashMap<SegmentId, ChunkReports>;

/// Compares segments with the nodes' inventories.
#[derive(Clone, Copy)]
pub(super) struct Relocation<'a> {
    pub(super) ledger: &'a Ledger,
    pub(super) nodes: &'a Nodes,
}

impl Relocation<'_> {
    /// Updates a segment record with the actual places of its chunks, searching the recorded places and `candidates`.
    pub(super) async fn relocate(self, id: SegmentId, candidates: &[ChunkPlace]) -> Result<(), Failure> {
        let Some(segment) = self.recorded(id)? else { return Ok(()) };
        let mut reports = Reports::new();
        self.query(candidates.iter().copied().chain(places(&segment)).map(|place| (id, place)).collect(), &mut reports)
            .await;
        self.correct(&segment, &reports.remove(&id).unwrap_or_default()).await.map(drop)
    }

    /// Returns the `garbage` places of recorded segments whose chunks may be deleted now. If one of them holds a chunk
    /// that its segment lacks, corrects the record and returns no places of that segment.
    pub(super) async fn surplus(self, garbage: &[(&Segment, &[ChunkPlace])]) -> Vec<(SegmentId, ChunkPlace)> {
        let (mut reports, mut copies, mut recorded) = (Reports::new(), Vec::new(), Vec::new());
        for (segment, garbage) in garbage {
            copies.extend(garbage.iter().map(|place| (segment.id, *place)));
        }
        self.query(copies, &mut reports).await;
        for (segment, _) in garbage {
            if reports.get(&segment.id).is_some_and(|found| found.has_copy(segment)) {
                recorded.extend(places(segment).map(|place| (segment.id, place)));
            }
        }
        self.query(recorded, &mut reports).await;
        let mut checks = Vec::new();
        for (segment, garbage) in garbage {
            checks.push(self.surplus_of(segment, garbage, reports.remove(&segment.id).unwrap_or_default()));
        }
        stream::iter(checks).buffer_unordered(CONCURRENT_SEGMENTS).concat().await
    }

    async fn surplus_of(
        self,
        segment: &Segment,
        garbage: &[ChunkPlace],
        reports: ChunkReports,
    ) -> Vec<(SegmentId, ChunkPlace)> {
        if reports.has_copy(segment) {
            let corrected = self.correct(segment, &reports).await.inspect_err(|error| {
                tracing::warn!(segment = %segment.id, %error, "cannot correct a segment record; keeping its chunks");
            });
            if corrected.unwrap_or(true) {
                return Vec::new();
            }
        }
        let is_surplus =
            |place: &ChunkPlace| reports.is_surplus(segment, *place, || self.blocks_repair(segment, garbage, *place));
        garbage.iter().copied().filter(is_surplus).map(|place| (segment.id, place)).collect()
    }

    fn recorded(self, id: SegmentId) -> Result<Option<Segment>, Failure> {
        Ok(State(self.ledger.view()?.as_ref()).segment(id)?.map(|found| found.record))
    }

    /// Queries the responsive nodes for the `wanted` chunks, and adds the results to `reports`.
    async fn query(self, wanted: Vec<(SegmentId, ChunkPlace)>, reports: &mut Reports) {
        let mut shares: HashMap<ChunkPlace, BTreeSet<SegmentId>> = HashMap::new();
        for (id, place) in wanted {
            if !reports.entry(id).or_default().has_response(place) {
                shares.entry(place).or_default().insert(id);
            }
        }
        let query = |(place, ids): (ChunkPlace, BTreeSet<SegmentId>)| async move {
            let (node, ids) = (self.nodes.responsive_node_at(place)?, Vec::from_iter(ids));
            let chunks = probe_all(self.nodes.commands(), &node, &ids).await.inspect_err(|error| {
                tracing::warn!(node = %node.name, %error, "cannot query a node for its chunks");
            });
            Some((place, ids, chunks.ok()?))
        };
        for (place, ids, chunks) in join_all(shares.into_iter().map(query)).await.into_iter().flatten() {
            for (id, chunk) in ids.into_iter().zip(chunks) {
                let report = ChunkReport { place, chunk, is_damaged: self.reports_damage(place, id) };
                reports.entry(id).or_default().extend([report]);
            }
        }
    }

    fn reports_damage(self, place: ChunkPlace, id: SegmentId) -> bool {
        let reports = |member: &Member| member.health.damage.within(id..=id).next().is_some();
        self.nodes.table().look(place.node, reports).unwrap_or(false)
    }

    /// Returns whether the segment record should keep pointing to an unresponsive node. It does until the node is dead,
    /// so that a mere restart does not revert a chunk's move. After a restore the record may be outdated, and a
    /// readable copy on another node takes precedence.
    fn is_awaited(self, place: ChunkPlace) -> bool {
        let is_alive = |member: &Member| {
            member.place() == place && !matches!(self.nodes.state_of(member), NodeState::Dead | NodeState::Removed)
        };
        !self.nodes.commands().guard().is_older() && self.nodes.table().get(place.node).as_ref().is_some_and(is_alive)
    }

    /// Returns true if a repair of the segment has no target until the garbage at `place` is deleted.
    fn blocks_repair(self, segment: &Segment, garbage: &[ChunkPlace], place: ChunkPlace) -> bool {
        let length_bytes = segment.chunks.iter().map(|chunk| chunk.length_bytes).max().unwrap_or(0);
        let is_taken = |node| places(segment).chain(garbage.iter().copied()).any(|taken| taken.node == node);
        let (targets, _) = self.nodes.candidates_in(self.nodes.pool_of(segment).unwrap_or_default());
        targets.iter().any(|target| target.node == place.node)
            && targets.iter().all(|target| is_taken(target.node) || target.largest_free_bytes < length_bytes)
    }

    /// Updates the segment record with the places found in `reports`. Returns false if the record is already correct.
    async fn correct(self, segment: &Segment, reports: &ChunkReports) -> Result<bool, Failure> {
        let found = reports.places(segment, |place| self.is_awaited(place));
        if segment.chunks.iter().map(|chunk| chunk.place).eq(found.iter().copied()) {
            return Ok(false);
        }
        if self.ledger.transact(|session| plan_relocation(session, segment, &found)).await?.result {
            self.nodes.count_relocation();
            tracing::info!(segment = %segment.id, "corrected the recorded places of a segment's chunks");
        }
        Ok(true)
    }
}

fn places(segment: &Segment) -> impl Iterator<Item = ChunkPlace> + '_ {
    segment.chunks.iter().filter_map(|chunk| chunk.place)
}

/// Sets the places of a segment's chunks to `found`, and marks the replaced places as garbage. Writes nothing and
/// returns false if the segment's places or one of the new nodes changed since `compared` was read.
fn plan_relocation(
    session: &mut StoreSession,
    compared: &Segment,
    found: &[Option<ChunkPlace>],
) -> Result<bool, Failure> {
    let id = compared.id;
    let current = State(session).segment(id)?.map(|current| current.record);
    let Some(mut segment) = current.filter(|current| current.version == compared.version) else { return Ok(false) };
    let named: Vec<ChunkPlace> = found.iter().flatten().copied().collect();
    for place in named.iter().filter(|place| !places(compared).any(|old| old == **place)) {
        let node = State(session).node(place.node)?.map(|node| node.record);
        if node.is_none_or(|node| node.incarnation != place.incarnation || node.intended_state == NodeState::Removed) {
            return Ok(false);
        }
    }
    for (chunk, place) in segment.chunks.iter_mut().zip(found) {
        chunk.place = *place;
    }
    segment.version += 1;
    session.put(keys::segment(id), encode(&wire::Segment::from(&segment)));
    remove_garbage(session, id, &named)?;
    add_garbage(session, id, places(compared).filter(|place| !named.contains(place)))?;
    // Delete the repair record, because abandoning that repair later would mark its target as garbage.
    if rebuild_target(&State(session), id)?.is_some_and(|target| named.contains(&target)) {
        session.delete(keys::repair(id));
    }
    Ok(true)
}
