//! Fills the queue. A survey counts and queues the segments that the current states of the nodes affect.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::{NodeId, SegmentId};
use cairn_proto::records::ChunkPlace;
use tokio::time::Instant;

use super::Repair;
use super::queue::{Task, Urgency};
use super::search::{Criteria, Scope, Search};
use crate::clock::Clock;
use crate::cluster::nodes::{PlaceState, PlaceStates};
use crate::maintenance::inventory::cursor_before;
use crate::state::backlog::Backlog;
use crate::state::failure::{Failure, StateError};
use crate::state::ledger::Ledger;
use crate::state::{State, damaged, keys};

/// Maximum number of repair records examined per round.
const RECORDS_PER_ROUND: usize = 1024;
/// Number of pages that a survey reads before its first repair starts.
const FIRST_PAGES: usize = 8;
/// Minimum pause between repeated surveys, which look for chunks newly committed on draining nodes.
const MIN_SURVEY_PAUSE: Duration = Duration::from_secs(1);
/// Minimum pause between repeated surveys, as a multiple of the last survey's duration.
const PAUSE_FACTOR: u32 = 4;

/// The inputs and results of the latest survey.
#[derive(Debug, Default)]
pub(super) struct LastSurvey {
    /// The place states that the survey uses.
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

/// The progress of the reads that fill the queue.
pub(super) struct Scanner {
    criteria: Arc<Criteria>,
    survey: Option<Survey>,
    refills: BTreeMap<Urgency, Search>,
    /// The repair records, which show new holes and the rebuilds of earlier masters.
    records: Backlog,
    /// The nodes that responded at the last scan.
    responsive: HashSet<NodeId>,
    /// The number of moved chunks at the start of the latest survey.
    moved: u64,
}

struct Survey {
    search: Search,
    started: Instant,
    /// The draining places that have had no open write since the start.
    unwritten: HashSet<ChunkPlace>,
}

impl Scanner {
    pub(super) fn new(ledger: &Ledger) -> Self {
        let (criteria, refills, responsive) = Default::default();
        Self { criteria, survey: None, refills, records: Backlog::new(ledger, keys::REPAIRS), responsive, moved: 0 }
    }
}

impl Repair {
    /// Starts a survey if one is due, and queues the new holes, damaged chunks and poorly spread segments.
    pub(super) async fn scan(&self) -> Result<(), Failure> {
        let scanner = &mut *self.scanner.lock().await;
        let responsive: HashSet<NodeId> = self.context.nodes.responsive_nodes().iter().map(|node| node.id).collect();
        // A returning node is present before it responds, so a survey may have found no target on it.
        if !responsive.is_subset(&scanner.responsive) {
            self.queue.lock().end_delays(self.context.clock.now());
        }
        scanner.responsive = responsive;
        let place_states = self.current_place_states()?;
        if self.survey_is_due(scanner, &place_states) {
            self.begin_survey(scanner, place_states).await?;
        }
        self.queue_damaged_chunks()?;
        self.queue_recorded_repairs(scanner).await.inspect_err(|_| scanner.records.restart())?;
        // A running survey would count these segments twice.
        if scanner.survey.is_none() {
            self.queue_poorly_spread_commits(&scanner.criteria)
                .inspect_err(|_| self.context.nodes.count_relocation())?;
        }
        Ok(())
    }

    /// Starts a survey now, which also makes postponed repairs due again.
    pub(crate) async fn start_now(&self) -> Result<(), Failure> {
        let scanner = &mut *self.scanner.lock().await;
        self.begin_survey(scanner, self.current_place_states()?).await?;
        self.wanted.notify_one();
        Ok(())
    }

    /// Reads a page for the survey and a page for a refill. Returns false if neither needs one.
    pub(super) async fn read_pages(&self) -> Result<bool, Failure> {
        let scanner = &mut *self.scanner.lock().await;
        let has_refilled = self.advance_refill(scanner).await;
        Ok(self.advance_survey(scanner).await? | has_refilled?)
    }

    fn survey_is_due(&self, scanner: &mut Scanner, place_states: &PlaceStates) -> bool {
        let is_idle = {
            let queue = self.queue.lock();
            // Blocked repairs of other segments must not hide the end of a drain.
            let has_moved = scanner.survey.is_none() && scanner.moved != self.status.moved();
            queue.is_idle() || (has_moved && queue.batches() == 0 && queue.counts().moving == 0)
        };
        let (mut last_survey, now) = (self.last_survey.lock(), self.context.clock.now());
        // A write that was opened before the drain began may have been reported only now.
        last_survey.unreferenced.retain(|place| !self.context.nodes.has_open_writes(place.node));
        if let Some(survey) = &mut scanner.survey {
            survey.unwritten.retain(|place| !self.context.nodes.has_open_writes(place.node));
        }
        let is_outdated = last_survey.relocations != self.context.nodes.relocations() && last_survey.may_repeat(now);
        (is_outdated && scanner.survey.is_none()) || last_survey.is_due(place_states, is_idle, now)
    }

