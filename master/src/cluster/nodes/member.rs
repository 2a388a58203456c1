use std::borrow::Cow;
use std::time::Duration;

use cairn_proto::ids::BootId;
use cairn_proto::records::{ChunkPlace, Node};
use cairn_proto::wire::{self, NodeState};
use tokio::time::Instant;

use super::device_space::{DeviceSpace, reserve};
use super::events::Conditions;
use super::health::{Health, NodeTiming};
use crate::cluster::scheduler::Candidate;
use crate::state::host::locality_of;

/// A node that refuses writes and has less free space than this counts as full. Nodes refuse writes before their last
/// MiB is used.
const FULL_BELOW_BYTES: u64 = 2 << 20;
/// Parts of the refusals of a full node. Its figures may show free space, because they are measured at another moment,
/// omit the inodes, and change before a failed write is retried.
const LACK_OF_SPACE: [&str; 4] = ["storage limit reached", "disk is nearly full", "free inodes", "No space left"];

/// A registered node: its record and its health.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Member {
    /// The node's replicated record. Only `boot` may be newer, if a heartbeat has reported a restart.
    pub node: Node,
    /// The node's health, as observed through heartbeats.
    pub health: Health,
    /// The end of the node's maintenance, on this master's monotonic clock.
    pub maintenance_ends: Option<Instant>,
    /// The evidence that the node is much slower than its peers.
    pub slow: Option<String>,
    /// The disk that the node's server has reported since the node joined.
    pub disk: Option<wire::DiskInfo>,
    /// The conditions last compared with the node's event log, and the time of that comparison.
    pub(super) logged_conditions: Option<(Conditions, Instant)>,
}

impl Member {
    /// Creates a member from its record. `now` and `unix_ms` are the current monotonic and wall-clock times.
    pub(crate) fn new(node: Node, health: Health, now: Instant, unix_ms: u64) -> Self {
        let maintenance_ends = node.maintenance.map(|maintenance| now + remaining_maintenance(&maintenance, unix_ms));
        Self { node, health, maintenance_ends, slow: None, disk: None, logged_conditions: None }
    }

    /// Returns the node's current state.
    pub(crate) fn state(&self, now: Instant, timing: &NodeTiming) -> NodeState {
        self.health.state(self.intended(now), now, timing)
    }

    /// Returns the state to store in the node's record. The recorded state is kept while the first response after an
    /// election or a restart is pending.
    pub(crate) fn recordable_state(&self, now: Instant, timing: &NodeTiming) -> NodeState {
        if self.health.is_awaited(self.node.state, now, timing) { self.node.state } else { self.state(now, timing) }
    }

    /// Returns true if the node is recorded as dead and has not responded to this master.
    pub(crate) fn was_last_seen_dead(&self) -> bool {
        self.node.state == NodeState::Dead && self.health.stats().is_none()
    }

    /// Returns the effective intended state. An expired maintenance counts as active even before the record is updated.
    pub(crate) fn intended(&self, now: Instant) -> NodeState {
        if self.maintenance_has_expired(now) { NodeState::Active } else { self.node.intended_state }
    }

    /// Returns true if the record still shows a maintenance that has expired.
    pub(crate) fn maintenance_has_expired(&self, now: Instant) -> bool {
        self.node.intended_state == NodeState::Maintenance && self.maintenance_ends.is_none_or(|ends| ends <= now)
    }

    /// Returns the node's information for clients and operators.
    pub(crate) fn info(&self, reserved_bytes: u64, now: Instant, timing: &NodeTiming) -> wire::NodeInfo {
        let mut node = self.node.clone();
        node.state = self.state(now, timing);
        if self.health.stats().is_some() {
            node.devices = self.devices().into_owned();
        }
        reserve(&mut node.devices, reserved_bytes);
        let program = self.health.stats().map_or_default(|stats| stats.program.clone());
        let scrub = self.health.stats().map(|stats| &stats.volatile.scrub);
        let probe_age_s = self.health.stats().and_then(|stats| stats.volatile.disk_probe_age_s);
        wire::NodeInfo {
            program,
            disk_probe_age_s: probe_age_s.map(|age| age.saturating_add(self.health.silence(now).as_secs())),
            encryption: self.health.encryption().into(),
            scrub_failing: scrub.is_some_and(|scrub| !scrub.damaged_records.is_empty() || !scrub.failure.is_empty()),
            offline_devices: self.health.offline_devices().to_vec(),
            slow: self.slow.clone().unwrap_or_default(),
            ..wire::NodeInfo::from(&node)
        }
    }

