use std::time::Duration;

use bytesize::ByteSize;
use cairn_proto::records::Node;
use cairn_proto::wire::{NodeEventKind, NodeState};

/// A node event that has no timestamp yet, because it has not been appended to the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cluster::nodes) struct PendingEvent {
    pub(super) kind: NodeEventKind,
    pub(super) detail: String,
}

impl PendingEvent {
    pub(in crate::cluster::nodes) fn new(kind: NodeEventKind, detail: impl Into<String>) -> Self {
        Self { kind, detail: detail.into() }
    }
}

/// In-memory facts about a node that determine which events a change of its record produces.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::cluster::nodes) struct EventContext {
    /// The node has announced its shutdown.
    pub(in crate::cluster::nodes) stopping: bool,
    /// A restarted process responds but has not joined yet. Its join will log the node's return.
    pub(in crate::cluster::nodes) joins_soon: bool,
}

/// Returns the events for a change of a node's record. `before` is `None` for a new node.
pub(in crate::cluster::nodes) fn events_for_change(
    before: Option<&Node>,
    after: &Node,
    context: EventContext,
) -> Vec<PendingEvent> {
    let Some(before) = before else {
        return vec![PendingEvent::new(NodeEventKind::Joined, format!("registered at {}", after.address))];
    };
    let has_restarted = before.boot != after.boot || before.incarnation != after.incarnation;
    let restart = has_restarted.then(|| restart_event(before, after));
    let intent = (before.intended_state != after.intended_state || before.maintenance != after.maintenance)
        .then(|| intent_event(before, after));
    let state = (!has_restarted && before.state != after.state).then(|| state_event(before, after, context)).flatten();
    [restart, intent, state].into_iter().flatten().collect()
}

fn restart_event(before: &Node, after: &Node) -> PendingEvent {
    let place = if before.address == after.address {
        String::new()
    } else {
        format!("; address changed from {} to {}", before.address, after.address)
    };
    if before.incarnation == after.incarnation {
        PendingEvent::new(NodeEventKind::Back, format!("restarted{place}"))
    } else {
        PendingEvent::new(NodeEventKind::NewData, format!("restarted without its previous data{place}"))
    }
}

fn intent_event(before: &Node, after: &Node) -> PendingEvent {
    match after.intended_state {
        NodeState::ReadOnly => PendingEvent::new(NodeEventKind::ReadOnly, ""),
        NodeState::Draining => {
            let size = ByteSize::b(after.drained_from_bytes).display().iec();
            PendingEvent::new(NodeEventKind::Draining, format!("{size} to move to other nodes"))
        }
        NodeState::Removed => PendingEvent::new(NodeEventKind::Removed, ""),
        NodeState::Maintenance => {
            let maintenance = after.maintenance.unwrap_or_default();
            let by = if maintenance.until_joined { "planned stop, " } else { "" };
            let duration = Duration::from_millis(maintenance.duration_ms);
            PendingEvent::new(NodeEventKind::Maintenance, format!("{by}for up to {duration:?}"))
        }
        _ => PendingEvent::new(NodeEventKind::InService, return_to_service_detail(before.intended_state)),
    }
}

fn return_to_service_detail(before: NodeState) -> &'static str {
    match before {
        NodeState::Maintenance => "maintenance ended",
        NodeState::Draining => "drain cancelled",
        NodeState::ReadOnly => "writes enabled again",
        NodeState::Removed => "removal reverted",
        _ => "",
    }
}

fn state_event(before: &Node, after: &Node, context: EventContext) -> Option<PendingEvent> {
    match (before.state, after.state) {
        (_, NodeState::Suspect) if context.stopping => {
            Some(PendingEvent::new(NodeEventKind::Stopping, "shutdown announced by the node"))
        }
        (_, NodeState::Suspect) => Some(PendingEvent::new(NodeEventKind::Missed, "not responding to heartbeats")),
        (_, NodeState::Dead) => {
            Some(PendingEvent::new(NodeEventKind::Dead, "no response within the node_dead timeout"))
        }
        // A removal is already logged as a change of the intended state.
        (_, NodeState::Removed) => None,
        (NodeState::Suspect | NodeState::Dead, _) if !context.joins_soon => {
            Some(PendingEvent::new(NodeEventKind::Back, "responding to heartbeats again"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::{BootId, IncarnationId};
    use cairn_proto::records::Node;
    use cairn_proto::wire::{Maintenance, NodeEventKind, NodeState};

    use super::{EventContext, events_for_change};
    use crate::fakes::node_record;

    fn kinds(before: &Node, after: &Node) -> Vec<NodeEventKind> {
        events_for_change(Some(before), after, EventContext::default()).into_iter().map(|event| event.kind).collect()
    }

    #[test]
    fn each_state_change_emits_one_event() {
        let active = node_record();
        let in_state = |state| Node { state, ..active.clone() };
        let (suspect, dead) = (in_state(NodeState::Suspect), in_state(NodeState::Dead));
        assert_eq!(kinds(&active, &suspect), [NodeEventKind::Missed]);
        assert_eq!(kinds(&suspect, &dead), [NodeEventKind::Dead]);
        assert_eq!(kinds(&dead, &active), [NodeEventKind::Back]);
        assert_eq!(kinds(&active, &active), []);
        let output =
            events_for_change(Some(&active), &suspect, EventContext { stopping: true, ..EventContext::default() });
        assert_eq!(output[0].kind, NodeEventKind::Stopping);
        assert_eq!(
            events_for_change(Some(&dead), &active, EventContext { joins_soon: true, ..EventContext::default() }),
            []
        );
    }

    #[test]
    fn restart_event_reports_new_address_and_data_loss() {
        let mut dead = node_record();
        dead.state = NodeState::Dead;
        let moved = Node {
            boot: BootId::generate(),
            address: "127.0.0.1:7999".to_owned(),
            state: NodeState::Active,
            ..dead.clone()
        };
        let reported = events_for_change(Some(&dead), &moved, EventContext::default());
        assert_eq!((reported.len(), reported[0].kind), (1, NodeEventKind::Back));
        assert!(reported[0].detail.contains("from 127.0.0.1:7101 to 127.0.0.1:7999"), "{}", reported[0].detail);
        let wiped = Node { incarnation: IncarnationId::generate(), ..moved };
        assert_eq!(kinds(&dead, &wiped), [NodeEventKind::NewData]);
    }

    #[test]
    fn intent_change_emits_an_event_and_the_resulting_state_change_none() {
        let active = node_record();
        let draining = Node { intended_state: NodeState::Draining, ..active.clone() };
        assert_eq!(kinds(&active, &draining), [NodeEventKind::Draining]);
        assert_eq!(kinds(&draining, &Node { state: NodeState::Draining, ..draining.clone() }), []);
        assert_eq!(kinds(&draining, &active), [NodeEventKind::InService]);
        let maintenance = Some(Maintenance { duration_ms: 1000, until_ms: 5, until_joined: true });
        let away = Node { intended_state: NodeState::Maintenance, maintenance, ..active.clone() };
        let reported = events_for_change(Some(&active), &away, EventContext::default());
        assert_eq!(
            (reported[0].kind, reported[0].detail.as_str()),
            (NodeEventKind::Maintenance, "planned stop, for up to 1s")
        );
        let back = Node { boot: BootId::generate(), ..active };
        assert_eq!(kinds(&away, &back), [NodeEventKind::Back, NodeEventKind::InService]);
    }
}
