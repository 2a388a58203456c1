use std::time::Duration;

use bytesize::ByteSize;
use cairn_proto::records::Node;
use cairn_proto::wire::{NodeEventKind, NodeState};

/// A node event that has no timestamp yet, because it has not been appended to the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::nodes) struct Happening {
    pub(super) kind: NodeEventKind,
    pub(super) detail: String,
}

impl Happening {
    pub(super) fn new(kind: NodeEventKind, detail: impl Into<String>) -> Self {
        Self { kind, detail: detail.into() }
    }
}

/// In-memory facts about a node that determine which events a change of its record produces.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::nodes) struct Heard {
    /// The node has announced its shutdown.
    pub(in crate::nodes) leaving: bool,
    /// A restarted process responds but has not joined yet. Its join will log the node's return.
    pub(in crate::nodes) joins_soon: bool,
}

/// Returns the events for a change of a node's record. `before` is `None` for a new node.
pub(in crate::nodes) fn happenings(before: Option<&Node>, after: &Node, heard: Heard) -> Vec<Happening> {
    let Some(before) = before else {
        return vec![Happening::new(NodeEventKind::Joined, format!("registered at {}", after.address))];
    };
    let is_next_life = before.boot != after.boot || before.incarnation != after.incarnation;
    let life = is_next_life.then(|| next_life(before, after));
    let intent = (before.intended_state != after.intended_state || before.maintenance != after.maintenance)
        .then(|| intended(before, after));
    let state = (!is_next_life && before.state != after.state).then(|| state_changed(before, after, heard)).flatten();
    [life, intent, state].into_iter().flatten().collect()
}

fn next_life(before: &Node, after: &Node) -> Happening {
    let place = if before.address == after.address {
        String::new()
    } else {
        format!("; address changed from {} to {}", before.address, after.address)
    };
    if before.incarnation == after.incarnation {
        Happening::new(NodeEventKind::Back, format!("restarted{place}"))
    } else {
        Happening::new(NodeEventKind::NewData, format!("restarted without its previous data{place}"))
    }
}

fn intended(before: &Node, after: &Node) -> Happening {
    match after.intended_state {
        NodeState::ReadOnly => Happening::new(NodeEventKind::ReadOnly, ""),
        NodeState::Draining => {
            let size = ByteSize::b(after.drained_from_bytes).display().iec();
            Happening::new(NodeEventKind::Draining, format!("{size} to move to other nodes"))
        }
        NodeState::Removed => Happening::new(NodeEventKind::Removed, ""),
        NodeState::Maintenance => {
            let maintenance = after.maintenance.unwrap_or_default();
            let by = if maintenance.until_joined { "planned stop, " } else { "" };
            let duration = Duration::from_millis(maintenance.duration_ms);
            Happening::new(NodeEventKind::Maintenance, format!("{by}for up to {duration:?}"))
        }
        _ => Happening::new(NodeEventKind::InService, over(before.intended_state)),
    }
}

fn over(before: NodeState) -> &'static str {
    match before {
        NodeState::Maintenance => "maintenance ended",
        NodeState::Draining => "drain cancelled",
        NodeState::ReadOnly => "writes enabled again",
        NodeState::Removed => "removal reverted",
        _ => "",
    }
}

fn state_changed(before: &Node, after: &Node, heard: Heard) -> Option<Happening> {
    match (before.state, after.state) {
        (_, NodeState::Suspect) if heard.leaving => {
            Some(Happening::new(NodeEventKind::Stopping, "shutdown announced by the node"))
        }
        (_, NodeState::Suspect) => Some(Happening::new(NodeEventKind::Missed, "not responding to heartbeats")),
        (_, NodeState::Dead) => Some(Happening::new(NodeEventKind::Dead, "no response within the node_dead timeout")),
        // A removal is already logged as a change of the intended state.
        (_, NodeState::Removed) => None,
        (NodeState::Suspect | NodeState::Dead, _) if !heard.joins_soon => {
            Some(Happening::new(NodeEventKind::Back, "responding to heartbeats again"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::{BootId, IncarnationId};
    use cairn_proto::records::Node;
    use cairn_proto::wire::{Maintenance, NodeEventKind, NodeState};

    use super::{Heard, happenings};
    use crate::fakes::node_record;

    fn kinds(before: &Node, after: &Node) -> Vec<NodeEventKind> {
        happenings(Some(before), after, Heard::default()).into_iter().map(|happening| happening.kind).collect()
    }

    #[test]
    fn silence_and_its_end_are_told_once_each() {
        let active = node_record();
        let in_state = |state| Node { state, ..active.clone() };
        let (suspect, dead) = (in_state(NodeState::Suspect), in_state(NodeState::Dead));
        assert_eq!(kinds(&active, &suspect), [NodeEventKind::Missed]);
        assert_eq!(kinds(&suspect, &dead), [NodeEventKind::Dead]);
        assert_eq!(kinds(&dead, &active), [NodeEventKind::Back]);
        assert_eq!(kinds(&active, &active), []);
        let said = happenings(Some(&active), &suspect, Heard { leaving: true, ..Heard::default() });
        assert_eq!(said[0].kind, NodeEventKind::Stopping);
        assert_eq!(happenings(Some(&dead), &active, Heard { joins_soon: true, ..Heard::default() }), []);
    }

    #[test]
    fn a_new_life_tells_where_it_is_and_what_it_lost() {
        let mut dead = node_record();
        dead.state = NodeState::Dead;
        let moved = Node {
            boot: BootId::generate(),
            address: "127.0.0.1:7999".to_owned(),
            state: NodeState::Active,
            ..dead.clone()
        };
        let told = happenings(Some(&dead), &moved, Heard::default());
        assert_eq!((told.len(), told[0].kind), (1, NodeEventKind::Back));
        assert!(told[0].detail.contains("from 127.0.0.1:7101 to 127.0.0.1:7999"), "{}", told[0].detail);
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
        let told = happenings(Some(&active), &away, Heard::default());
        assert_eq!((told[0].kind, told[0].detail.as_str()), (NodeEventKind::Maintenance, "planned stop, for up to 1s"));
        let back = Node { boot: BootId::generate(), ..active };
        assert_eq!(kinds(&away, &back), [NodeEventKind::Back, NodeEventKind::InService]);
    }
}
