use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use cairn_proto::ids::NodeId;
use tokio::time::Instant;

/// Maximum number of nodes polled in one batch.
const ASKED_AT_ONCE: usize = 64;
/// Minimum time between batches. Nodes that become due in between are polled together.
const SLOT: Duration = Duration::from_millis(10);

/// The schedule of heartbeat requests to the nodes.
///
/// ```text
///   (new) --poll_now--> waiting, due now --take_due--> in flight --complete--> waiting, due at its offset
///                             ^                           |
///                             +--complete after poll_now--+
/// ```
///
/// Each node has a fixed offset within the interval, derived from its id, which spreads the requests evenly. A node is
/// not polled again until its previous request has completed or timed out.
#[derive(Debug)]
pub(super) struct BeatSchedule {
    start: Instant,
    interval: Duration,
    due: BTreeSet<(Instant, NodeId)>,
    waiting: HashMap<NodeId, Instant>,
    /// Nodes with a request in flight. The value is true if the node must be polled again as soon as it completes.
    asked: HashMap<NodeId, bool>,
    not_before: Instant,
}

impl BeatSchedule {
    /// Creates an empty schedule.
    pub(super) fn new(start: Instant, interval: Duration) -> Self {
        let (due, waiting, asked) = (BTreeSet::new(), HashMap::new(), HashMap::new());
        Self { start, interval, due, waiting, asked, not_before: start }
    }

    /// Makes a node due immediately, and adds it to the schedule if it is new.
    pub(super) fn hurry(&mut self, id: NodeId, now: Instant) {
        match self.asked.get_mut(&id) {
            Some(again) => *again = true,
            None => self.wait_until(id, now),
        }
    }

    /// Returns the time of the next batch, if any node is waiting.
    pub(super) fn next_wake(&self) -> Option<Instant> {
        self.due.first().map(|(at, _)| self.not_before.max(*at))
    }

