use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use cairn_proto::ids::NodeId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Maximum number of nodes polled in one batch.
const MAX_BATCH_SIZE: usize = 64;
/// Minimum time between batches. Nodes that become due in between are polled together.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);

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
pub(super) struct HeartbeatSchedule {
    start: Instant,
    interval: Duration,
    due: BTreeSet<(Instant, NodeId)>,
    waiting: HashMap<NodeId, Instant>,
    /// Nodes with a request in flight. The value is true if the node must be polled again as soon as it completes.
    in_flight: HashMap<NodeId, bool>,
    not_before: Instant,
}

impl HeartbeatSchedule {
    /// Creates an empty schedule.
    pub(super) fn new(start: Instant, interval: Duration) -> Self {
        let (due, waiting, in_flight) = (BTreeSet::new(), HashMap::new(), HashMap::new());
        Self { start, interval, due, waiting, in_flight, not_before: start }
    }

    /// Makes a node due immediately, and adds it to the schedule if it is new.
    pub(super) fn poll_now(&mut self, id: NodeId, now: Instant) {
        match self.in_flight.get_mut(&id) {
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
        while taken.len() < MAX_BATCH_SIZE
            && let Some((at, id)) = self.due.pop_first()
        {
            if at > now {
                self.due.insert((at, id));
                break;
            }
            self.waiting.remove(&id);
            self.in_flight.insert(id, false);
            taken.push(id);
        }
        self.not_before = now + BATCH_INTERVAL;
        taken
    }

    /// Reschedules a node whose request has completed or timed out.
    pub(super) fn complete(&mut self, id: NodeId, now: Instant) {
        if let Some(again) = self.in_flight.remove(&id) {
            let at = if again { now } else { self.next_poll_time(id, now) };
            self.wait_until(id, at);
        }
    }

    /// Reschedules all nodes in flight. Used when a task has failed and its node is unknown.
    pub(super) fn complete_all(&mut self, now: Instant) {
        for id in self.in_flight.keys().copied().collect::<Vec<_>>() {
            self.complete(id, now);
        }
    }

    fn wait_until(&mut self, id: NodeId, at: Instant) {
        if let Some(before) = self.waiting.insert(id, at) {
            self.due.remove(&(before, id));
        }
        self.due.insert((at, id));
    }

    /// Returns the first time after `now` that falls on the node's offset in the interval.
    fn next_poll_time(&self, id: NodeId, now: Instant) -> Instant {
        // The last bytes of an id are random.
        let share = u64::from(id.as_bytes().last_chunk().map_or(0, |last| u32::from_be_bytes(*last)));
        let interval = u64::try_from(self.interval.as_nanos()).unwrap_or(u64::MAX).max(1);
        let place = u64::try_from((u128::from(interval) * u128::from(share)) >> u32::BITS).unwrap_or(0);
        let elapsed = u64::try_from(now.saturating_duration_since(self.start).as_nanos()).unwrap_or(u64::MAX);
        let beats = if elapsed < place { 0 } else { (elapsed - place) / interval + 1 };
        self.start + Duration::from_nanos(place.saturating_add(beats.saturating_mul(interval)))
    }
}

/// Nodes that have just joined and must be polled immediately. Bounded by the number of registered nodes.
#[derive(Debug, Default)]
pub(super) struct JoinedNodes {
    ids: Mutex<BTreeSet<NodeId>>,
    arrival: Notify,
}

impl JoinedNodes {
    /// Adds a node that has joined, and wakes the heartbeat loop.
    pub(super) fn add(&self, id: NodeId) {
        self.ids.lock().insert(id);
        self.arrival.notify_one();
    }

    /// Waits for a join, and returns the nodes that have joined since the last call.
    pub(super) async fn next(&self) -> BTreeSet<NodeId> {
        self.arrival.notified().await;
        std::mem::take(&mut *self.ids.lock())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet, HashSet};
    use std::time::Duration;

    use cairn_proto::ids::NodeId;
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};
    use tokio::time::Instant;

