use cairn_proto::ids::ClusterId;
use cairn_proto::records::{NODE_LIST_LIMIT, NODE_TEXT_LIMIT_BYTES, Node};
use cairn_proto::wire::NodeState;
use cairn_proto::{Refusal, wire};

/// The action to take for a join request.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum JoinDecision {
    /// Write this node record.
    Register(Node),
    /// Write this node record only if the node no longer responds at its recorded address.
    RegisterUnlessAlive(Node),
    /// The stored record is already up to date.
    AlreadyRegistered(Node),
}

/// The part of the masters' refusal by which a server recognizes a retired disk. All releases send it.
pub const NODE_WAS_REMOVED: &str = "was removed from the cluster";

/// Validates a join request against the cluster id and the node's existing record, and returns the action to take.
pub(crate) fn decide_join(
    ours: ClusterId,
    theirs: Option<ClusterId>,
    recorded: Option<&Node>,
    joining: wire::NodeInfo,
) -> Result<JoinDecision, Refusal> {
    if let Some(theirs) = theirs.filter(|theirs| *theirs != ours) {
        return Err(Refusal::ForeignCluster { ours: ours.to_string(), theirs: theirs.to_string() });
    }
    let mut node = validate_node(joining)?;
    node.intended_state = recorded.map_or(NodeState::Active, |recorded| recorded.intended_state);
    node.maintenance = recorded.and_then(|recorded| recorded.maintenance);
    node.drained_from_bytes = recorded.map_or(0, |recorded| recorded.drained_from_bytes);
    (node.pool, node.next_pool) = recorded.map_or_default(|recorded| (recorded.pool, recorded.next_pool));
    let has_restarted = recorded.is_some_and(|recorded| recorded.boot != node.boot);
    if has_restarted && node.maintenance.is_some_and(|maintenance| maintenance.until_joined) {
        (node.intended_state, node.maintenance) = (NodeState::Active, None);
    }
    node.state = node.intended_state;
    node.devices = Vec::new();
    match recorded {
        Some(recorded) if recorded.intended_state == NodeState::Removed => {
            let why = format!(
                "node {} {}; stop it, or wipe its data so that it can join as a new node",
                node.id, NODE_WAS_REMOVED
            );
            Err(Refusal::NodeRefused { why })
        }
        Some(recorded) if *recorded == node => Ok(JoinDecision::AlreadyRegistered(node)),
        Some(recorded) if recorded.address != node.address => Ok(JoinDecision::RegisterUnlessAlive(node)),
        _ => Ok(JoinDecision::Register(node)),
    }
}

fn validate_node(joining: wire::NodeInfo) -> Result<Node, Refusal> {
    let node = Node::try_from(joining)?;
    let texts = node.locality.iter().flat_map(|label| [&label.key, &label.value]).chain([&node.name, &node.address]);
    for text in texts {
        if text.is_empty() || text.len() > NODE_TEXT_LIMIT_BYTES {
            let why = format!("a node's name, address and labels must each be 1 to {NODE_TEXT_LIMIT_BYTES} bytes long");
            return Err(Refusal::invalid(why));
        }
    }
    if node.locality.len() > NODE_LIST_LIMIT || node.devices.len() > NODE_LIST_LIMIT {
        return Err(Refusal::invalid(format!(
            "a node can have at most {NODE_LIST_LIMIT} labels and {NODE_LIST_LIMIT} devices"
        )));
    }
    let port_given = node.address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    if !port_given {
        return Err(Refusal::invalid(format!("invalid node address {:?}; use host:port", node.address)));
    }
    Ok(node)
}

#[cfg(test)]
mod tests {
    use super::{JoinDecision, decide_join};
    use cairn_proto::Refusal;
    use cairn_proto::ids::{BootId, ClusterId, IncarnationId, NodeId};
    use cairn_proto::records::Node;
    use cairn_proto::wire::{self, NodeState};

