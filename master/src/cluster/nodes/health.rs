use std::time::Duration;

use cairn_proto::ids::SegmentId;
use cairn_proto::late_node;
use cairn_proto::transport::{RecentDelay, round_trips};
use cairn_proto::wire::{self, Device, NodeState};
use tokio::time::Instant;

use super::reported_damage::ReportedDamage;

/// The heartbeat interval and failure detection timeouts for nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeTiming {
    /// Interval between heartbeats.
    pub heartbeat: Duration,
    /// Time without a response after which no new chunks are placed on a node.
    pub suspect: Duration,
    /// Time without a response after which a node's chunks count as missing.
    pub dead: Duration,
}

/// A node's health, as observed through heartbeats.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Health {
    /// Time of the node's last response, its join, or the election, whichever is latest.
    last_response: Instant,
    /// Whether a request has failed since the last response. If so, no new chunks are placed on the node.
    failing: bool,
    /// The duration of recent heartbeats, which extends every timeout of the node.
    pub(super) delay: RecentDelay,
    /// Whether the node's current process has announced a clean shutdown.
    stopping: bool,
    /// The node's latest stats, or `None` before its first response.
    stats: Option<Stats>,
    /// The time since which the node has reported at least one offline device.
    device_offline_since: Option<Instant>,
    /// The node's chunks with missing or corrupt cells.
    pub(crate) damage: ReportedDamage,
}

/// The stats that a node reports in a heartbeat response.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Stats {
    /// The node's software version.
    pub program: String,
    pub encryption: wire::Encryption,
    /// The node's storage devices.
    pub devices: Vec<Device>,
    /// The devices that have failed. They are not in `devices`.
    pub offline_devices: Vec<wire::OfflineDevice>,
    /// The reason why the node refuses writes. Empty if it accepts writes.
    pub refusing_writes: String,
    /// The stats that every heartbeat response includes.
    pub volatile: VolatileStats,
    /// The node's version number for its devices, write status and damaged chunks. Reset to 0 when this copy is
    /// modified locally, which requests a full response.
    pub version: u64,
}

/// Frequently changing stats, which a node sends in every heartbeat response.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct VolatileStats {
    /// Number of sealed chunks on the node, including garbage.
    pub sealed_chunks: u64,
    /// Progress and results of the node's scrub.
    pub scrub: wire::ScrubStatus,
    /// Bytes that clients have read from and written to the node.
    pub traffic: wire::Traffic,
    /// Seconds since a disk that may sleep last proved to work.
    pub disk_probe_age_s: Option<u64>,
}

/// A chunk that has missing or corrupt cells, or is absent from its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DamagedChunk {
    /// The segment that the chunk belongs to.
    pub segment: SegmentId,
    /// Index of the chunk within its segment.
    pub chunk: usize,
}

