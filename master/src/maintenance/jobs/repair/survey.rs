use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::ChunkPlace;
use tokio::time::Instant;

use super::{Damage, Repair};
use crate::cluster::nodes::{PlaceState, PlaceStates};
use crate::cluster::scheduler::Topology;
use crate::state::failure::{Failure, StateError};
use crate::state::keys;
use crate::state::{State, decode_segment};
use crate::store::View;

/// Minimum pause between repeated surveys, which look for chunks newly committed on draining nodes.
const MIN_SURVEY_PAUSE: Duration = Duration::from_secs(1);
/// Minimum pause between repeated surveys, as a multiple of the last survey's duration.
const PAUSE_FACTOR: u32 = 4;

/// The inputs and results of the last survey of all segment records.
#[derive(Debug, Default)]
pub(super) struct LastSurvey {
    /// The place states that the survey used, or `None` while its results are outdated.
    place_states: Option<PlaceStates>,
    /// The earliest time to repeat the survey because of draining nodes or relocated segments.
    repeat_at: Option<Instant>,
    /// The draining nodes that no segment record references any more.
    unreferenced: HashSet<ChunkPlace>,
    /// The number of relocated segments when the survey started.
    relocations: u64,
}

impl LastSurvey {
    /// Returns true if a node's current or intended state has changed. Also returns true periodically while the queue
    /// is idle and a draining node is not yet known to be empty, because open writes may still commit chunks there.
    fn is_due(&self, place_states: &PlaceStates, is_idle: bool, now: Instant) -> bool {
        if self.place_states.as_ref() != Some(place_states) {
            return true;
        }
        let mut leaving = place_states.places.iter().filter(|(_, place_state)| *place_state == PlaceState::Leaving);
        let is_named = leaving.any(|(place, _)| !self.unreferenced.contains(place));
        is_idle && is_named && self.may_repeat(now)
    }

    fn may_repeat(&self, now: Instant) -> bool {
        self.repeat_at.is_none_or(|at| at <= now)
    }
}

/// The findings of one survey.
struct SurveyFindings {
    damaged: Vec<(SegmentId, Damage)>,
    /// Number of segments that lack only chunks on nodes that may return.
    awaited: u64,
    /// The draining places that segment records still reference.
    named: HashSet<ChunkPlace>,
}

impl Repair {
    pub(super) fn survey_is_due(&self, place_states: &PlaceStates) -> bool {
        // A write that was opened before the drain began may have been reported only now.
        self.last_survey.lock().unreferenced.retain(|place| !self.nodes.has_open_writes(place.node));
        let (overflowed, is_idle) = {
            let queue = self.queue.lock();
            (queue.needs_refill(), queue.is_idle())
        };
        let (last_survey, now) = (self.last_survey.lock(), self.clock.now());
        let is_outdated = last_survey.relocations != self.nodes.relocations() && last_survey.may_repeat(now);
        overflowed || is_outdated || last_survey.is_due(place_states, is_idle, now)
    }

    /// Scans every segment record on the blocking pool, and refills the queue.
    pub(super) async fn survey(&self, place_states: PlaceStates) -> Result<(), Failure> {
        let (start, relocations) = (self.clock.now(), self.nodes.relocations());
        self.nodes_changed.send_replace(());
        let leaving = place_states.places.iter().filter(|(_, place_state)| *place_state == PlaceState::Leaving);
        let mut unreferenced: HashSet<ChunkPlace> = leaving.map(|(place, _)| *place).collect();
        // Check before opening the view: a write that is no longer open is either committed in the view or will never
        // be committed.
        unreferenced.retain(|place| !self.nodes.has_open_writes(place.node));
        self.last_survey.lock().place_states.take_if(|surveyed| *surveyed != place_states);
        let topology = Arc::new(Topology::new(&place_states.domains));
        self.nodes.spread_check().set_topology(Arc::clone(&topology));
        let view = self.ledger.view()?;
        let by_place = place_states.places.iter().copied().collect();
        let looking = tokio::task::spawn_blocking(move || survey_segments(view.as_ref(), &by_place, &topology));
        let found = looking.await.map_err(|error| Refusal::NotReady { why: error.to_string() })??;
        unreferenced.retain(|place| !found.named.contains(place));
        let now = self.clock.now();
        {
            let mut queue = self.queue.lock();
            queue.clear(found.awaited);
            for (segment, damage) in found.damaged {
                queue.push(segment, &damage, now);
            }
        }
        let pause = MIN_SURVEY_PAUSE.max(now.saturating_duration_since(start) * PAUSE_FACTOR);
        *self.last_survey.lock() =
            LastSurvey { place_states: Some(place_states), repeat_at: Some(now + pause), unreferenced, relocations };
        Ok(())
    }

