use std::collections::{BTreeSet, HashMap};

use cairn_proto::ids::SegmentId;
use tokio::time::Instant;

use super::{Damage, Work};

/// Maximum number of queued segments. After an overflow, a new survey finds the rest.
const QUEUE_LIMIT: usize = 100_000;

/// Segments waiting for repair, most endangered first, followed by segments that only have chunks to move. At most one
/// task works on a segment at a time.
#[derive(Debug, Default)]
pub(super) struct RepairQueue {
    order: BTreeSet<(Urgency, SegmentId)>,
    waiting: HashMap<SegmentId, QueuedRepair>,
    in_flight: HashMap<SegmentId, Work>,
    /// Segments that were pushed while in flight. Their attempt may have been planned before the cause of the push.
    pushed_again: HashMap<SegmentId, QueuedRepair>,
    /// Number of segments that need a repair only if a dead node does not return.
    awaited: u64,
    /// The most urgent work that was dropped because the queue was full.
    dropped: Option<Work>,
}

/// The sort key of the queue. Lower values are repaired first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Urgency {
    work: Work,
    spare: i64,
}

#[derive(Debug, Clone, Copy)]
struct QueuedRepair {
    urgency: Urgency,
    due_bytes: u64,
    leaving_bytes: u64,
    not_before: Instant,
}

impl QueuedRepair {
    fn new(damage: &Damage, not_before: Instant) -> Self {
        let urgency = Urgency { work: damage.work(), spare: damage.spare };
        Self { urgency, due_bytes: damage.due_bytes, leaving_bytes: damage.leaving_bytes, not_before }
    }
}

impl RepairQueue {
    /// Queues a segment or updates its urgency. A postponed segment keeps its delay. A segment in flight is queued
    /// when its attempt ends.
    pub(super) fn push(&mut self, segment: SegmentId, damage: &Damage, now: Instant) {
        if let Some(work) = self.in_flight.get_mut(&segment) {
            *work = damage.work();
            self.pushed_again.insert(segment, QueuedRepair::new(damage, now));
            return;
        }
        let not_before = self.remove(segment).map_or(now, |waiting| waiting.not_before);
        self.insert(segment, QueuedRepair::new(damage, not_before));
    }

    /// Queues a segment that must not be retried before `not_before`, unless it is already queued.
    pub(super) fn postpone(&mut self, segment: SegmentId, damage: &Damage, not_before: Instant) {
        if !self.has(segment) {
            self.insert(segment, QueuedRepair::new(damage, not_before));
        }
    }

    /// Ends the delays of all postponed segments.
    pub(super) fn end_delays(&mut self, now: Instant) {
        for waiting in self.waiting.values_mut() {
            waiting.not_before = now;
        }
    }

    /// Makes a queued or in-flight segment due for a repair now, because it has new damage.
    pub(super) fn reassess(&mut self, segment: SegmentId, now: Instant) {
        if self.has(segment) {
            self.remove(segment);
            self.push(segment, &Damage::default(), now);
        }
    }

    /// Takes the most endangered segment that is ready. Skips moves if `moves_limit` moves are already in flight.
    pub(super) fn take(&mut self, now: Instant, moves_limit: usize) -> Option<SegmentId> {
        let may_move = self.in_flight.values().filter(|work| **work != Work::Repair).count() < moves_limit;
        let is_ready = |segment: &SegmentId| self.waiting[segment].not_before <= now;
        let mut allowed = self.order.iter().take_while(|(urgency, _)| may_move || urgency.work == Work::Repair);
        let (urgency, segment) = *allowed.find(|(_, segment)| is_ready(segment))?;
        self.remove(segment);
        self.in_flight.insert(segment, urgency.work);
        Some(segment)
    }

    /// Marks a segment as in flight for a rebalancing move. Returns false if the segment is already queued or in
    /// flight.
    pub(super) fn claim(&mut self, segment: SegmentId) -> bool {
        let is_free = !self.has(segment);
        if is_free {
            self.in_flight.insert(segment, Work::Move);
        }
        is_free
    }