impl Health {
    /// Creates the health of a node that has not responded yet. Its timeouts start at `now`.
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            last_response: now,
            failing: false,
            delay: RecentDelay::default(),
            stopping: false,
            stats: None,
            device_offline_since: None,
            damage: ReportedDamage::default(),
        }
    }

    /// Restarts the timeouts when the same process joins again, and keeps its stats. A node that does not respond joins
    /// repeatedly if it can still reach the master, so its timeouts continue.
    #[must_use]
    pub(crate) fn rejoined(self, now: Instant) -> Self {
        if self.failing { self } else { Self { last_response: now, ..self } }
    }

    /// Records a heartbeat response with full stats.
    pub(crate) fn record_response(&mut self, now: Instant, stats: Stats) {
        self.last_response = now;
        self.failing = false;
        self.device_offline_since =
            self.device_offline_since.or(Some(now)).filter(|_| !stats.offline_devices.is_empty());
        self.stats = Some(stats);
    }

    /// Returns the encryption in the node's latest stats.
    pub(crate) fn encryption(&self) -> wire::Encryption {
        self.stats.as_ref().map_or_default(|stats| stats.encryption)
    }

    /// Returns the offline devices in the node's latest stats.
    pub(crate) fn offline_devices(&self) -> &[wire::OfflineDevice] {
        self.stats.as_ref().map_or(&[], |stats| &stats.offline_devices)
    }

    /// Returns how much longer to wait for the node's offline devices, or `None` if it has none. They share one period,
    /// because the master does not know which device has which chunk.
    pub(crate) fn remaining_device_grace(&self, grace: Duration, now: Instant) -> Option<Duration> {
        self.device_offline_since.map(|since| grace.saturating_sub(now.saturating_duration_since(since)))
    }

    /// Records a heartbeat response that omits the stats that are unchanged since `version`. Ignores the response if
    /// the cached stats have a different version.
    pub(crate) fn record_unchanged_response(&mut self, now: Instant, version: u64, volatile: VolatileStats) {
        if let Some(stats) = self.stats.as_mut().filter(|stats| stats.version == version) {
            stats.volatile = volatile;
            self.last_response = now;
            self.failing = false;
        }
    }

    /// Returns the version of the cached stats, or 0 if the node must send them in full. A node that was out of contact
    /// may have followed another master, and reports its state mark only with full stats.
    pub(crate) fn known_version(&self) -> u64 {
        self.stats.as_ref().filter(|_| !self.failing).map_or(0, |stats| stats.version)
    }

    /// Returns the timeout of the next heartbeat. After a failure it suits any supported link, so that a link that has
    /// become slow is measured.
    pub(super) fn heartbeat_timeout(&self, timing: &NodeTiming) -> Duration {
        self.delay.extend(timing.suspect).max(if self.failing { round_trips(2) } else { Duration::ZERO })
    }

    /// Records a request that failed or timed out.
    pub(crate) fn record_failure(&mut self) {
        self.failing = true;
    }

    /// Records that the node announced its shutdown.
    pub(crate) fn mark_stopping(&mut self) {
        self.stopping = true;
    }

    /// Clears an announced shutdown, because a new process responds.
    pub(crate) fn clear_stopping(&mut self) {
        self.stopping = false;
    }

    /// Returns true if the node's first response is still pending and not overdue. Until then, its `recorded` state
    /// remains valid.
    pub(crate) fn is_awaited(&self, recorded: NodeState, now: Instant, timing: &NodeTiming) -> bool {
        let timeout = if recorded == NodeState::Dead { timing.dead } else { timing.suspect };
        self.stats.is_none() && !self.stopping && self.silence(now) < timeout
    }

    /// Returns true if the node has announced its shutdown.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping
    }

    /// Returns the node's latest stats, or `None` before its first response.
    pub(crate) fn stats(&self) -> Option<&Stats> {
        self.stats.as_ref()
    }

    /// Removes a repaired chunk from the cached stats, and requests full stats with the next heartbeat.
    pub(crate) fn mark_repaired(&mut self, segment: SegmentId) {
        let known = self.damage.count();
        self.damage.remove(segment);
        if let Some(stats) = &mut self.stats {
            let unrepaired = &mut stats.volatile.scrub.unrepaired_chunks;
            *unrepaired = unrepaired.saturating_sub(known - self.damage.count());
            stats.version = 0;
        }
    }

    /// Returns the number of damaged chunks that the node has counted, but that this master cannot identify yet.
    pub(crate) fn unidentified_damage(&self) -> u64 {
        let counted = self.stats.as_ref().map_or(0, |stats| stats.volatile.scrub.unrepaired_chunks);
        counted.saturating_sub(self.damage.count())
    }

    /// Returns the start of the node's current silence, which distinguishes one outage from the next.
    pub(crate) fn silent_since(&self) -> Instant {
        self.last_response
    }

    /// Returns the time since the node's last response.
    pub(crate) fn silence(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.last_response)
    }

    /// Returns the node's current state, given its `intended` state. A node is active only after its first response,
    /// because callers may place chunks on an active node.
    pub(crate) fn state(&self, intended: NodeState, now: Instant, timing: &NodeTiming) -> NodeState {
        let silent = self.silence(now);
        if intended == NodeState::Removed {
            NodeState::Removed
        } else if silent >= self.delay.extend(timing.dead) {
            NodeState::Dead
        } else if self.stopping || self.stats.is_none() || silent >= self.delay.extend(timing.suspect) {
            NodeState::Suspect
        } else if intended == NodeState::Unspecified {
            NodeState::Active
        } else {
            intended
        }
    }

    /// Returns the reason why no new chunks may be placed on the node, or `None` if they may.
    pub(crate) fn unwritable_reason(&self, state: NodeState) -> Option<String> {
        if state == NodeState::Suspect && self.stats.is_none() {
            return Some(late_node::NOT_HEARD_YET.to_owned());
        }
        if state == NodeState::Suspect {
            return Some(late_node::SUSPECT.to_owned());
        }
        if state != NodeState::Active {
            return Some(state.as_str_name().trim_start_matches("NODE_STATE_").to_lowercase().replace('_', "-"));
        }
        match &self.stats {
            Some(output) if !output.refusing_writes.is_empty() => Some(output.refusing_writes.clone()),
            _ if self.failing => Some(late_node::NOT_ANSWERING.to_owned()),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Health, NodeTiming, Stats, VolatileStats};
    use cairn_proto::ids::SegmentId;
    use cairn_proto::wire::NodeState;
    use std::time::Duration;
    use tokio::time::Instant;

    const TIMING: NodeTiming = NodeTiming {
        heartbeat: Duration::from_millis(500),
        suspect: Duration::from_secs(2),
        dead: Duration::from_secs(5),
    };

    fn stats(refusing_writes: &str) -> Stats {
        let refusing_writes = refusing_writes.to_owned();
        let volatile = VolatileStats::default();
        Stats {
            program: String::new(),
            encryption: cairn_proto::wire::Encryption::None,
            devices: Vec::new(),
            offline_devices: Vec::new(),
            refusing_writes,
            volatile,
            version: 5,
        }
    }

    #[test]
    fn unresponsive_node_becomes_suspect_and_then_dead() {
        let start = Instant::now();
        let mut health = Health::new(start);
        assert_eq!(
            health.state(NodeState::Active, start, &TIMING),
            NodeState::Suspect,
            "the node has not responded yet"
        );
        health.record_response(start, stats(""));
        let state =
            |health: &Health, seconds| health.state(NodeState::Active, start + Duration::from_secs(seconds), &TIMING);
        assert_eq!(
            [0, 1, 2, 4, 5].map(|seconds| state(&health, seconds)),
            [NodeState::Active, NodeState::Active, NodeState::Suspect, NodeState::Suspect, NodeState::Dead]
        );
        health.record_response(start + Duration::from_secs(9), stats(""));
        assert_eq!(state(&health, 10), NodeState::Active);
    }

    #[test]
    fn unchanged_response_requires_matching_cached_stats() {
        let start = Instant::now();
        let mut health = Health::new(start);
        let later = start + Duration::from_secs(3);
        let volatile = |sealed_chunks| VolatileStats { sealed_chunks, ..VolatileStats::default() };
        health.record_unchanged_response(later, 5, volatile(1));
        assert_eq!((health.stats(), health.silence(later)), (None, Duration::from_secs(3)));
        health.record_response(start, stats("full"));
        health.record_unchanged_response(later, health.known_version(), volatile(7));
        assert_eq!((health.stats().unwrap().volatile.sealed_chunks, health.silence(later)), (7, Duration::ZERO));
        health.mark_repaired(SegmentId::generate());
        assert_eq!(health.known_version(), 0, "locally modified stats must be requested again");
    }

    #[test]
    fn unreachable_node_stays_dead_although_it_joins_again() {
        let (start, later) = (Instant::now(), Instant::now() + TIMING.dead);
        let mut health = Health::new(start);
        health.record_response(start, stats(""));
        health.record_failure();
        assert_eq!(health.rejoined(later).state(NodeState::Active, later, &TIMING), NodeState::Dead);
    }

    #[test]
    fn stopping_node_is_suspect_immediately() {
        let now = Instant::now();
        let mut health = Health::new(now);
        health.mark_stopping();
        health.record_response(now, stats(""));
        assert_eq!(health.state(NodeState::Active, now, &TIMING), NodeState::Suspect);
    }

    #[test]
    fn intended_state_applies_while_node_responds() {
        let now = Instant::now();
        let mut health = Health::new(now);
        health.record_response(now, stats(""));
        assert_eq!(health.state(NodeState::Draining, now, &TIMING), NodeState::Draining);
        assert_eq!(health.state(NodeState::Removed, now + TIMING.dead, &TIMING), NodeState::Removed);
        assert_eq!(health.state(NodeState::Draining, now + TIMING.dead, &TIMING), NodeState::Dead);
    }

    #[test]
    fn only_healthy_active_node_is_writable() {
        let now = Instant::now();
        let mut health = Health::new(now);
        assert_eq!(health.unwritable_reason(NodeState::Suspect).as_deref(), Some("not heard yet"));
        health.record_response(now, stats(""));
        assert_eq!(health.unwritable_reason(NodeState::Active), None);
        assert_eq!(health.unwritable_reason(NodeState::Dead).as_deref(), Some("dead"));
        health.record_failure();
        assert_eq!(health.unwritable_reason(NodeState::Active).as_deref(), Some("not answering"));
        health.record_response(now, stats("full"));
        assert_eq!(health.unwritable_reason(NodeState::Active).as_deref(), Some("full"));
    }
}
