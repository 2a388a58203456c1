//! The queue of the repair job. It holds a limited number of segments of each urgency. Of the others it keeps only the
//! totals and the range of ids, from which the node index refills it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::time::Duration;

use cairn_proto::BATCH_CHUNKS_LIMIT;
use cairn_proto::ids::SegmentId;
use tokio::time::Instant;

use super::{Damage, Work};

/// Number of ready segments, and of postponed segments, above which a lane overflows.
pub(super) const LANE_LIMIT: usize = if cfg!(test) { 100 } else { 8192 };
/// Segments with more spare chunks share a lane.
const SPARE_LIMIT: i64 = 4;
/// Number of segments in flight above which no batch starts. Moves stop at half of it.
const IN_FLIGHT_LIMIT: usize = 16_384;
/// Maximum total size of the chunks in a batch.
const BATCH_BYTES: u64 = 2 << 20;
/// A larger chunk is a batch of its own.
const SMALL_CHUNK_BYTES: u64 = 256 << 10;
/// Maximum number of queued segments that are considered for a batch.
const BATCH_LOOKAHEAD: usize = 4 * BATCH_CHUNKS_LIMIT;
/// Additional delay for each postponed segment that overflows, so that retries take a small share of the time.
const DELAY_PER_SEGMENT: Duration = Duration::from_millis(1);
/// Additional delay of a failed repair for each other one in its lane, which limits the rate of futile attempts.
const DELAY_PER_FAILURE: Duration = Duration::from_millis(20);

/// The key of a lane. Lower values are repaired first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Urgency {
    pub(super) work: Work,
    spare: i64,
    /// Whether a survey would find this work. Other work never overflows; its sources are limited.
    is_indexed: bool,
    /// Whether the last attempt failed while the segment had a damaged chunk. It may be beyond repair.
    has_failed: bool,
}

/// The work that one segment needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Task {
    pub(super) urgency: Urgency,
    amount: Amount,
    /// The task's share of `BATCH_BYTES`.
    weight_bytes: u64,
}

impl Task {
    /// Creates a task for the `damage` that the segment record and the states of the nodes show.
    pub(super) fn new(damage: &Damage) -> Self {
        let (spare, is_indexed) = (damage.spare.clamp(-1, SPARE_LIMIT), damage.has_work());
        let unmovable = u64::from(damage.is_poorly_spread && damage.lacks_target);
        let amount =
            Amount { segments: 1, unmovable, due_bytes: damage.due_bytes, leaving_bytes: damage.leaving_bytes };
        let bytes = amount.due_bytes + amount.leaving_bytes;
        let weight_bytes = if bytes == 0 && !is_indexed { BATCH_BYTES } else { weight_bytes(bytes) };
        Self { urgency: Urgency { work: damage.work(), spare, is_indexed, has_failed: false }, amount, weight_bytes }
    }

    /// Keeps the task in memory, because a refill might not find it.
    pub(super) fn pinned(mut self) -> Self {
        self.urgency.is_indexed = false;
        self
    }

    /// Pins the task, and ranks it after all work that has not failed.
    pub(super) fn failed(mut self) -> Self {
        self.urgency.has_failed = true;
        self.pinned()
    }
}

fn weight_bytes(chunk_bytes: u64) -> u64 {
    if chunk_bytes > SMALL_CHUNK_BYTES { BATCH_BYTES } else { chunk_bytes.max(BATCH_BYTES / BATCH_CHUNKS_LIMIT as u64) }
}

/// The next step for a segment after an attempt.
#[derive(Debug, Clone, Copy)]
pub(super) enum Requeue {
    Never,
    /// The segment now lacks only chunks on nodes that may return.
    Awaited,
    Soon(Task),
    Later(Task, Duration),
    /// The batch failed as a whole.
    Again(Duration),
    /// The batch has an unreadable record. Each segment is retried alone, so that it cannot block the others.
    Alone(Duration),
}

/// Segments that are repaired or moved together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Batch {
    pub(super) segments: Vec<SegmentId>,
    is_move: bool,
}

#[derive(Debug, Clone, Copy, Default)]
struct Amount {
    segments: u64,
    unmovable: u64,
    due_bytes: u64,
    leaving_bytes: u64,
}

