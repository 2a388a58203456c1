use std::time::Duration;

use cairn_proto::records::Node;
use cairn_proto::wire::{Maintenance, NodeState};
use cairn_proto::{Refusal, wire};

/// Maximum duration of a maintenance.
const MAINTENANCE_LIMIT: Duration = Duration::from_hours(30 * 24);

/// A requested change of a node's intended state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Intent {
    /// The node serves reads and writes.
    Active,
    /// The node serves reads but receives no new chunks.
    ReadOnly,
    /// The node may be offline for a limited time without triggering repairs.
    Maintenance {
        /// Length of the maintenance, starting now.
        duration: Duration,
    },
    /// A maintenance that the node announces as it shuts down. It ends when the restarted node joins.
    Stop {
        /// Maximum length of the maintenance, starting now.
        duration: Duration,
    },
    /// The node's chunks are moved to other nodes.
    Draining {
        /// Total size of the node's chunks at the start of the drain.
        bytes: u64,
    },
    /// The node has been drained for a change of its pool, and returns to service in the new one.
    EnterNextPool,
    /// The node is permanently removed from the cluster.
    Removed,
}

impl Intent {
    fn state(self) -> NodeState {
        match self {
            Self::Active | Self::EnterNextPool => NodeState::Active,
            Self::ReadOnly => NodeState::ReadOnly,
            Self::Maintenance { .. } | Self::Stop { .. } => NodeState::Maintenance,
            Self::Draining { .. } => NodeState::Draining,
            Self::Removed => NodeState::Removed,
        }
    }
}

/// Returns the node's record with `intent` applied, or refuses an invalid transition. `now_ms` is the wall-clock time.
pub(crate) fn decide_intent(recorded: &Node, intent: Intent, now_ms: u64) -> Result<Node, Refusal> {
    let refused = |why: String| Err(Refusal::NodeRefused { why });
    let name = &recorded.name;
    match (recorded.intended_state, intent) {
        (NodeState::Removed, Intent::Removed) | (NodeState::Draining, Intent::Draining { .. }) => {
            return Ok(Node { next_pool: None, ..recorded.clone() });
        }
        (_, Intent::EnterNextPool) if recorded.next_pool.is_none() => return Ok(recorded.clone()),
        (NodeState::Removed, _) => {
            return refused(format!("{name} was permanently removed; wipe its data so that it can join as a new node"));
        }
        (NodeState::Draining, Intent::Maintenance { .. } | Intent::ReadOnly) => {
            return refused(format!("{name} is draining; cancel the drain first: cairn node undrain {name}"));
        }
        // A state that an administrator has set survives a restart.
        (NodeState::Draining | NodeState::ReadOnly, Intent::Stop { .. }) => return Ok(recorded.clone()),
        (NodeState::Maintenance, Intent::Stop { .. })
            if recorded.maintenance.is_some_and(|maintenance| !maintenance.until_joined) =>
        {
            return Ok(recorded.clone());
        }
        _ => {}
    }
    let maintenance = match intent {
        Intent::Maintenance { duration } => Some(new_maintenance(duration, now_ms)?),
        Intent::Stop { duration } => Some(Maintenance { until_joined: true, ..new_maintenance(duration, now_ms)? }),
        _ => None,
    };
    let drained_from_bytes = if let Intent::Draining { bytes } = intent { bytes } else { 0 };
    let pool = recorded.next_pool.filter(|_| intent == Intent::EnterNextPool).unwrap_or(recorded.pool);
    Ok(Node {
        intended_state: intent.state(),
        maintenance,
        drained_from_bytes,
        pool,
        next_pool: None,
        ..recorded.clone()
    })
}

