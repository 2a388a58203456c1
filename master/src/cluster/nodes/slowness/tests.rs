use std::time::Duration;

use cairn_proto::ids::NodeId;
use tokio::time::Instant;

use super::peer_group::{PeerGroup, Probe, ROUND_LIMIT};
use super::verdict::{DECISIVE_PROBES, FIRST_HOLD};

/// A group of nodes in simulated time.
struct Simulation {
    group: PeerGroup,
    members: Vec<(NodeId, u64)>,
    /// Client traffic of each node, in bytes per second.
    rates: Vec<u64>,
    /// Transfer time and sync time of each node, in milliseconds.
    times: Vec<(u64, u64)>,
    probes: usize,
    now: Instant,
}

impl Simulation {
    fn new(nodes: u8) -> Self {
        let members: Vec<_> = (1..=nodes).map(|number| (NodeId::from_bytes([number; 16]), 0)).collect();
        let (rates, times) = (vec![1 << 20; members.len()], vec![(2, 5); members.len()]);
        Self { group: PeerGroup::default(), members, rates, times, probes: 0, now: Instant::now() }
    }

    /// Advances the time, and returns the indexes of the nodes that are then slow.
    fn run(&mut self, seconds: u64) -> Vec<usize> {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            self.members.iter_mut().zip(&self.rates).for_each(|((_, traffic), rate)| *traffic += rate);
            self.group.update(&self.members, self.now);
            let probe = |node| {
                let (transfer, sync) = self.times[self.members.iter().position(|(id, _)| *id == node).unwrap()];
                (
                    node,
                    Probe { transfer: Some(Duration::from_millis(transfer)), sync: Some(Duration::from_millis(sync)) },
                )
            };
            let round: Vec<_> = self.group.next_round(self.now).into_iter().map(probe).collect();
            assert!(round.len() <= ROUND_LIMIT);
            self.probes += round.len();
            self.group.record(&round, self.now);
        }
        (0..self.members.len()).filter(|index| self.group.reason(self.members[*index].0).is_some()).collect()
    }

    fn assert_stays(&mut self, slow: &[usize], seconds: u64) {
        (0..seconds).for_each(|second| assert_eq!(self.run(1), slow, "after {second} s"));
    }
}

#[test]
fn slow_link_or_disk_is_marked_until_it_recovers() {
    for (times, reason) in [
        ((130, 5), "a round trip of 128 KiB took 130 ms, against 2 ms for its peers"),
        ((2, 200), "a disk sync took 200 ms, against 5 ms for its peers"),
    ] {
        let mut nodes = Simulation::new(8);
        nodes.assert_stays(&[], 10);
        nodes.times[3] = times;
        assert_eq!(nodes.run(10), [3]);
        assert_eq!(nodes.group.reason(nodes.members[3].0).unwrap(), reason);
        // Neither the end of its traffic, nor a time just below the limit, nor an idle cluster clears the mark.
        nodes.rates[3] = 0;
        nodes.times[3] = (45, 90);
        nodes.assert_stays(&[3], 100);
        nodes.rates.fill(0);
        nodes.assert_stays(&[3], 100);
        nodes.times[3] = (2, 5);
        assert!(nodes.run(10).is_empty());
    }
}

#[test]
fn load_marks_no_node() {
    let mut nodes = Simulation::new(16);
    nodes.times.fill((400, 900));
    nodes.assert_stays(&[], 60);
    // One large file loads three nodes, while the others are nearly idle.
    nodes.times[3..].fill((2, 5));
    nodes.rates[..3].fill(200 << 20);
    nodes.assert_stays(&[], 60);
}

#[test]
fn short_stalls_mark_no_node() {
    let mut nodes = Simulation::new(8);
    for _ in 0..20 {
        nodes.times[0] = (2000, 1000);
        nodes.assert_stays(&[], u64::from(DECISIVE_PROBES) - 1);
        nodes.times[0] = (2, 5);
        nodes.assert_stays(&[], 1);
    }
}

#[test]
fn slow_host_is_marked_unless_it_is_the_masters_host() {
    let mut nodes = Simulation::new(12);
    nodes.times[..4].fill((260, 5));
    assert_eq!(nodes.run(10), [0, 1, 2, 3]);
    nodes.rates.fill(0);
    nodes.assert_stays(&[0, 1, 2, 3], 100);
    for count in [8, 12] {
        let mut nodes = Simulation::new(count);
        nodes.times[4..].fill((260, 5));
        nodes.assert_stays(&[], 60);
    }
}

#[test]
fn relapse_prolongs_the_mark() {
    let mut nodes = Simulation::new(8);
    for hold in [0, FIRST_HOLD.as_secs(), 2 * FIRST_HOLD.as_secs()] {
        nodes.times[0] = (2, 200);
        assert_eq!(nodes.run(8), [0]);
        nodes.times[0] = (2, 5);
        nodes.assert_stays(&[0], hold);
        assert!(nodes.run(10).is_empty());
    }
}

#[test]
fn large_group_is_probed_in_turn_and_only_while_busy() {
    let mut nodes = Simulation::new(100);
    nodes.rates.fill(0);
    nodes.times[99] = (2, 200);
    nodes.run(60);
    assert_eq!(nodes.probes, 0);
    nodes.rates.fill(1 << 20);
    assert_eq!(nodes.run(40), [99]);
}