impl Amount {
    fn apply(&mut self, operation: fn(u64, u64) -> u64, other: Self) {
        self.segments = operation(self.segments, other.segments);
        self.unmovable = operation(self.unmovable, other.unmovable);
        self.due_bytes = operation(self.due_bytes, other.due_bytes);
        self.leaving_bytes = operation(self.leaving_bytes, other.leaving_bytes);
    }
}

/// The backlog, including the segments that are in flight or have overflowed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Counts {
    /// Number of segments with a missing chunk, including the awaited and unreadable ones.
    pub(super) pending: u64,
    pub(super) awaited: u64,
    pub(super) unreadable: u64,
    pub(super) moving: u64,
    pub(super) poorly_spread: u64,
    /// Number of poorly spread segments that had no target at their last attempt.
    pub(super) unmovable: u64,
    pub(super) due_bytes: u64,
    pub(super) unreadable_bytes: u64,
    pub(super) leaving_bytes: u64,
}

impl Counts {
    fn add(&mut self, urgency: Urgency, amount: Amount) {
        match urgency.work {
            Work::Repair | Work::Wait => self.pending += amount.segments,
            Work::Move => self.moving += amount.segments,
            Work::Spread => self.poorly_spread += amount.segments,
        }
        if urgency.work == Work::Wait {
            self.awaited += amount.segments;
        } else if urgency.work == Work::Repair && urgency.spare < 0 {
            self.unreadable += amount.segments;
            self.unreadable_bytes += amount.due_bytes;
        }
        self.unmovable += amount.unmovable;
        self.due_bytes += amount.due_bytes;
        self.leaving_bytes += amount.leaving_bytes;
    }

    fn segments(&self) -> u64 {
        self.pending + self.moving + self.poorly_spread
    }
}

/// Segments that are not held in memory.
#[derive(Debug, Default)]
struct Overflow {
    ids: Option<RangeInclusive<SegmentId>>,
    amount: Amount,
}

impl Overflow {
    fn add(&mut self, id: SegmentId, task: Task) {
        self.ids = Some(self.ids.take().map_or(id..=id, |ids| id.min(*ids.start())..=id.max(*ids.end())));
        self.amount.apply(u64::saturating_add, task.amount);
    }

    fn covers(&self, id: SegmentId) -> bool {
        self.ids.as_ref().is_some_and(|ids| ids.contains(&id))
    }
}

/// The segments of one urgency.
#[derive(Debug, Default)]
struct Lane {
    /// The segments in memory, by the time from which they are ready.
    order: BTreeSet<(Instant, SegmentId)>,
    postponed: usize,
    amount: Amount,
    /// The overflow of ready segments.
    dropped: Overflow,
    /// The overflow of postponed segments, and the end of its delay.
    delayed: Overflow,
    delayed_until: Option<Instant>,
    /// The overflow that is being read back.
    refilling: Overflow,
}

impl Lane {
    fn has_space(&self) -> bool {
        self.order.len() - self.postponed < LANE_LIMIT
    }

    fn total(&self) -> Amount {
        let mut total = self.amount;
        for overflow in [&self.dropped, &self.delayed, &self.refilling] {
            total.apply(u64::saturating_add, overflow.amount);
        }
        Amount { segments: total.segments.max(u64::from(self.refilling.ids.is_some())), ..total }
    }
}

#[derive(Debug, Clone, Copy)]
struct Waiting {
    task: Task,
    not_before: Instant,
    is_postponed: bool,
}

/// Segments waiting for repair, most endangered first, followed by segments that only have chunks to move. A segment is
/// in at most one batch at a time.
#[derive(Debug, Default)]
pub(super) struct RepairQueue {
    lanes: BTreeMap<Urgency, Lane>,
    waiting: HashMap<SegmentId, Waiting>,
    /// The segments in flight, and whether each was pushed again. Its attempt may predate the cause of that push.
    in_flight: HashMap<SegmentId, (Task, bool)>,
    batches: usize,
    move_batches: usize,
    /// Number of segments that need a repair only if a dead node does not return.
    awaited: u64,
    /// During a survey, the counts from before it.
    former_counts: Option<Counts>,
}

