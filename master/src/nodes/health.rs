use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::SegmentId;
use cairn_proto::late_node;
use cairn_proto::wire::{self, Device, NodeState};
use tokio::time::Instant;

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
pub struct Health {
    /// Time of the node's last response, its join, or the election, whichever is latest.
    last_heard: Instant,
    /// Whether a request has failed since the last response. If so, no new chunks are placed on the node.
    failing: bool,
    /// Whether the node's current process has announced a clean shutdown.
    leaving: bool,
    /// The node's latest stats, or `None` before its first response.
    stats: Option<Stats>,
}

/// The stats that a node reports in a heartbeat response.
#[derive(Debug, Clone, PartialEq)]
pub struct Stats {
    /// The node's software version.
    pub program: String,
    /// The node's storage devices.
    pub devices: Vec<Device>,
    /// The reason why the node refuses writes. Empty if it accepts writes.
    pub refusing_writes: String,
    /// The stats that every heartbeat response includes.
    pub moving: MovingStats,
    /// A subset of the node's chunks with missing or corrupt cells.
    pub damaged_chunks: Arc<[DamagedChunk]>,
    /// The node's version number for its devices, write status and damaged chunks. Reset to 0 when this copy is
    /// modified locally, which requests a full response.
    pub version: u64,
}

/// Frequently changing stats, which a node sends in every heartbeat response.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct MovingStats {
    /// Number of sealed chunks on the node, including garbage.
    pub sealed_chunks: u64,
    /// Progress and results of the node's scrub.
    pub scrub: wire::ScrubStatus,
    /// Bytes that clients have read from and written to the node.
    pub traffic: wire::Traffic,
}

/// A chunk that has missing or corrupt cells, or is absent from its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DamagedChunk {
    /// The segment that the chunk belongs to.
    pub segment: SegmentId,
    /// Index of the chunk within its segment.
    pub chunk: usize,
}

impl Health {
    /// Creates the health of a node that has not responded yet. Its timeouts start at `now`.
    pub fn new(now: Instant) -> Self {
        Self { last_heard: now, failing: false, leaving: false, stats: None }
    }

    /// Restarts the timeouts when the same process joins again, and keeps its stats.
    #[must_use]
    pub fn joins_again(self, now: Instant) -> Self {
        Self { last_heard: now, ..self }
    }

    /// Records a heartbeat response with full stats.
    pub fn heard(&mut self, now: Instant, stats: Stats) {
        self.last_heard = now;
        self.failing = false;
        self.stats = Some(stats);
    }

    /// Records a heartbeat response that omits the stats that are unchanged since `version`. Ignores the response if
    /// the cached stats have a different version.
    pub fn heard_unchanged(&mut self, now: Instant, version: u64, moving: MovingStats) {
        if let Some(stats) = self.stats.as_mut().filter(|stats| stats.version == version) {
            stats.moving = moving;
            self.last_heard = now;
            self.failing = false;
        }
    }

    /// Returns the version of the cached stats, or 0 if the node must send them in full.
    pub fn known_version(&self) -> u64 {
        self.stats.as_ref().map_or(0, |stats| stats.version)
    }

    /// Records a request that failed or timed out.
    pub fn missed(&mut self) {
        self.failing = true;
    }

    /// Records that the node announced its shutdown.
    pub fn leaves(&mut self) {
        self.leaving = true;
    }

    /// Clears an announced shutdown, because a new process responds.
    pub fn is_back(&mut self) {
        self.leaving = false;
    }

    /// Returns true if the node's first response is still pending and not overdue. Until then, its `recorded` state
    /// remains valid.
    pub fn is_awaited(&self, recorded: NodeState, now: Instant, timing: &NodeTiming) -> bool {
        let patience = if recorded == NodeState::Dead { timing.dead } else { timing.suspect };
        self.stats.is_none() && !self.leaving && self.silence(now) < patience
    }

    /// Returns true if the node has announced its shutdown.
    pub fn is_leaving(&self) -> bool {
        self.leaving
    }

    /// Returns the node's latest stats, or `None` before its first response.
    pub fn stats(&self) -> Option<&Stats> {
        self.stats.as_ref()
    }

    /// Removes a repaired chunk from the cached stats, and requests full stats with the next heartbeat.
    pub fn mended(&mut self, segment: SegmentId) {
        if let Some(stats) = &mut self.stats {
            stats.damaged_chunks =
                stats.damaged_chunks.iter().copied().filter(|damaged| damaged.segment != segment).collect();
            stats.version = 0;
        }
    }

