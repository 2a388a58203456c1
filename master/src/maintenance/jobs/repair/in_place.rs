//! Finds the damaged and absent chunks, which are repaired in place.
//!
//! They are not recorded in the metadata. A node stores its list of damaged chunks and reports them until they are
//! repaired, and the orphan sweep finds absent chunks again.

use std::collections::HashMap;
use std::ops::RangeBounds;

use cairn_proto::ids::SegmentId;
use cairn_proto::records::{ChunkPlace, Segment};
use rand::seq::IteratorRandom;

use super::places::Places;
use super::plan::Rebuild;
use super::queue::Task;
use super::{Damage, Repair};
use crate::clock::Clock;
use crate::cluster::nodes::{Absence, DamagedChunk, PlaceState};
use crate::state::State;
use crate::state::failure::StateError;

impl Repair {
    /// Schedules a repair for a chunk that is recorded on a responsive node but absent there.
    pub(crate) fn report_absent(&self, place: ChunkPlace, damaged: DamagedChunk, absence: Absence) {
        if self.context.nodes.absent_chunks().add(place, damaged, absence) {
            let (segment, chunk, node) = (damaged.segment, damaged.chunk, place.node);
            if absence == Absence::Confirmed {
                tracing::error!(%segment, chunk, %node, "a recorded chunk is absent from its node; scheduling a repair");
            }
            let mut queue = self.queue.lock();
            if queue.has(segment) {
                queue.push(segment, Task::new(&Damage::default()), self.context.clock.now());
            }
            self.wanted.notify_one();
        }
    }

    /// Returns the damaged and absent chunks of `segments` whose places are readable.
    pub(super) fn damaged_chunks(
        &self,
        segments: impl RangeBounds<SegmentId> + Clone,
        place_state: impl Fn(ChunkPlace) -> PlaceState,
    ) -> Vec<(ChunkPlace, DamagedChunk)> {
        let mut damaged_chunks = self.context.nodes.damaged_chunks(segments);
        damaged_chunks.retain(|(place, _)| place_state(*place).is_readable());
        damaged_chunks
    }

    /// Returns true if the queue may lack the segment of a damaged chunk.
    pub(super) fn has_unqueued_damage(&self) -> bool {
        let is_recorded = |reported: (ChunkPlace, DamagedChunk)| -> Result<bool, StateError> {
            let found = State(self.context.ledger.view()?.as_ref()).segment(reported.1.segment)?;
            Ok(found.is_some_and(|found| recorded_damage(&found.record, &[reported]).next().is_some()))
        };
        let places = self.places();
        let damaged = self.damaged_chunks(.., |place| places.state(place)).into_iter();
        let mut unqueued = damaged.filter(|(_, damaged)| !self.queue.lock().has(damaged.segment));
        // The next scan reports an unreadable record.
        self.context.nodes.unidentified_damage() > 0 || unqueued.any(|reported| is_recorded(reported).unwrap_or(true))
    }

    /// Queues the segments that have a damaged or absent chunk.
    pub(super) fn queue_damaged_chunks(&self) -> Result<(), StateError> {
        let states = self.context.nodes.place_states(self.grace());
        let places: HashMap<_, _> = states.places.into_iter().collect();
        let offline_devices: HashMap<_, _> = states.offline_devices.into_iter().collect();
        let place_state = |place: ChunkPlace| places.get(&place).copied().unwrap_or(PlaceState::Gone);
        self.context.nodes.absent_chunks().remove_outdated(|place, absence| {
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
        let view = self.context.ledger.view()?;
        let (state, now) = (State(view.as_ref()), self.context.clock.now());
        for (id, damaged_chunks) in segments {
            if self.queue.lock().has(id) {
                continue;
            }
            let found = state.segment(id)?.map(|found| found.record);
            let Some(segment) = found.filter(|segment| recorded_damage(segment, &damaged_chunks).next().is_some())
            else {
                self.context.nodes.absent_chunks().forget(id);
                continue;
            };
            self.queue.lock().push(id, Task::new(&assess(&segment, &damaged_chunks, place_state)).pinned(), now);
        }
        Ok(())
    }
}

/// Plans the repair in place of one of the segment's `damaged_chunks`. A chunk on an offline device counts only if it
/// is `due`.
pub(super) fn plan_in_place(
    segment: Segment,
    damaged_chunks: &[(ChunkPlace, DamagedChunk)],
    due: &[usize],
    places: &Places<'_>,
) -> Option<Rebuild> {
    let is_due = |chunk: &usize| {
        due.contains(chunk)
            || segment.chunks[*chunk].place.is_some_and(|place| !places.chunk_state(segment.id, place).is_awaited())
    };
    // The choice is random, so that a chunk whose repair always fails does not block the others.
    let chunk = recorded_damage(&segment, damaged_chunks).filter(is_due).choose(&mut rand::rng())?;
    let (target, damage) =
        (segment.chunks[chunk].place?, assess(&segment, damaged_chunks, |place| places.state(place)));
    Some(Rebuild { segment, chunk, target, damage })
}

/// Assesses a segment, without counting `damaged_chunks` as spare chunks.
fn assess(
    segment: &Segment,
    damaged_chunks: &[(ChunkPlace, DamagedChunk)],
    place_state: impl Fn(ChunkPlace) -> PlaceState,
) -> Damage {
    let whole = || Damage { spare: i64::from(segment.layout.code), ..Damage::default() };
    let mut damage = Damage::of(segment, place_state).unwrap_or_else(whole);
    for chunk in recorded_damage(segment, damaged_chunks) {
        damage.spare -= 1;
        damage.due_bytes += segment.chunks[chunk].length_bytes;
    }
    damage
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