impl RepairQueue {
    /// Queues a segment, or replaces its task and ends its delay. A segment in flight is queued when its attempt ends.
    pub(super) fn push(&mut self, id: SegmentId, task: Task, now: Instant) {
        if let Some(in_flight) = self.in_flight.get_mut(&id) {
            *in_flight = (task, true);
            return;
        }
        let was_held = self.remove(id).is_some();
        let lane = self.lanes.entry(task.urgency).or_default();
        // Keep the order of arrival, so that a refill does not pass over segments that were already attempted.
        let is_full = !lane.has_space() || lane.dropped.ids.is_some() || lane.refilling.ids.is_some();
        if is_full && task.urgency.is_indexed && !was_held {
            lane.dropped.add(id, task);
        } else {
            self.insert(id, Waiting { task, not_before: now, is_postponed: false });
        }
    }

    /// Queues a segment unless it is known or a later refill will find it. Returns false if the caller must offer it
    /// again, because the current refill may or may not find it.
    pub(super) fn offer(&mut self, id: SegmentId, task: Task, now: Instant) -> bool {
        let lane = self.lanes.get(&task.urgency);
        if self.has(id) || lane.is_some_and(|lane| lane.dropped.covers(id) || lane.delayed.covers(id)) {
            return true;
        }
        let is_new = lane.is_none_or(|lane| !lane.refilling.covers(id));
        if is_new {
            self.push(id, task, now);
        }
        is_new
    }

    fn postpone(&mut self, id: SegmentId, task: Task, mut not_before: Instant) {
        if let Some(lane) = self.lanes.get(&task.urgency).filter(|_| task.urgency.has_failed) {
            not_before += DELAY_PER_FAILURE * u32::try_from(lane.postponed).unwrap_or(u32::MAX);
        }
        self.insert(id, Waiting { task, not_before, is_postponed: true });
        let lane = &self.lanes[&task.urgency];
        // All postponed segments overflow together, so that a refill counts each of them once.
        let overflowing: Vec<SegmentId> = if lane.delayed.ids.is_some() {
            vec![id]
        } else if lane.postponed > LANE_LIMIT && task.urgency.is_indexed {
            lane.order.iter().map(|(_, id)| *id).filter(|id| self.waiting[id].is_postponed).collect()
        } else {
            return;
        };
        for id in overflowing {
            let Some(task) = self.remove(id) else { continue };
            let lane = self.lanes.entry(task.urgency).or_default();
            lane.delayed.add(id, task);
            *lane.delayed_until.get_or_insert(not_before) += DELAY_PER_SEGMENT;
        }
    }

    /// Ends the delays of all postponed segments.
    pub(super) fn end_delays(&mut self, now: Instant) {
        for waiting in self.waiting.values_mut() {
            waiting.not_before = waiting.not_before.min(now);
        }
        for lane in self.lanes.values_mut() {
            lane.order = lane.order.iter().map(|(at, id)| (now.min(*at), *id)).collect();
            lane.delayed_until = lane.delayed_until.and(Some(now));
        }
    }

    /// Takes a batch of the most endangered segments that are ready, if one of the `slots` is free. Moves use at most
    /// half of the slots, so that a newly missing chunk does not wait for them.
    pub(super) fn take(&mut self, now: Instant, slots: usize) -> Option<Batch> {
        if self.batches >= slots || self.in_flight.len() >= IN_FLIGHT_LIMIT {
            return None;
        }
        let may_move = self.move_batches < slots / 2 && self.in_flight.len() < IN_FLIGHT_LIMIT / 2;
        let allowed = self.lanes.iter().take_while(|(urgency, _)| may_move || urgency.work == Work::Repair);
        let due = allowed.filter(|(_, lane)| lane.order.first().is_some_and(|(at, _)| *at <= now));
        // Failed repairs come last and take turns, because the most endangered ones may never succeed.
        let (urgency, lane) = due.min_by_key(|(urgency, lane)| lane.order.first().filter(|_| urgency.has_failed))?;
        let ready = lane.order.iter().take(BATCH_LOOKAHEAD).take_while(|(at, _)| *at <= now);
        let (tasks, is_move) = (fill(ready.map(|(_, id)| (*id, self.waiting[id].task))), urgency.work != Work::Repair);
        Some(self.start(tasks, is_move))
    }

    /// Takes a batch out of the rebalancing `moves`, which are chunk sizes by segment. Skips the segments that are
    /// queued or in flight.
    pub(super) fn claim(&mut self, moves: &mut BTreeMap<SegmentId, u64>) -> Option<Batch> {
        let task = |leaving_bytes: u64| Task::new(&Damage { leaving: vec![0], leaving_bytes, ..Damage::default() });
        let free = moves.iter().filter(|(id, _)| !self.has(**id)).take(BATCH_LOOKAHEAD);
        let tasks = fill(free.map(|(id, bytes)| (*id, task(*bytes).pinned())));
        for (id, _) in &tasks {
            moves.remove(id);
        }
        (!tasks.is_empty()).then(|| self.start(tasks, true))
    }