    /// Returns true if the backlog may still rise because of a node change that has already happened.
    pub fn is_backlog_provisional(&self) -> bool {
        let place_states = self.nodes.place_states(self.grace());
        if self.nodes.may_lack_chunks() {
            return true;
        }
        let is_surveyed = {
            let last_survey = self.last_survey.lock();
            last_survey.place_states.as_ref() == Some(&place_states)
                && last_survey.relocations == self.nodes.relocations()
        };
        !is_surveyed || self.queue.lock().overflowed()
    }

    /// Returns true if the last survey found no record that references the draining `place`.
    pub fn is_unreferenced(&self, place: ChunkPlace) -> bool {
        self.last_survey.lock().unreferenced.contains(&place)
    }

    /// Discards the last survey's finding that `place` is empty, so that the survey is repeated.
    pub fn invalidate_survey(&self, place: ChunkPlace) {
        self.last_survey.lock().unreferenced.remove(&place);
    }
}

fn survey_segments(
    view: &dyn View,
    place_states: &HashMap<ChunkPlace, PlaceState>,
    topology: &Topology,
) -> Result<SurveyFindings, StateError> {
    let place_state = |place| place_states.get(&place).copied().unwrap_or(PlaceState::Gone);
    let mut found = SurveyFindings { damaged: Vec::new(), awaited: 0, named: HashSet::new() };
    State(view).each(keys::SEGMENTS, |key, stored| {
        let segment = decode_segment(key, &stored.record)?;
        let places = segment.chunks.iter().filter_map(|chunk| chunk.place);
        found.named.extend(places.filter(|place| place_state(*place) == PlaceState::Leaving));
        match Damage::with_spread(&segment, place_state, topology) {
            Some(damage) if damage.has_work() => found.damaged.push((segment.id, damage)),
            Some(_) => found.awaited += 1,
            None => {}
        }
        Ok(())
    })?;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cairn_proto::ids::{IncarnationId, NodeId};
    use cairn_proto::records::ChunkPlace;
    use tokio::time::Instant;

    use super::LastSurvey;
    use crate::cluster::nodes::PlaceState::{Leaving, Present};
    use crate::cluster::nodes::PlaceStates;

    #[test]
    fn survey_repeats_until_draining_node_is_unreferenced() {
        let now = Instant::now();
        let place = ChunkPlace { node: NodeId::generate(), incarnation: IncarnationId::generate() };
        let [here, leaving] = [Present, Leaving]
            .map(|place_state| PlaceStates { places: vec![(place, place_state)], ..PlaceStates::default() });
        assert!(LastSurvey::default().is_due(&here, true, now));
        let later = now + Duration::from_secs(1);
        let mut last_survey =
            LastSurvey { place_states: Some(here.clone()), repeat_at: Some(later), ..LastSurvey::default() };
        assert!(!last_survey.is_due(&here, true, later), "nothing has changed");
        assert!(last_survey.is_due(&leaving, false, now), "a place state has changed");
        last_survey.place_states = Some(leaving.clone());
        let due = [(true, now), (false, later), (true, later)].map(|(idle, at)| last_survey.is_due(&leaving, idle, at));
        assert_eq!(due, [false, false, true]);
        last_survey.unreferenced.insert(place);
        assert!(!last_survey.is_due(&leaving, true, later));
        let once_more = PlaceStates { intents: 2, ..leaving };
        assert!(last_survey.is_due(&once_more, false, now), "the node was in service between the two drains");
    }
}