fn new_maintenance(duration: Duration, now_ms: u64) -> Result<wire::Maintenance, Refusal> {
    if duration.is_zero() || duration > MAINTENANCE_LIMIT {
        let days = MAINTENANCE_LIMIT.as_secs() / 86_400;
        let why = format!("the maintenance duration must be greater than zero and at most {days} days");
        return Err(Refusal::InvalidRequest { why });
    }
    let duration_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    Ok(Maintenance { duration_ms, until_ms: now_ms.saturating_add(duration_ms), until_joined: false })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cairn_proto::Refusal;
    use cairn_proto::records::Node;
    use cairn_proto::wire::{Maintenance, NodeState};

    use super::{Intent, MAINTENANCE_LIMIT, decide_intent};
    use crate::fakes::node_record;

    const HOUR: Duration = Duration::from_hours(1);

    fn node(intended_state: NodeState) -> Node {
        Node { intended_state, ..node_record() }
    }

    #[test]
    fn intent_records_maintenance_end_and_initial_drain_size() {
        let active = node(NodeState::Active);
        let away = decide_intent(&active, Intent::Maintenance { duration: HOUR }, 5).unwrap();
        let expected = Maintenance { duration_ms: 3_600_000, until_ms: 3_600_005, until_joined: false };
        assert_eq!((away.intended_state, away.maintenance), (NodeState::Maintenance, Some(expected)));
        let draining = decide_intent(&away, Intent::Draining { bytes: 7 }, 6).unwrap();
        assert_eq!(
            (draining.intended_state, draining.maintenance, draining.drained_from_bytes),
            (NodeState::Draining, None, 7)
        );
        assert_eq!(decide_intent(&draining, Intent::Draining { bytes: 3 }, 7), Ok(draining.clone()));
        assert_eq!(decide_intent(&draining, Intent::Active, 8), Ok(active));
    }

    #[test]
    fn pool_changes_only_at_the_end_of_its_own_drain() {
        let fast = "fast".parse().unwrap();
        let changing = Node { next_pool: Some(fast), ..node(NodeState::Draining) };
        let after = |node: &Node, intent| decide_intent(node, intent, 1).unwrap();
        let active = Node { intended_state: NodeState::Active, next_pool: None, ..changing.clone() };
        assert_eq!(after(&changing, Intent::EnterNextPool), Node { pool: fast, ..active.clone() });
        assert_eq!(after(&changing, Intent::Active), active);
        assert_eq!(after(&changing, Intent::Stop { duration: HOUR }), changing);
        let leaving = after(&changing, Intent::Draining { bytes: 1 });
        assert_eq!((leaving.next_pool, &after(&leaving, Intent::EnterNextPool)), (None, &leaving));
    }

    #[test]
    fn a_removed_node_stays_removed() {
        let removed = node(NodeState::Removed);
        assert_eq!(decide_intent(&removed, Intent::Removed, 1), Ok(removed.clone()));
        assert!(matches!(decide_intent(&removed, Intent::Active, 1), Err(Refusal::NodeRefused { .. })));
    }

    #[test]
    fn planned_stop_does_not_override_administrator_intent() {
        let stop = Intent::Stop { duration: HOUR };
        for wanted in [NodeState::Draining, NodeState::ReadOnly] {
            let node = node(wanted);
            assert_eq!(decide_intent(&node, stop, 1), Ok(node.clone()));
        }
        let planned = decide_intent(&node(NodeState::Active), Intent::Maintenance { duration: 2 * HOUR }, 1).unwrap();
        assert_eq!(decide_intent(&planned, stop, 2), Ok(planned.clone()));
        let stopped = decide_intent(&node(NodeState::Active), stop, 1).unwrap();
        assert!(stopped.maintenance.unwrap().until_joined);
    }

    #[test]
    fn maintenance_with_invalid_duration_or_on_a_draining_node_is_refused() {
        for duration in [Duration::ZERO, MAINTENANCE_LIMIT + HOUR] {
            let refused = decide_intent(&node(NodeState::Active), Intent::Maintenance { duration }, 1);
            assert!(matches!(refused, Err(Refusal::InvalidRequest { .. })), "{refused:?}");
        }
        let refused = decide_intent(&node(NodeState::Draining), Intent::Maintenance { duration: HOUR }, 1);
        assert!(matches!(refused, Err(Refusal::NodeRefused { .. })), "{refused:?}");
    }
}
