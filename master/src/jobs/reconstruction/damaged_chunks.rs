use std::collections::HashMap;
use std::ops::RangeBounds;

use cairn_proto::ids::SegmentId;
use cairn_proto::records::{ChunkPlace, Segment};

use super::planning::Rebuilding;
use super::work::{Next, RETRY_AFTER};
use super::{Damage, Reconstruction};
use crate::failure::{Failure, StateError};
use crate::nodes::{DamagedChunk, PlaceState};
use crate::state::State;

impl Reconstruction {
    /// Schedules a repair in place for a chunk that is recorded on a responsive node but absent there.
    pub fn note_absent(&self, place: ChunkPlace, damaged: DamagedChunk) {
        if self.nodes.absent_chunks().add(place, damaged) {
            let (segment, chunk, node) = (damaged.segment, damaged.chunk, place.node);
            tracing::error!(%segment, chunk, %node, "a recorded chunk is absent from its node; scheduling a repair");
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
    pub(super) fn look_at_damaged_chunks(&self) -> Result<(), StateError> {
        let places: HashMap<_, _> = self.nodes.place_states(self.grace()).places.into_iter().collect();
        let place_state = |place: ChunkPlace| places.get(&place).copied().unwrap_or(PlaceState::Gone);
        self.nodes.absent_chunks().forget_places(|place| place_state(place) == PlaceState::Gone);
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
            let Some(segment) = found.filter(|segment| recorded(segment, &damaged_chunks).next().is_some()) else {
                self.nodes.absent_chunks().forget(id);
                continue;
            };
            self.queue.lock().push(id, &self.damage(&segment, &damaged_chunks), now);
        }
        Ok(())
    }

    /// Repairs one damaged or absent chunk of the segment in place. Returns `None` if the segment has no such chunk.
    pub(super) async fn mend_damaged(&self, id: SegmentId) -> Result<Option<Next>, Failure> {
        let (found, read_at) = {
            let view = self.ledger.view()?;
            (State(view.as_ref()).segment(id)?, view.applied_index())
        };
        let Some(segment) = found.map(|found| found.record) else { return Ok(None) };
        let damaged_chunks = self.damaged_chunks(id..=id, |place| self.place_state(place));
        let Some(chunk) = recorded(&segment, &damaged_chunks).next() else { return Ok(None) };
        let Some(target) = segment.chunks[chunk].place else { return Ok(None) };
        let damage = self.damage(&segment, &damaged_chunks);
        let mending = Rebuilding { segment, chunk, target, damage: damage.clone() };
        match self.order(&mending, read_at, true).await {
            Ok(read_bytes) => {
                self.nodes.mended(target.node, id);
                if self.nodes.absent_chunks().made(id, target) {
                    self.status.rebuilt_one(mending.segment.chunks[chunk].length_bytes, read_bytes);
                }
                // Check the segment again, because more chunks may be damaged.
                Ok(Some(Next::Soon(damage)))
            }
            Err(why) => {
                tracing::warn!(segment = %id, chunk, node = %target.node, why, "cannot repair a chunk in place; will retry");
                Ok(Some(Next::Later(damage, RETRY_AFTER)))
            }
        }
    }

    /// Assesses a segment, without counting `damaged_chunks` as spare chunks.
    fn damage(&self, segment: &Segment, damaged_chunks: &[(ChunkPlace, DamagedChunk)]) -> Damage {
        let whole = || Damage { spare: i64::from(segment.layout.code), ..Damage::default() };
        let damage = Damage::of(segment, |place| self.place_state(place)).unwrap_or_else(whole);
        let damaged = recorded(segment, damaged_chunks).count();
        Damage { spare: damage.spare - i64::try_from(damaged).expect("a layout has at most 255 chunks"), ..damage }
    }
}

/// Returns the indexes of the `damaged_chunks` that the segment record references at the reported place.
fn recorded(segment: &Segment, damaged_chunks: &[(ChunkPlace, DamagedChunk)]) -> impl Iterator<Item = usize> {
    let is_recorded = |place: ChunkPlace, damaged: DamagedChunk| {
        damaged.segment == segment.id
            && segment.chunks.get(damaged.chunk).is_some_and(|chunk| chunk.place == Some(place))
    };
    let recorded = damaged_chunks.iter().filter(move |(place, damaged)| is_recorded(*place, *damaged));
    recorded.map(|(_, damaged)| damaged.chunk)
}