    fn start(&mut self, tasks: Vec<(SegmentId, Task)>, is_move: bool) -> Batch {
        self.batches += 1;
        self.move_batches += usize::from(is_move);
        let segments = tasks.iter().map(|(id, _)| *id).collect();
        for (id, task) in tasks {
            self.remove(id);
            self.in_flight.insert(id, (task, false));
        }
        Batch { segments, is_move }
    }

    /// Ends a batch, and queues its segments again as `next` decides.
    pub(super) fn finish(&mut self, batch: Batch, now: Instant, next: impl Fn(SegmentId) -> Requeue) {
        self.batches -= 1;
        self.move_batches -= usize::from(batch.is_move);
        for id in batch.segments {
            let Some((task, was_pushed)) = self.in_flight.remove(&id) else { continue };
            let next = next(id);
            self.awaited += u64::from(matches!(next, Requeue::Awaited));
            match next {
                _ if was_pushed => self.push(id, task.pinned(), now),
                Requeue::Never | Requeue::Awaited => {}
                Requeue::Soon(task) => self.push(id, task, now),
                Requeue::Later(task, delay) => self.postpone(id, task, now + delay),
                Requeue::Again(delay) => self.postpone(id, task, now + delay),
                Requeue::Alone(delay) => self.postpone(id, Task { weight_bytes: BATCH_BYTES, ..task }, now + delay),
            }
        }
    }

    /// Returns the most urgent lane that has space for its overflow, and the ids to read for it. These stay the same
    /// until [`Self::refill`] reports their end.
    pub(super) fn wanted_refill(&mut self, now: Instant) -> Option<(Urgency, RangeInclusive<SegmentId>)> {
        self.lanes.iter_mut().filter(|(_, lane)| lane.has_space()).find_map(|(urgency, lane)| {
            if lane.refilling.ids.is_none() {
                let retries = lane.dropped.ids.is_none() && lane.delayed_until.take_if(|at| *at <= now).is_some();
                lane.refilling = std::mem::take(if retries { &mut lane.delayed } else { &mut lane.dropped });
            }
            Some((*urgency, lane.refilling.ids.clone()?))
        })
    }

    /// Queues those of the `found` tasks that belong to the refill of a lane.
    pub(super) fn refill(&mut self, urgency: Urgency, found: Vec<(SegmentId, Task)>, is_last: bool, now: Instant) {
        let mut overflow = std::mem::take(&mut self.lanes.entry(urgency).or_default().refilling);
        for (id, task) in found {
            if task.urgency == urgency && overflow.covers(id) && !self.has(id) {
                overflow.amount.apply(u64::saturating_sub, task.amount);
                self.insert(id, Waiting { task, not_before: now, is_postponed: false });
            }
        }
        if !is_last {
            self.lanes.entry(urgency).or_default().refilling = overflow;
        }
    }

    /// Drops all segments that are not in flight, before a survey finds them again.
    pub(super) fn begin_survey(&mut self) {
        self.former_counts = Some(self.counts());
        (self.lanes, self.waiting, self.awaited) = Default::default();
    }

    /// Counts a segment that only waits for a node to return.
    pub(super) fn add_awaited(&mut self) {
        self.awaited += 1;
    }

    pub(super) fn end_survey(&mut self) {
        self.former_counts = None;
    }

    /// Returns true while a survey has not yet found every segment.
    pub(super) fn is_counting(&self) -> bool {
        self.former_counts.is_some()
    }

    /// Returns the backlog. A survey shows the previous backlog until it has found a larger one or has ended.
    pub(super) fn counts(&self) -> Counts {
        let mut counts = Counts { pending: self.awaited, awaited: self.awaited, ..Counts::default() };
        for (urgency, lane) in &self.lanes {
            counts.add(*urgency, lane.total());
        }
        for (task, _) in self.in_flight.values() {
            counts.add(task.urgency, task.amount);
        }
        self.former_counts.filter(|former| former.segments() > counts.segments()).unwrap_or(counts)
    }

