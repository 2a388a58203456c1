use cairn_proto::wire::NodeEventKind;

use super::{EventLog, PendingEvent};
use crate::cluster::nodes::health::Stats;

/// Ongoing problems that a node reports in every heartbeat. Only the start and the end of a problem are logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cluster::nodes) struct Conditions {
    is_damaged: bool,
    refuses_writes: bool,
}

impl Conditions {
    /// Extracts the conditions from a node's latest stats.
    pub(in crate::cluster::nodes) fn of(stats: &Stats) -> Self {
        let is_damaged = stats.volatile.scrub.unrepaired_chunks > 0
            || !stats.volatile.scrub.damaged_records.is_empty()
            || !stats.offline_devices.is_empty();
        Self { is_damaged, refuses_writes: !stats.refusing_writes.is_empty() }
    }

    /// Returns the events for conditions that have started or ended but are not in `log` yet.
    pub(in crate::cluster::nodes) fn unlogged_events(self, stats: &Stats, log: &EventLog) -> Vec<PendingEvent> {
        let damage = || {
            let records = &stats.volatile.scrub.damaged_records;
            if let Some(device) = stats.offline_devices.first() {
                format!("device {} is offline: {}", device.name, device.cause)
            } else if records.is_empty() {
                format!("chunks with missing or corrupt cells: {}", stats.volatile.scrub.unrepaired_chunks)
            } else {
                records.clone()
            }
        };
        let refusal = || stats.refusing_writes.clone();
        [
            (self.is_damaged, NodeEventKind::Damaged, NodeEventKind::Repaired, &damage as &dyn Fn() -> String),
            (self.refuses_writes, NodeEventKind::WritesRefused, NodeEventKind::WritesTaken, &refusal),
        ]
        .into_iter()
        .filter(|(holds, begun, ended, _)| *holds != log.is_ongoing(*begun, *ended))
        .map(
            |(holds, begun, ended, detail)| {
                if holds { PendingEvent::new(begun, detail()) } else { PendingEvent::new(ended, "") }
            },
        )
        .collect()
    }
}