    /// Returns the next batch of due nodes, most overdue first, and marks them as in flight.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<NodeId> {
        let mut taken = Vec::new();
        while taken.len() < ASKED_AT_ONCE
            && let Some((at, id)) = self.due.pop_first()
        {
            if at > now {
                self.due.insert((at, id));
                break;
            }
            self.waiting.remove(&id);
            self.asked.insert(id, false);
            taken.push(id);
        }
        self.not_before = now + SLOT;
        taken
    }

    /// Reschedules a node whose request has completed or timed out.
    pub(super) fn answered(&mut self, id: NodeId, now: Instant) {
        if let Some(again) = self.asked.remove(&id) {
            let at = if again { now } else { self.place_after(id, now) };
            self.wait_until(id, at);
        }
    }

    /// Reschedules all nodes in flight. Used when a task has failed and its node is unknown.
    pub(super) fn all_answered(&mut self, now: Instant) {
        for id in self.asked.keys().copied().collect::<Vec<_>>() {
            self.answered(id, now);
        }
    }

    fn wait_until(&mut self, id: NodeId, at: Instant) {
        if let Some(before) = self.waiting.insert(id, at) {
            self.due.remove(&(before, id));
        }
        self.due.insert((at, id));
    }

    /// Returns the first time after `now` that falls on the node's offset in the interval.
    fn place_after(&self, id: NodeId, now: Instant) -> Instant {
        // The last bytes of an id are random.
        let share = u64::from(id.as_bytes().last_chunk().map_or(0, |last| u32::from_be_bytes(*last)));
        let interval = u64::try_from(self.interval.as_nanos()).unwrap_or(u64::MAX).max(1);
        let place = u64::try_from((u128::from(interval) * u128::from(share)) >> u32::BITS).unwrap_or(0);
        let elapsed = u64::try_from(now.saturating_duration_since(self.start).as_nanos()).unwrap_or(u64::MAX);
        let beats = if elapsed < place { 0 } else { (elapsed - place) / interval + 1 };
        self.start + Duration::from_nanos(place.saturating_add(beats.saturating_mul(interval)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet, HashSet};
    use std::time::Duration;

    use cairn_proto::ids::NodeId;
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};
    use tokio::time::Instant;

    use super::{ASKED_AT_ONCE, BeatSchedule, SLOT};

    const INTERVAL: Duration = Duration::from_millis(500);

    /// Returns the id of node `n` of `of` nodes with evenly spaced offsets.
    fn spread(n: u32, of: u32) -> NodeId {
        let mut bytes = [7; 16];
        let share = (u64::from(n) << u32::BITS) / u64::from(of);
        bytes[12..].copy_from_slice(&u32::try_from(share).unwrap().to_be_bytes());
        NodeId::from_bytes(bytes)
    }

    /// Simulates the schedule from `from` to `until` and returns each batch with its time. `answer_after` gives each
    /// node's response time.
    fn run(
        beats: &mut BeatSchedule,
        from: Instant,
        until: Instant,
        answer_after: impl Fn(NodeId) -> Duration,
    ) -> Vec<(Instant, Vec<NodeId>)> {
        let mut goes = Vec::new();
        let mut answers: BTreeSet<(Instant, NodeId)> = BTreeSet::new();
        let mut now = from;
        loop {
            let answer = answers.first().copied();
            let next = [beats.next_wake(), answer.map(|(at, _)| at)].into_iter().flatten().min();
            now = now.max(next.expect("a node should be waiting or in flight"));
            if now >= until {
                return goes;
            }
            if let Some((at, id)) = answer.filter(|(at, _)| *at <= now) {
                answers.remove(&(at, id));
                beats.answered(id, now);
            } else {
                let taken = beats.take_due(now);
                answers.extend(taken.iter().map(|id| (now + answer_after(*id), *id)));
                goes.push((now, taken));
            }
        }
    }

    #[test]
    fn a_thousand_nodes_are_asked_evenly_and_each_once_an_interval() {
        let start = Instant::now();
        let mut beats = BeatSchedule::new(start, INTERVAL);
        for n in 0..1000 {
            beats.hurry(spread(n, 1000), start);
        }
        let first = run(&mut beats, start, start + INTERVAL, |_| Duration::from_millis(1));
        let at_first: HashSet<NodeId> =
            first.iter().take_while(|(at, _)| *at < start + SLOT * 16).flat_map(|(_, ids)| ids).copied().collect();
        assert_eq!(at_first.len(), 1000, "all nodes should be polled soon after an election");
        let goes = run(&mut beats, start + INTERVAL, start + 5 * INTERVAL, |_| Duration::from_millis(1));
        let asked: usize = goes.iter().map(|(_, ids)| ids.len()).sum();
        assert!((3980..=4020).contains(&asked), "{asked} heartbeats in four intervals");
        let most = goes.iter().map(|(_, ids)| ids.len()).max().unwrap();
        assert!(most <= 25, "{most} nodes in one batch, expected about 20");
    }

    #[test]
    fn a_node_that_joins_is_asked_at_once_and_once_more_if_it_was_being_asked() {
        let start = Instant::now();
        let mut beats = BeatSchedule::new(start, INTERVAL);
        let id = spread(1, 2);
        beats.hurry(id, start);
        assert_eq!(beats.take_due(start), [id]);
        beats.hurry(id, start);
        assert_eq!(beats.next_wake(), None, "a request is still in flight");
        let later = start + Duration::from_millis(40);
        beats.answered(id, later);
        assert_eq!(beats.next_wake(), Some(later));
        beats.take_due(later);
        beats.answered(id, later);
        assert_eq!(beats.next_wake(), Some(start + INTERVAL / 2), "the node should be due at its offset");
        beats.hurry(id, later);
        assert_eq!(beats.next_wake(), Some(later + SLOT));
        assert_eq!(beats.take_due(later + SLOT), [id]);
        assert!(beats.take_due(later + INTERVAL).is_empty(), "the node should be scheduled only once");
    }

    proptest! {
        #[test]
        fn heartbeats_never_overlap_for_a_node_and_skip_no_node(
            delays in proptest::collection::vec(0_u64..3000, 1..40),
            places in proptest::collection::vec(any::<u32>(), 40),
        ) {
            let start = Instant::now();
            let mut beats = BeatSchedule::new(start, INTERVAL);
            let id = |n: usize| {
                let mut bytes = [u8::try_from(n).unwrap(); 16];
                bytes[12..].copy_from_slice(&places[n].to_be_bytes());
                NodeId::from_bytes(bytes)
            };
            for n in 0..delays.len() {
                beats.hurry(id(n), start);
            }
            let delay = |id: NodeId| Duration::from_millis(delays[usize::from(id.as_bytes()[0])]);
            let mut last: BTreeMap<NodeId, Instant> = BTreeMap::new();
            for (at, ids) in run(&mut beats, start, start + 10 * INTERVAL, delay) {
                prop_assert!(ids.len() <= ASKED_AT_ONCE);
                for id in ids {
                    if let Some(before) = last.insert(id, at) {
                        let apart = at - before;
                        prop_assert!(apart >= delay(id), "polled again before the previous response");
                        prop_assert!(apart <= delay(id) + INTERVAL + SLOT, "not polled for {apart:?}");
                    }
                }
            }
            prop_assert_eq!(last.len(), delays.len());
        }
    }
}