    /// Marks a segment as no longer in flight.
    pub(super) fn done(&mut self, segment: SegmentId) {
        self.in_flight.remove(&segment);
        if let Some(pushed) = self.pushed_again.remove(&segment) {
            self.insert(segment, pushed);
        }
    }

    /// Drops all queued segments before a survey's results are added. `awaited` is the number of segments that only
    /// wait for a node to return.
    pub(super) fn clear(&mut self, awaited: u64) {
        *self = Self { in_flight: std::mem::take(&mut self.in_flight), awaited, ..Self::default() };
    }

    /// Returns the number of segments that only wait for a node or a device to return.
    pub(super) fn awaited(&self) -> u64 {
        self.awaited + self.count(Work::Wait)
    }

    /// Returns true if segments were dropped because the queue was full.
    pub(super) fn overflowed(&self) -> bool {
        self.dropped.is_some()
    }

    /// Returns true if a dropped segment needs more urgent work than every queued one.
    pub(super) fn needs_refill(&self) -> bool {
        self.dropped.is_some_and(|dropped| !self.has_queued(dropped))
    }

    /// Returns true if a queued segment needs `work` or more urgent work.
    fn has_queued(&self, work: Work) -> bool {
        self.order.first().is_some_and(|(urgency, _)| urgency.work <= work)
    }

    /// Returns true if the segment is queued or in flight.
    pub(super) fn has(&self, segment: SegmentId) -> bool {
        self.waiting.contains_key(&segment) || self.in_flight.contains_key(&segment)
    }

    /// Returns the number of queued and in-flight segments that need `work`.
    pub(super) fn count(&self, work: Work) -> u64 {
        let all = self.waiting.values().map(|waiting| &waiting.urgency.work).chain(self.in_flight.values());
        all.filter(|needed| **needed == work).count() as u64
    }

    /// Returns the number of queued segments with too few chunks left for a rebuild.
    pub(super) fn unreadable(&self) -> usize {
        self.order.iter().take_while(|(urgency, _)| urgency.work == Work::Repair && urgency.spare < 0).count()
    }

    /// Returns the bytes to rebuild for all queued segments.
    pub(super) fn due_bytes(&self) -> u64 {
        self.waiting.values().map(|waiting| waiting.due_bytes).sum()
    }

    /// Returns the bytes to move for all queued segments.
    pub(super) fn leaving_bytes(&self) -> u64 {
        self.waiting.values().map(|waiting| waiting.leaving_bytes).sum()
    }

    /// Returns the number of repairs that are in flight or ready to start, clamped to `1..=slots`.
    pub(super) fn active_repairs(&self, now: Instant, slots: usize) -> usize {
        let ready = self.waiting.values().filter(|waiting| waiting.not_before <= now).take(slots).count();
        (self.in_flight.len() + ready).clamp(1, slots)
    }

    /// Returns true if no segment is in flight, or queued for a repair or a drain.
    pub(super) fn is_idle(&self) -> bool {
        !self.has_queued(Work::Move) && self.in_flight.is_empty()
    }

    fn insert(&mut self, segment: SegmentId, waiting: QueuedRepair) {
        self.order.insert((waiting.urgency, segment));
        self.waiting.insert(segment, waiting);
        if self.waiting.len() > QUEUE_LIMIT
            && let Some((Urgency { work, .. }, safest)) = self.order.pop_last()
        {
            self.waiting.remove(&safest);
            self.dropped = Some(self.dropped.map_or(work, |dropped| dropped.min(work)));
        }
    }