    async fn begin_survey(&self, scanner: &mut Scanner, place_states: PlaceStates) -> Result<(), Failure> {
        let (started, relocations) = (self.context.clock.now(), self.context.nodes.relocations());
        self.nodes_changed.send_replace(());
        let criteria = Arc::new(Criteria::new(&place_states));
        // Check before opening a view: a write that is no longer open is either committed in the view or will never
        // be committed.
        let unwritten = criteria.leaving().filter(|place| !self.context.nodes.has_open_writes(place.node)).collect();
        self.context.nodes.spread_check().set_topology(Arc::clone(&criteria.topology));
        scanner.survey = Some(Survey {
            search: Search::new(&self.context.ledger, &criteria, Scope::Missing, None)?,
            started,
            unwritten,
        });
        (scanner.criteria, scanner.moved) = (criteria, self.status.moved());
        scanner.refills.clear();
        self.queue.lock().begin_survey();
        {
            let mut last_survey = self.last_survey.lock();
            if last_survey.place_states.as_ref().is_some_and(|former| former.intents != place_states.intents) {
                last_survey.unreferenced.clear();
            }
            (last_survey.place_states, last_survey.relocations) = (Some(place_states), relocations);
        }
        // The survey does not find these, and the backlog must include them when it ends.
        self.queue_damaged_chunks()?;
        for _ in 0..FIRST_PAGES {
            self.advance_survey(scanner).await?;
        }
        Ok(())
    }

    async fn advance_survey(&self, scanner: &mut Scanner) -> Result<bool, Failure> {
        let Some(survey) = &mut scanner.survey else { return Ok(false) };
        let (found, now) = (survey.search.advance(&self.context.ledger).await?, self.context.clock.now());
        let mut queue = self.queue.lock();
        for (id, damage) in found {
            if damage.has_work() {
                queue.push(id, Task::new(&damage), now);
            } else {
                queue.add_awaited();
            }
        }
        if survey.search.is_finished() && survey.search.scope == Scope::Missing {
            survey.search = Search::new(&self.context.ledger, &scanner.criteria, Scope::Moves, None)?;
        }
        if let Some(survey) = scanner.survey.take_if(|survey| survey.search.is_finished()) {
            let pause = MIN_SURVEY_PAUSE.max(now.saturating_duration_since(survey.started) * PAUSE_FACTOR);
            let mut last_survey = self.last_survey.lock();
            last_survey.repeat_at = Some(now + pause);
            last_survey.unreferenced = &survey.unwritten - &survey.search.referenced;
            queue.end_survey();
            scanner.records.restart();
        }
        Ok(true)
    }

    async fn advance_refill(&self, scanner: &mut Scanner) -> Result<bool, Failure> {
        let Some((urgency, ids)) = self.queue.lock().wanted_refill(self.context.clock.now()) else { return Ok(false) };
        let search = match scanner.refills.entry(urgency) {
            Entry::Occupied(running) => running.into_mut(),
            Entry::Vacant(new) => new.insert(Search::new(
                &self.context.ledger,
                &scanner.criteria,
                Scope::of(urgency.work),
                cursor_before(*ids.start()),
            )?),
        };
        let found =
            search.advance(&self.context.ledger).await?.iter().map(|(id, damage)| (*id, Task::new(damage))).collect();
        let is_last = search.has_passed(*ids.end());
        self.queue.lock().refill(urgency, found, is_last, self.context.clock.now());
        if is_last {
            scanner.refills.remove(&urgency);
            // A batch that failed after it was recorded leaves segments in the wrong lane, which a refill skips.
            scanner.records.restart();
        }
        Ok(true)
    }

    async fn queue_recorded_repairs(&self, scanner: &mut Scanner) -> Result<(), Failure> {
        let batch = scanner.records.next_batch(RECORDS_PER_ROUND).await?;
        for key in batch.records.keys() {
            let id = keys::parse_id(keys::REPAIRS, key)
                .ok_or_else(|| StateError::from(damaged(key, &"invalid segment id in the key")))?;
            let id = SegmentId::from_bytes(id);
            if self.queue.lock().has(id) {
                continue;
            }
            let damage =
                State(batch.view.as_ref()).segment(id)?.and_then(|found| scanner.criteria.damage(&found.record));
            // Queue an undamaged segment too: the repair attempt deletes its stale record.
            if !self.queue.lock().offer(id, Task::new(&damage.unwrap_or_default()), self.context.clock.now()) {
                scanner.records.retry(key);
            }
        }
        Ok(())
    }

    fn queue_poorly_spread_commits(&self, criteria: &Criteria) -> Result<(), StateError> {
        // The lock keeps a report from missing the segments between the two lists.
        let (mut queue, now) = (self.queue.lock(), self.context.clock.now());
        let (committed, view) = (self.context.nodes.spread_check().take(), self.context.ledger.view()?);
        for id in committed {
            let damage = State(view.as_ref()).segment(id)?.and_then(|found| criteria.damage(&found.record));
            if let Some(task) = damage.as_ref().map(Task::new)
                && !queue.offer(id, task, now)
            {
                queue.push(id, task, now);
            }
        }
        Ok(())
    }

    /// Returns true if the backlog may still rise because of a node change that has already happened.
    pub(crate) fn is_backlog_provisional(&self) -> bool {
        let place_states = self.context.nodes.place_states(self.grace());
        if self.context.nodes.may_lack_chunks() || self.has_unqueued_damage() {
            return true;
        }
        let is_surveyed = {
            let last_survey = self.last_survey.lock();
            last_survey.place_states.as_ref() == Some(&place_states)
                && last_survey.relocations == self.context.nodes.relocations()
        };
        !is_surveyed || self.queue.lock().is_counting()
    }

    /// Returns true if the last survey found no record that references the draining `place`.
    pub(crate) fn is_unreferenced(&self, place: ChunkPlace) -> bool {
        self.last_survey.lock().unreferenced.contains(&place)
    }

    /// Discards the last survey's finding that `place` is empty, so that the survey is repeated.
    pub(crate) fn invalidate_survey(&self, place: ChunkPlace) {
        self.last_survey.lock().unreferenced.remove(&place);
    }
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