    fn joining() -> wire::NodeInfo {
        wire::NodeInfo {
            id: NodeId::generate().to_wire(),
            incarnation: IncarnationId::generate().to_wire(),
            boot: BootId::generate().to_wire(),
            name: "node-1".to_owned(),
            address: "127.0.0.1:7101".to_owned(),
            ..wire::NodeInfo::default()
        }
    }

    fn decide(recorded: Option<&Node>, info: &wire::NodeInfo) -> Result<JoinDecision, Refusal> {
        decide_join(ClusterId::from_bytes([1; 16]), None, recorded, info.clone())
    }

    fn registered(info: &wire::NodeInfo) -> Node {
        match decide(None, info).unwrap() {
            JoinDecision::Register(node) => node,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_new_node_is_registered_as_active() {
        assert_eq!(registered(&joining()).state, NodeState::Active);
    }

    #[test]
    fn a_node_of_another_cluster_is_refused() {
        let (ours, theirs) = (ClusterId::generate(), ClusterId::generate());
        assert!(matches!(decide_join(ours, Some(theirs), None, joining()), Err(Refusal::ForeignCluster { .. })));
        assert!(decide_join(ours, Some(ours), None, joining()).is_ok());
    }

    #[test]
    fn address_change_requires_check_of_old_address() {
        let mut info = joining();
        let recorded = registered(&info);
        assert_eq!(decide(Some(&recorded), &info), Ok(JoinDecision::AlreadyRegistered(recorded.clone())));
        info.address = "127.0.0.1:7999".to_owned();
        assert!(matches!(decide(Some(&recorded), &info), Ok(JoinDecision::RegisterUnlessAlive(_))));
    }

    #[test]
    fn a_wiped_node_is_registered_under_its_new_incarnation() {
        let mut info = joining();
        let recorded = registered(&info);
        info.incarnation = IncarnationId::generate().to_wire();
        let Ok(JoinDecision::Register(node)) = decide(Some(&recorded), &info) else { panic!("expected `Register`") };
        assert_ne!(node.incarnation, recorded.incarnation);
    }

    #[test]
    fn intended_state_survives_a_node_restart() {
        let mut info = joining();
        let mut recorded = registered(&info);
        recorded.intended_state = NodeState::Draining;
        info.boot = BootId::generate().to_wire();
        let Ok(JoinDecision::Register(node)) = decide(Some(&recorded), &info) else { panic!("expected `Register`") };
        assert_eq!(node.intended_state, NodeState::Draining);
        recorded.intended_state = NodeState::Removed;
        assert!(decide(Some(&recorded), &info).is_err());
    }

    #[test]
    fn restart_ends_planned_stop_but_not_timed_maintenance() {
        let mut info = joining();
        let mut recorded = registered(&info);
        recorded.intended_state = NodeState::Maintenance;
        recorded.maintenance = Some(wire::Maintenance { duration_ms: 9, until_ms: 9, until_joined: true });
        let same = decide(Some(&recorded), &info).unwrap();
        let JoinDecision::Register(node) = same else { panic!("expected `Register`, got {same:?}") };
        assert_eq!(node.intended_state, NodeState::Maintenance);
        info.boot = BootId::generate().to_wire();
        let Ok(JoinDecision::Register(node)) = decide(Some(&recorded), &info) else { panic!("expected `Register`") };
        assert_eq!((node.intended_state, node.maintenance), (NodeState::Active, None));
        recorded.maintenance = Some(wire::Maintenance { duration_ms: 9, until_ms: 9, until_joined: false });
        let Ok(JoinDecision::Register(node)) = decide(Some(&recorded), &info) else { panic!("expected `Register`") };
        assert_eq!((node.intended_state, node.maintenance), (NodeState::Maintenance, recorded.maintenance));
    }

    #[test]
    fn addresses_without_a_port_and_empty_names_are_refused() {
        for (name, address) in [("node-1", "localhost"), ("", "127.0.0.1:1"), ("node-1", "a:99999")] {
            let info = wire::NodeInfo { name: name.to_owned(), address: address.to_owned(), ..joining() };
            assert!(matches!(decide(None, &info), Err(Refusal::InvalidRequest { .. })), "{name} {address}");
        }
    }
}