    /// Returns the time since the node's last response.
    pub fn silence(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.last_heard)
    }

    /// Returns the node's current state, given its `intended` state. A node is active only after its first response,
    /// because callers may place chunks on an active node.
    pub fn state(&self, intended: NodeState, now: Instant, timing: &NodeTiming) -> NodeState {
        let silent = self.silence(now);
        if intended == NodeState::Removed {
            NodeState::Removed
        } else if silent >= timing.dead {
            NodeState::Dead
        } else if self.leaving || self.stats.is_none() || silent >= timing.suspect {
            NodeState::Suspect
        } else if intended == NodeState::Unspecified {
            NodeState::Active
        } else {
            intended
        }
    }

    /// Returns the reason why no new chunks may be placed on the node, or `None` if they may.
    pub fn why_not_placeable(&self, state: NodeState) -> Option<String> {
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
            Some(said) if !said.refusing_writes.is_empty() => Some(said.refusing_writes.clone()),
            _ if self.failing => Some(late_node::NOT_ANSWERING.to_owned()),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Health, MovingStats, NodeTiming, Stats};
    use cairn_proto::ids::SegmentId;
    use cairn_proto::wire::NodeState;
    use std::sync::Arc;
    use std::time::Duration;
    use tokio::time::Instant;

    const TIMING: NodeTiming = NodeTiming {
        heartbeat: Duration::from_millis(500),
        suspect: Duration::from_secs(2),
        dead: Duration::from_secs(5),
    };

    fn stats(refusing_writes: &str) -> Stats {
        let refusing_writes = refusing_writes.to_owned();
        let moving = MovingStats::default();
        Stats {
            program: String::new(),
            devices: Vec::new(),
            refusing_writes,
            moving,
            damaged_chunks: Arc::default(),
            version: 5,
        }
    }

    #[test]
    fn silence_makes_a_node_suspect_and_then_dead() {
        let start = Instant::now();
        let mut health = Health::new(start);
        assert_eq!(
            health.state(NodeState::Active, start, &TIMING),
            NodeState::Suspect,
            "the node has not responded yet"
        );
        health.heard(start, stats(""));
        let state =
            |health: &Health, seconds| health.state(NodeState::Active, start + Duration::from_secs(seconds), &TIMING);
        assert_eq!(
            [0, 1, 2, 4, 5].map(|seconds| state(&health, seconds)),
            [NodeState::Active, NodeState::Active, NodeState::Suspect, NodeState::Suspect, NodeState::Dead]
        );
        health.heard(start + Duration::from_secs(9), stats(""));
        assert_eq!(state(&health, 10), NodeState::Active);
    }

    #[test]
    fn a_node_that_has_nothing_new_to_say_is_heard_as_long_as_what_it_said_is_known() {
        let start = Instant::now();
        let mut health = Health::new(start);
        let later = start + Duration::from_secs(3);
        let moving = |sealed_chunks| MovingStats { sealed_chunks, ..MovingStats::default() };
        health.heard_unchanged(later, 5, moving(1));
        assert_eq!((health.stats(), health.silence(later)), (None, Duration::from_secs(3)));
        health.heard(start, stats("full"));
        health.heard_unchanged(later, health.known_version(), moving(7));
        assert_eq!((health.stats().unwrap().moving.sealed_chunks, health.silence(later)), (7, Duration::ZERO));
        health.mended(SegmentId::generate());
        assert_eq!(health.known_version(), 0, "locally modified stats must be requested again");
    }

    #[test]
    fn a_node_that_leaves_is_suspect_at_once_although_it_still_answers() {
        let now = Instant::now();
        let mut health = Health::new(now);
        health.leaves();
        health.heard(now, stats(""));
        assert_eq!(health.state(NodeState::Active, now, &TIMING), NodeState::Suspect);
    }

    #[test]
    fn an_administrator_decides_as_long_as_the_node_answers() {
        let now = Instant::now();
        let mut health = Health::new(now);
        health.heard(now, stats(""));
        assert_eq!(health.state(NodeState::Draining, now, &TIMING), NodeState::Draining);
        assert_eq!(health.state(NodeState::Removed, now + TIMING.dead, &TIMING), NodeState::Removed);
        assert_eq!(health.state(NodeState::Draining, now + TIMING.dead, &TIMING), NodeState::Dead);
    }

    #[test]
    fn only_an_active_node_that_answers_and_takes_writes_is_placeable() {
        let now = Instant::now();
        let mut health = Health::new(now);
        assert_eq!(health.why_not_placeable(NodeState::Suspect).as_deref(), Some("not heard yet"));
        health.heard(now, stats(""));
        assert_eq!(health.why_not_placeable(NodeState::Active), None);
        assert_eq!(health.why_not_placeable(NodeState::Dead).as_deref(), Some("dead"));
        health.missed();
        assert_eq!(health.why_not_placeable(NodeState::Active).as_deref(), Some("not answering"));
        health.heard(now, stats("full"));
        assert_eq!(health.why_not_placeable(NodeState::Active).as_deref(), Some("full"));
    }
}
