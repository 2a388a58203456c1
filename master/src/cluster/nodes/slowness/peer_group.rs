use std::collections::BTreeMap;
use std::time::Duration;

use cairn_proto::ids::NodeId;
use tokio::time::Instant;

use super::verdict::Verdict;

/// Size of a probe's payload, which travels in both directions.
pub(super) const PROBE_BYTES: usize = 128 << 10;
/// Transfers and syncs that take at most these times are never slow.
const TRANSFER_FLOOR: Duration = Duration::from_millis(50);
const SYNC_FLOOR: Duration = Duration::from_millis(100);
/// Interval between rounds of probes, unless a verdict is changing.
const ROUND_INTERVAL: Duration = Duration::from_secs(4);
/// Maximum number of nodes in one round.
pub(super) const ROUND_LIMIT: usize = 16;
/// Maximum number of slow or suspected nodes that are probed out of turn. They must stay a minority of the round.
const OUT_OF_TURN_LIMIT: usize = 4;
/// Time after its last client traffic for which a node is probed. Idle disks are not woken.
const BUSY_PERIOD: Duration = Duration::from_secs(15);
/// Each update reduces a node's load by this fraction.
const LOAD_DECAY_DIVISOR: u64 = 8;
/// A node is compared only with peers that have at least this fraction of its load.
const COMPARABLE_LOAD_DIVISOR: u64 = 4;
/// Minimum number of peers for a comparison.
const MIN_PEERS: usize = 2;

/// The result of probing one node.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Probe {
    /// Time for which the payload travelled; `None` if the probe failed.
    pub(super) transfer: Option<Duration>,
    /// Duration of a synced write; `None` if the node reported none.
    pub(super) sync: Option<Duration>,
}

/// The nodes of one datacenter. Selects the nodes to probe, and compares the results.
#[derive(Debug, Default)]
pub(super) struct PeerGroup {
    peers: BTreeMap<NodeId, Peer>,
    last_round: Option<Instant>,
}

#[derive(Debug, Default)]
struct Peer {
    traffic_bytes: u64,
    /// Recent client traffic in bytes, with exponential decay.
    load: u64,
    busy_until: Option<Instant>,
    probed_at: Option<Instant>,
    transfer: Verdict,
    sync: Verdict,
}

impl Peer {
    fn is_changing(&self) -> bool {
        self.transfer.is_changing() || self.sync.is_changing()
    }

    fn is_slow(&self) -> bool {
        self.transfer.mark().is_some() || self.sync.mark().is_some()
    }
}

impl PeerGroup {
    /// Replaces the members of the group. Each comes with its counter of client traffic in bytes.
    pub(super) fn update(&mut self, members: &[(NodeId, u64)], now: Instant) {
        let mut earlier = std::mem::take(&mut self.peers);
        for &(node, traffic_bytes) in members {
            let mut peer = earlier.remove(&node).unwrap_or_else(|| Peer { traffic_bytes, ..Peer::default() });
            // A restart resets the counter.
            let added = traffic_bytes.checked_sub(peer.traffic_bytes).unwrap_or(traffic_bytes);
            peer.load = (peer.load - peer.load / LOAD_DECAY_DIVISOR).saturating_add(added);
            peer.traffic_bytes = traffic_bytes;
            if added > 0 {
                peer.busy_until = Some(now + BUSY_PERIOD);
            }
            self.peers.insert(node, peer);
        }
    }

    /// Returns the nodes to probe now, if a round is due.
    pub(super) fn next_round(&self, now: Instant) -> Vec<NodeId> {
        if self.last_round.is_some_and(|at| now < at + ROUND_INTERVAL) && !self.peers.values().any(Peer::is_changing) {
            return Vec::new();
        }
        let mut peers: Vec<(&NodeId, &Peer)> = self.peers.iter().collect();
        peers.sort_by_key(|(_, peer)| peer.probed_at);
        let is_watched = |peer: &Peer| peer.is_slow() || peer.is_changing();
        let mut round: Vec<_> = peers.extract_if(.., |(_, peer)| is_watched(peer)).take(OUT_OF_TURN_LIMIT).collect();
        peers.retain(|(_, peer)| is_watched(peer) || peer.busy_until > Some(now));
        if !round.is_empty() || peers.len() > MIN_PEERS {
            round.extend(peers);
        }
        round.into_iter().take(ROUND_LIMIT).map(|(node, _)| *node).collect()
    }

    /// Records the results of a round.
    pub(super) fn record(&mut self, round: &[(NodeId, Probe)], now: Instant) {
        for (node, probe) in round {
            let transfer = self.peers_time(*node, round, |probe| probe.transfer);
            let sync = self.peers_time(*node, round, |probe| probe.sync);
            let Some(peer) = self.peers.get_mut(node) else { continue };
            for (verdict, time, peers_time, floor) in [
                (&mut peer.transfer, probe.transfer, transfer, TRANSFER_FLOOR),
                (&mut peer.sync, probe.sync, sync, SYNC_FLOOR),
            ] {
                match time {
                    Some(time) => verdict.record(time, peers_time, floor, now),
                    None => verdict.reset_streak(),
                }
            }
            (peer.probed_at, self.last_round) = (Some(now), Some(now));
        }
    }

    /// Returns the time within which two thirds of the comparable peers of `node` finished. With the median, a master
    /// with a slow link would mark the other one of two hosts.
    fn peers_time(
        &self,
        node: NodeId,
        round: &[(NodeId, Probe)],
        time: impl Fn(&Probe) -> Option<Duration>,
    ) -> Option<Duration> {
        let own = self.peers.get(&node)?;
        // Slow nodes must not clear each other's marks.
        let is_comparable =
            |peer: &Peer| peer.load >= own.load / COMPARABLE_LOAD_DIVISOR && !(own.is_slow() && peer.is_slow());
        let others =
            round.iter().filter(|(other, _)| *other != node && self.peers.get(other).is_some_and(is_comparable));
        let mut times: Vec<Duration> = others.filter_map(|(_, probe)| time(probe)).collect();
        times.sort_unstable();
        (times.len() >= MIN_PEERS).then(|| times[(2 * times.len()).div_ceil(3) - 1])
    }

    /// Returns the reason why `node` is slow, if it is.
    pub(super) fn reason(&self, node: NodeId) -> Option<String> {
        let peer = self.peers.get(&node)?;
        let (operation, mark) = match peer.transfer.mark() {
            Some(mark) => (format!("a round trip of {} KiB", PROBE_BYTES >> 10), mark),
            None => ("a disk sync".to_owned(), peer.sync.mark()?),
        };
        let (time, peers_time) = (mark.time.as_millis(), mark.peers_time.as_millis().max(1));
        Some(format!("{operation} took {time} ms, against {peers_time} ms for its peers"))
    }
}