    /// Returns true if the segment is held in the queue or is in flight.
    pub(super) fn has(&self, id: SegmentId) -> bool {
        self.waiting.contains_key(&id) || self.in_flight.contains_key(&id)
    }

    /// Returns the number of batches in flight.
    pub(super) fn batches(&self) -> usize {
        self.batches
    }

    /// Returns true if no survey or batch is running, and no segment is queued for a repair or a drain.
    pub(super) fn is_idle(&self) -> bool {
        let mut urgent = self.lanes.iter().take_while(|(urgency, _)| urgency.work <= Work::Move);
        urgent.all(|(_, lane)| lane.total().segments == 0) && self.batches == 0 && !self.is_counting()
    }

    fn insert(&mut self, id: SegmentId, waiting: Waiting) {
        let lane = self.lanes.entry(waiting.task.urgency).or_default();
        lane.order.insert((waiting.not_before, id));
        lane.postponed += usize::from(waiting.is_postponed);
        lane.amount.apply(u64::saturating_add, waiting.task.amount);
        self.waiting.insert(id, waiting);
    }

    fn remove(&mut self, id: SegmentId) -> Option<Task> {
        let waiting = self.waiting.remove(&id)?;
        let lane = self.lanes.get_mut(&waiting.task.urgency)?;
        lane.order.remove(&(waiting.not_before, id));
        lane.postponed -= usize::from(waiting.is_postponed);
        lane.amount.apply(u64::saturating_sub, waiting.task.amount);
        Some(waiting.task)
    }
}

/// Selects the first of `tasks`, and the following ones that fit in the same batch.
fn fill(tasks: impl Iterator<Item = (SegmentId, Task)>) -> Vec<(SegmentId, Task)> {
    let (mut batch, mut free_bytes) = (Vec::new(), BATCH_BYTES);
    for (id, task) in tasks {
        if task.weight_bytes <= free_bytes {
            free_bytes -= task.weight_bytes;
            batch.push((id, task));
        } else if free_bytes < SMALL_CHUNK_BYTES {
            break;
        }
    }
    batch
}

#[cfg(test)]
mod tests {
    use super::{BATCH_BYTES, Damage, Duration, Instant, RepairQueue, Requeue, SegmentId, Task};

    fn missing(spare: i64, due_bytes: u64) -> Task {
        Task::new(&Damage { spare, due: vec![0], due_bytes, ..Damage::default() })
    }

    #[test]
    fn endangered_segments_come_first_and_moves_leave_slots_for_repairs() {
        let (mut queue, now) = (RepairQueue::default(), Instant::now());
        let moved = Task::new(&Damage { leaving: vec![0], leaving_bytes: BATCH_BYTES, ..Damage::default() });
        let tasks = [missing(1, 9), missing(1, BATCH_BYTES), missing(1, 9), missing(0, 9)];
        let push = |queue: &mut RepairQueue, number, task| queue.push(SegmentId::from_bytes([number; 16]), task, now);
        let take_all = |queue: &mut RepairQueue| -> Vec<Vec<u8>> {
            let batches = std::iter::from_fn(|| queue.take(now, 5));
            batches.map(|batch| batch.segments.iter().map(|id| id.as_bytes()[0]).collect()).collect()
        };
        (7..10).for_each(|number| push(&mut queue, number, moved));
        assert_eq!(take_all(&mut queue), [[7], [8]]);
        (0..).zip(tasks).for_each(|(number, task)| push(&mut queue, number, task));
        assert_eq!(take_all(&mut queue), [vec![3], vec![0, 2], vec![1]]);
        assert_eq!((queue.counts().pending, queue.counts().moving), (4, 3));
    }

    #[test]
    fn segment_pushed_in_flight_is_taken_again_after_its_batch() {
        let (mut queue, now, id) = (RepairQueue::default(), Instant::now(), SegmentId::generate());
        let (task, delay) = (missing(1, 9), Duration::from_secs(5));
        queue.push(id, task, now);
        let batch = queue.take(now, 8).unwrap();
        queue.push(id, task, now);
        assert_eq!(queue.take(now, 8), None);
        queue.finish(batch, now, |_| Requeue::Never);
        let batch = queue.take(now, 8).unwrap();
        queue.finish(batch, now, |_| Requeue::Later(task, delay));
        assert!(queue.offer(id, task, now) && queue.take(now, 8).is_none() && queue.take(now + delay, 8).is_some());
    }
}