    /// Returns the node as a placement candidate, or the reason why it cannot receive new chunks.
    pub(crate) fn candidate(
        &self,
        reserved_bytes: u64,
        now: Instant,
        timing: &NodeTiming,
    ) -> Result<Candidate, String> {
        let room = DeviceSpace::of(&self.devices(), reserved_bytes);
        let (free_bytes, largest_free_bytes) = match self.health.unwritable_reason(self.state(now, timing)) {
            None => (room.free_bytes, room.largest_bytes),
            Some(_) if self.is_full(now, timing) => (0, 0),
            Some(why) => return Err(why),
        };
        let (node, limit_bytes) = (self.node.id, room.limit_bytes);
        Ok(Candidate {
            node,
            pool: self.node.pool,
            free_bytes,
            largest_free_bytes,
            limit_bytes,
            locality: self.locality(),
            avoided: self.slow.is_some(),
        })
    }

    /// Formats the node's name and the reason why it is unwritable, for use in a refusal.
    pub(crate) fn format_unwritable(&self, why: &str) -> String {
        format!("{} ({why})", self.node.name)
    }

    /// Returns the node as a candidate without free space, so that placement can account for its failure domains.
    pub(crate) fn existing_holder(&self) -> Candidate {
        let (node, locality) = (self.node.id, self.locality());
        Candidate {
            node,
            pool: self.node.pool,
            free_bytes: 0,
            largest_free_bytes: 0,
            limit_bytes: 0,
            locality,
            avoided: false,
        }
    }

    /// Returns the node's failure domains, widest first: its labels, and then its host unless a label names it.
    pub(crate) fn locality(&self) -> Vec<(String, String)> {
        locality_of(&self.node)
    }

    /// Returns true if the node is active and refuses writes only because it lacks free space.
    fn is_full(&self, now: Instant, timing: &NodeTiming) -> bool {
        let refusal = self.health.stats().map_or("", |stats| &stats.refusing_writes);
        let lacks_space = || {
            LACK_OF_SPACE.iter().any(|cause| refusal.contains(cause))
                || self.device_space().largest_bytes < FULL_BELOW_BYTES
        };
        !refusal.is_empty() && self.state(now, timing) == NodeState::Active && lacks_space()
    }

    /// Returns the capacity and the free space, summed over the node's devices.
    pub(crate) fn capacity_and_free_space(&self) -> (u64, u64) {
        let room = self.device_space();
        (room.limit_bytes, room.free_bytes)
    }

    /// Returns the largest free space on one device, ignoring reservations.
    pub(crate) fn largest_free_bytes(&self) -> u64 {
        self.device_space().largest_bytes
    }

    /// Returns the space on the node's devices, ignoring reservations.
    fn device_space(&self) -> DeviceSpace {
        DeviceSpace::of(&self.devices(), 0)
    }

    /// Returns the node's devices. Nodes on one file system each report all its free space, and get an equal share.
    pub(crate) fn devices(&self) -> Cow<'_, [wire::Device]> {
        let reported: &[wire::Device] = self.health.stats().map_or(&[], |stats| &stats.devices);
        let Some(sharers @ 2..) = self.disk.as_ref().map(|disk| u64::from(disk.sharers)) else {
            return reported.into();
        };
        let share = |device: &wire::Device| {
            let free_bytes = device.limit_bytes.saturating_sub(device.used_bytes);
            wire::Device { limit_bytes: device.limit_bytes - free_bytes + free_bytes / sharers, ..device.clone() }
        };
        reported.iter().map(share).collect()
    }

    /// Returns the node's id and current incarnation.
    pub(crate) fn place(&self) -> ChunkPlace {
        ChunkPlace { node: self.node.id, incarnation: self.node.incarnation }
    }

    /// Returns true if `joining` has the same boot id, incarnation and address as this member.
    pub(crate) fn is_same_process(&self, joining: &Node) -> bool {
        let known = &self.node;
        known.boot == joining.boot && known.incarnation == joining.incarnation && known.address == joining.address
    }

    /// Returns the boot id of the node's current process.
    pub(crate) fn boot(&self) -> BootId {
        self.node.boot
    }

    /// Records the boot id of the responding process, which may not have joined yet. A new boot clears the shutdown
    /// that the previous process announced.
    pub(crate) fn set_boot(&mut self, boot: BootId) {
        if self.node.boot != boot {
            self.node.boot = boot;
            self.health.clear_stopping();
        }
    }
}

/// Returns the remaining time of a maintenance at the wall-clock time `unix_ms`. A wrong clock can end the maintenance
/// early, or extend it by at most its original duration.
fn remaining_maintenance(maintenance: &wire::Maintenance, unix_ms: u64) -> Duration {
    Duration::from_millis(maintenance.until_ms.saturating_sub(unix_ms).min(maintenance.duration_ms))
}

#[cfg(test)]
mod tests {
    use super::remaining_maintenance;
    use cairn_proto::wire::Maintenance;

    #[test]
    fn remaining_maintenance_never_exceeds_its_duration() {
        let maintenance = Maintenance { duration_ms: 600, until_ms: 10_600, until_joined: false };
        let rest_at = |unix_ms| remaining_maintenance(&maintenance, unix_ms).as_millis();
        assert_eq!([10_000, 10_500, 10_600, 99_999, 0].map(rest_at), [600, 100, 0, 0, 600]);
    }
}