    use super::{BATCH_INTERVAL, HeartbeatSchedule, MAX_BATCH_SIZE};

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
        beats: &mut HeartbeatSchedule,
        from: Instant,
        until: Instant,
        answer_after: impl Fn(NodeId) -> Duration,
    ) -> Vec<(Instant, Vec<NodeId>)> {
        let mut batches = Vec::new();
        let mut answers: BTreeSet<(Instant, NodeId)> = BTreeSet::new();
        let mut now = from;
        loop {
            let response = answers.first().copied();
            let next = [beats.next_wake(), response.map(|(at, _)| at)].into_iter().flatten().min();
            now = now.max(next.expect("a node should be waiting or in flight"));
            if now >= until {
                return batches;
            }
            if let Some((at, id)) = response.filter(|(at, _)| *at <= now) {
                answers.remove(&(at, id));
                beats.complete(id, now);
            } else {
                let taken = beats.take_due(now);
                answers.extend(taken.iter().map(|id| (now + answer_after(*id), *id)));
                batches.push((now, taken));
            }
        }
    }

    #[test]
    fn heartbeats_to_1000_nodes_are_spread_over_the_interval() {
        let start = Instant::now();
        let mut beats = HeartbeatSchedule::new(start, INTERVAL);
        for n in 0..1000 {
            beats.poll_now(spread(n, 1000), start);
        }
        let first = run(&mut beats, start, start + INTERVAL, |_| Duration::from_millis(1));
        let at_first: HashSet<NodeId> = first
            .iter()
            .take_while(|(at, _)| *at < start + BATCH_INTERVAL * 16)
            .flat_map(|(_, ids)| ids)
            .copied()
            .collect();
        assert_eq!(at_first.len(), 1000, "all nodes should be polled soon after an election");
        let batches = run(&mut beats, start + INTERVAL, start + 5 * INTERVAL, |_| Duration::from_millis(1));
        let polled: usize = batches.iter().map(|(_, ids)| ids.len()).sum();
        assert!((3980..=4020).contains(&polled), "{polled} heartbeats in four intervals");
        let most = batches.iter().map(|(_, ids)| ids.len()).max().unwrap();
        assert!(most <= 25, "{most} nodes in one batch, expected about 20");
    }

    #[test]
    fn poll_now_polls_immediately_or_after_request_in_flight() {
        let start = Instant::now();
        let mut beats = HeartbeatSchedule::new(start, INTERVAL);
        let id = spread(1, 2);
        beats.poll_now(id, start);
        assert_eq!(beats.take_due(start), [id]);
        beats.poll_now(id, start);
        assert_eq!(beats.next_wake(), None, "a request is still in flight");
        let later = start + Duration::from_millis(40);
        beats.complete(id, later);
        assert_eq!(beats.next_wake(), Some(later));
        beats.take_due(later);
        beats.complete(id, later);
        assert_eq!(beats.next_wake(), Some(start + INTERVAL / 2), "the node should be due at its offset");
        beats.poll_now(id, later);
        assert_eq!(beats.next_wake(), Some(later + BATCH_INTERVAL));
        assert_eq!(beats.take_due(later + BATCH_INTERVAL), [id]);
        assert!(beats.take_due(later + INTERVAL).is_empty(), "the node should be scheduled only once");
    }

    proptest! {
        #[test]
        fn heartbeats_never_overlap_for_a_node_and_skip_no_node(
            delays in proptest::collection::vec(0_u64..3000, 1..40),
            places in proptest::collection::vec(any::<u32>(), 40),
        ) {
            let start = Instant::now();
            let mut beats = HeartbeatSchedule::new(start, INTERVAL);
            let id = |n: usize| {
                let mut bytes = [u8::try_from(n).unwrap(); 16];
                bytes[12..].copy_from_slice(&places[n].to_be_bytes());
                NodeId::from_bytes(bytes)
            };
            for n in 0..delays.len() {
                beats.poll_now(id(n), start);
            }
            let delay = |id: NodeId| Duration::from_millis(delays[usize::from(id.as_bytes()[0])]);
            let mut last: BTreeMap<NodeId, Instant> = BTreeMap::new();
            for (at, ids) in run(&mut beats, start, start + 10 * INTERVAL, delay) {
                prop_assert!(ids.len() <= MAX_BATCH_SIZE);
                for id in ids {
                    if let Some(before) = last.insert(id, at) {
                        let apart = at - before;
                        prop_assert!(apart >= delay(id), "polled again before the previous response");
                        prop_assert!(apart <= delay(id) + INTERVAL + BATCH_INTERVAL, "not polled for {apart:?}");
                    }
                }
            }
            prop_assert_eq!(last.len(), delays.len());
        }
    }
}
