use std::collections::{HashMap, HashSet};
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::ChunkPlace;
use tokio::time::Instant;

use super::{Damage, Reconstruction};
use crate::failure::{Failure, StateError};
use crate::keys;
use crate::nodes::{PlaceState, PlaceStates};
use crate::state::{State, decode_segment};
use crate::store::View;

/// Shortest time from one survey to the next that looks for what was committed on leaving nodes.
const REPEAT_AFTER: Duration = Duration::from_secs(1);
/// The same in times of what a survey costs.
const PAUSE_PER_COST: u32 = 4;

/// What the last survey saw.
#[derive(Debug, Default)]
pub(super) struct Surveys {
    /// As they were then; `None` before the first.
    place_states: Option<PlaceStates>,
    /// The earliest time at which it is repeated because of leaving nodes or relocated segments.
    repeat_at: Option<Instant>,
    /// The leaving nodes that no record named any more.
    unnamed: HashSet<ChunkPlace>,
    /// The count of relocated segments when it started.
    relocations: u64,
}

impl Surveys {
    /// Whether every segment is to be looked at: when a node has changed or what it is to be, and over and over as long
    /// as a leaving node was named when nothing was left to do: writes that were open then may still be committed there.
    fn is_due(&self, place_states: &PlaceStates, is_idle: bool, now: Instant) -> bool {
        if self.place_states.as_ref() != Some(place_states) {
            return true;
        }
        let mut leaving = place_states.places.iter().filter(|(_, place_state)| *place_state == PlaceState::Leaving);
        let is_named = leaving.any(|(place, _)| !self.unnamed.contains(place));
        is_idle && is_named && self.may_repeat(now)
    }

    fn may_repeat(&self, now: Instant) -> bool {
        self.repeat_at.is_none_or(|at| at <= now)
    }
}

/// What one look at all segments found.
struct SurveyFindings {
    damaged: Vec<(SegmentId, Damage)>,
    /// Segments that miss only chunks of nodes that may come back.
    awaited: u64,
    /// Leaving places that are named.
    named: HashSet<ChunkPlace>,
}

impl Reconstruction {
    pub(super) fn survey_is_due(&self, place_states: &PlaceStates) -> bool {
        // What was opened before the node was leaving may be in the table only now.
        self.surveys.lock().unnamed.retain(|place| !self.nodes.has_open_writes(place.node));
        let (overflowed, is_idle) = {
            let queue = self.queue.lock();
            (queue.overflowed() && queue.is_empty(), queue.is_idle())
        };
        let (surveys, now) = (self.surveys.lock(), self.clock.now());
        let is_outdated = surveys.relocations != self.nodes.relocations() && surveys.may_repeat(now);
        overflowed || is_outdated || surveys.is_due(place_states, is_idle, now)
    }

    /// Looks at every segment, apart from the threads that serve requests.
    pub(super) async fn survey(&self, place_states: PlaceStates) -> Result<(), Failure> {
        let (start, relocations) = (self.clock.now(), self.nodes.relocations());
        self.nodes_changed.send_replace(());
        let leaving = place_states.places.iter().filter(|(_, place_state)| *place_state == PlaceState::Leaving);
        let mut unnamed: HashSet<ChunkPlace> = leaving.map(|(place, _)| *place).collect();
        // Asked before the state is read: what is open no more by now is committed in it, or never will be.
        unnamed.retain(|place| !self.nodes.has_open_writes(place.node));
        let view = self.ledger.view()?;
        let by_place = place_states.places.iter().copied().collect();
        let looking = tokio::task::spawn_blocking(move || look_at_all(view.as_ref(), &by_place));
        let found = looking.await.map_err(|error| Refusal::NotReady { why: error.to_string() })??;
        unnamed.retain(|place| !found.named.contains(place));
        let now = self.clock.now();
        {
            let mut queue = self.queue.lock();
            queue.clear(found.awaited);
            for (segment, damage) in found.damaged {
                queue.push(segment, &damage, now);
            }
        }
        let pause = REPEAT_AFTER.max(now.saturating_duration_since(start) * PAUSE_PER_COST);
        *self.surveys.lock() =
            Surveys { place_states: Some(place_states), repeat_at: Some(now + pause), unnamed, relocations };
        Ok(())
    }

    /// Whether [`Self::pending`] may still rise because of something that has already happened to a node.
    pub fn is_counting(&self) -> bool {
        let place_states = self.nodes.place_states(self.grace());
        // In this order: the sweep notes a node's absent chunks before it marks the node as compared.
        self.nodes.has_unchecked_boot()
            || !self.nodes.absent_chunks().is_empty()
            || self.surveys.lock().place_states.as_ref() != Some(&place_states)
    }

    /// Whether the last survey found that no record names a leaving place.
    pub fn is_unnamed(&self, place: ChunkPlace) -> bool {
        self.surveys.lock().unnamed.contains(&place)
    }

    /// Something was found at a place that the last survey did not find.
    pub fn look_again_at(&self, place: ChunkPlace) {
        self.surveys.lock().unnamed.remove(&place);
    }
}

fn look_at_all(view: &dyn View, place_states: &HashMap<ChunkPlace, PlaceState>) -> Result<SurveyFindings, StateError> {
    let place_state = |place| place_states.get(&place).copied().unwrap_or(PlaceState::Gone);
    let mut found = SurveyFindings { damaged: Vec::new(), awaited: 0, named: HashSet::new() };
    State(view).each(keys::SEGMENTS, |key, stored| {
        let segment = decode_segment(key, &stored.record)?;
        let places = segment.chunks.iter().filter_map(|chunk| chunk.place);
        found.named.extend(places.filter(|place| place_state(*place) == PlaceState::Leaving));
        match Damage::of(&segment, place_state) {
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

    use super::Surveys;
    use crate::nodes::PlaceState::{Leaving, Present};
    use crate::nodes::PlaceStates;

    #[test]
    fn a_leaving_node_is_surveyed_until_nothing_names_it() {
        let now = Instant::now();
        let place = ChunkPlace { node: NodeId::generate(), incarnation: IncarnationId::generate() };
        let [here, leaving] =
            [Present, Leaving].map(|place_state| PlaceStates { places: vec![(place, place_state)], intents: 0 });
        assert!(Surveys::default().is_due(&here, true, now));
        let later = now + Duration::from_secs(1);
        let mut surveys = Surveys { place_states: Some(here.clone()), repeat_at: Some(later), ..Surveys::default() };
        assert!(!surveys.is_due(&here, true, later), "nothing has changed");
        assert!(surveys.is_due(&leaving, false, now), "a place has changed");
        surveys.place_states = Some(leaving.clone());
        let due = [(true, now), (false, later), (true, later)].map(|(idle, at)| surveys.is_due(&leaving, idle, at));
        assert_eq!(due, [false, false, true]);
        surveys.unnamed.insert(place);
        assert!(!surveys.is_due(&leaving, true, later));
        let once_more = PlaceStates { intents: 2, ..leaving };
        assert!(surveys.is_due(&once_more, false, now), "it was used again since it was empty");
    }
}