    fn remove(&mut self, segment: SegmentId) -> Option<QueuedRepair> {
        let waiting = self.waiting.remove(&segment)?;
        self.order.remove(&(waiting.urgency, segment));
        Some(waiting)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cairn_proto::ids::SegmentId;
    use tokio::time::Instant;

    use super::{Damage, QUEUE_LIMIT, RepairQueue, Work};

    fn damage(spare: i64) -> Damage {
        Damage { spare, due: vec![0], due_bytes: 100, ..Damage::default() }
    }

    fn to_move(spare: i64) -> Damage {
        Damage { spare, leaving: vec![0], leaving_bytes: 10, ..Damage::default() }
    }

    #[test]
    fn moves_come_last_and_leave_slots_for_repairs() {
        let (mut queue, now) = (RepairQueue::default(), Instant::now());
        let [first, second, missing, late] = [(); 4].map(|()| SegmentId::generate());
        queue.push(first, &to_move(0), now);
        queue.push(second, &to_move(2), now);
        queue.push(missing, &damage(1), now);
        assert_eq!((queue.count(Work::Repair), queue.count(Work::Move), queue.leaving_bytes()), (1, 2, 20));
        let taken: Vec<_> = std::iter::from_fn(|| queue.take(now, 1)).collect();
        assert_eq!(taken, [missing, first]);
        queue.push(late, &damage(1), now);
        assert_eq!(queue.take(now, 1), Some(late));
        queue.done(first);
        assert_eq!(queue.take(now, 1), Some(second));
        assert!(queue.waiting.is_empty() && !queue.is_idle());
    }

    #[test]
    fn most_endangered_segment_is_taken_first_and_only_once() {
        let (mut queue, now) = (RepairQueue::default(), Instant::now());
        let [safe, endangered, lost] = [(); 3].map(|()| SegmentId::generate());
        queue.push(safe, &damage(1), now);
        queue.push(endangered, &damage(1), now);
        queue.push(endangered, &damage(0), now);
        queue.push(lost, &damage(-1), now);
        assert_eq!((queue.count(Work::Repair), queue.due_bytes()), (3, 300));
        let taken: Vec<_> = std::iter::from_fn(|| queue.take(now, 1)).collect();
        assert_eq!(taken, [lost, endangered, safe]);
        assert_eq!((queue.waiting.is_empty(), queue.count(Work::Repair)), (true, 3));
        queue.push(safe, &damage(0), now);
        assert_eq!(queue.take(now, 1), None, "a segment in flight must not be taken twice");
        queue.done(safe);
        assert_eq!(queue.take(now, 1), Some(safe));
    }

    #[test]
    fn postponed_repair_keeps_its_delay_when_pushed_again() {
        let (mut queue, now) = (RepairQueue::default(), Instant::now());
        let [failed, other] = [(); 2].map(|()| SegmentId::generate());
        let later = now + Duration::from_secs(10);
        queue.postpone(failed, &damage(0), later);
        queue.push(other, &damage(1), now);
        queue.push(failed, &damage(0), now);
        assert_eq!((queue.take(now, 1), queue.take(now, 1)), (Some(other), None));
        assert_eq!(queue.take(later, 1), Some(failed));
    }

    #[test]
    fn active_repairs_counts_in_flight_and_ready_segments() {
        let (mut queue, now) = (RepairQueue::default(), Instant::now());
        assert_eq!(queue.active_repairs(now, 8), 1);
        let later = now + Duration::from_secs(10);
        queue.postpone(SegmentId::generate(), &damage(0), later);
        for _ in 0..3 {
            queue.push(SegmentId::generate(), &damage(1), now);
        }
        assert!(queue.take(now, 1).is_some());
        assert_eq!(
            (queue.active_repairs(now, 8), queue.active_repairs(later, 8), queue.active_repairs(now, 2)),
            (3, 4, 2)
        );
    }

    #[test]
    fn full_queue_drops_safest_segment_and_reports_overflow() {
        let (mut queue, now) = (RepairQueue::default(), Instant::now());
        for _ in 0..QUEUE_LIMIT {
            queue.push(SegmentId::generate(), &damage(1), now);
        }
        assert!(!queue.overflowed());
        let endangered = SegmentId::generate();
        queue.push(endangered, &damage(0), now);
        assert_eq!(
            (queue.count(Work::Repair), queue.overflowed(), queue.take(now, 1)),
            (QUEUE_LIMIT as u64, true, Some(endangered))
        );
        queue.clear(7);
        assert!(queue.waiting.is_empty() && !queue.overflowed() && queue.awaited() == 7);
    }
}
