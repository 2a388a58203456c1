//! Finds the segments that need work through the node index, one page at a time.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use cairn_proto::ids::SegmentId;
use cairn_proto::records::{ChunkPlace, Segment};

use super::{Damage, Work};
use crate::cluster::nodes::{PlaceState, PlaceStates};
use crate::cluster::scheduler::Topology;
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::ledger::Ledger;
use crate::state::totals::SegmentSet;

/// Number of segment records in a page.
const PAGE_SEGMENTS: usize = if cfg!(test) { 16 } else { 512 };

/// The part of the work that a search finds. Missing chunks have their own search, so that a drain cannot delay it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Missing,
    Moves,
}

impl Scope {
    pub(super) fn of(work: Work) -> Self {
        if work == Work::Repair { Self::Missing } else { Self::Moves }
    }
}

/// The states and failure domains of the nodes, by which a survey judges segments.
#[derive(Debug, Default)]
pub(super) struct Criteria {
    places: HashMap<ChunkPlace, PlaceState>,
    pub(super) topology: Arc<Topology>,
}

impl Criteria {
    pub(super) fn new(states: &PlaceStates) -> Self {
        Self { places: states.places.iter().copied().collect(), topology: Arc::new(Topology::new(&states.domains)) }
    }

    fn state(&self, place: ChunkPlace) -> PlaceState {
        self.places.get(&place).copied().unwrap_or(PlaceState::Gone)
    }

    pub(super) fn damage(&self, segment: &Segment) -> Option<Damage> {
        Damage::with_spread(segment, |place| self.state(place), &self.topology)
    }

    /// Returns the places of the draining nodes.
    pub(super) fn leaving(&self) -> impl Iterator<Item = ChunkPlace> {
        self.places.iter().filter(|(_, state)| **state == PlaceState::Leaving).map(|(place, _)| *place)
    }

    /// Returns sets that include every segment with work in `scope`.
    fn sets(&self, state: &State<'_>, scope: Scope) -> Result<Vec<SegmentSet>, StateError> {
        let Some(totals) = state.totals()? else { return Ok(vec![SegmentSet::All]) };
        let unreadable = totals.places().filter(|place| !self.state(*place).is_readable());
        Ok(match scope {
            Scope::Missing => unreadable.map(SegmentSet::At).chain([SegmentSet::WithHoles]).collect(),
            Scope::Moves => {
                self.leaving().map(SegmentSet::At).chain(self.topology.poorly_spread(Some(&totals))).collect()
            }
        })
    }
}

/// Returns each damaged segment once, in the order of their ids.
pub(super) struct Search {
    criteria: Arc<Criteria>,
    pub(super) scope: Scope,
    /// The unfinished sets, each with the id up to which it was read.
    cursors: Vec<(SegmentSet, Option<SegmentId>)>,
    /// The segments beyond the lowest cursor: at most one page of each set.
    ahead: BTreeMap<SegmentId, Damage>,
    /// The draining places that the segments so far reference.
    pub(super) referenced: HashSet<ChunkPlace>,
}

impl Search {
    pub(super) fn new(
        ledger: &Ledger,
        criteria: &Arc<Criteria>,
        scope: Scope,
        after: Option<SegmentId>,
    ) -> Result<Self, StateError> {
        let cursors =
            criteria.sets(&State(ledger.view()?.as_ref()), scope)?.into_iter().map(|set| (set, after)).collect();
        Ok(Self { criteria: Arc::clone(criteria), scope, cursors, ahead: BTreeMap::new(), referenced: HashSet::new() })
    }

    pub(super) fn is_finished(&self) -> bool {
        self.cursors.is_empty()
    }

    /// Returns true if all segments up to `id` were returned.
    pub(super) fn has_passed(&self, id: SegmentId) -> bool {
        self.cursors.iter().all(|(_, after)| *after >= Some(id))
    }

    /// Reads one page, and returns the segments that all sets have now passed. A failed call can be repeated.
    pub(super) async fn advance(&mut self, ledger: &Ledger) -> Result<Vec<(SegmentId, Damage)>, Failure> {
        let lowest = (0..self.cursors.len()).min_by_key(|index| self.cursors[*index].1);
        let Some(lowest) = lowest else { return Ok(Vec::new()) };
        let ((set, after), criteria) = (self.cursors[lowest].clone(), Arc::clone(&self.criteria));
        let read = move |state: &State<'_>| {
            let page = state.segments_in(&set, after, PAGE_SEGMENTS)?;
            let places = page.segments.iter().flat_map(|segment| &segment.chunks).filter_map(|chunk| chunk.place);
            let leaving: HashSet<_> = places.filter(|place| criteria.state(*place) == PlaceState::Leaving).collect();
            let damaged = page.segments.iter().filter_map(|segment| Some((segment.id, criteria.damage(segment)?)));
            Ok((damaged.collect::<Vec<_>>(), leaving, page.next))
        };
        let (damaged, leaving, next) = ledger.scan(0, read).await?;
        self.ahead.extend(damaged.into_iter().filter(|(_, damage)| Scope::of(damage.work()) == self.scope));
        self.referenced.extend(leaving);
        self.cursors[lowest].1 = next;
        if next.is_none() {
            self.cursors.swap_remove(lowest);
        }
        let mut passed = Vec::new();
        while self.ahead.first_key_value().is_some_and(|(id, _)| self.has_passed(*id)) {
            passed.extend(self.ahead.pop_first());
        }
        Ok(passed)
    }
}
