use cairn_client::{Client, ClientError};
use cairn_master::plan::host_of;
use cairn_proto::ids::NodeId;
use cairn_proto::wire::{GetStatusResponse, NodeInfo, NodeStatus};
use cairn_report::{ExitStatus, Failure};
use cairn_server::parse_host;
use clap::Args;

/// Minimum length of an id prefix that selects a node.
const MIN_ID_PREFIX_LENGTH: usize = 4;

/// The `NODE` argument of a command.
#[derive(Debug, Clone, Args)]
pub(crate) struct NodeSelector {
    /// Node name, id or unique id prefix, as shown by `cairn node list`
    #[arg(value_name = "NODE")]
    node: String,
}

/// The id and name of the node that a `NODE` argument refers to.
#[derive(Debug, Clone)]
pub(crate) struct SelectedNode {
    pub(crate) id: NodeId,
    pub(crate) name: String,
}

impl NodeSelector {
    /// Returns the argument as the user typed it.
    pub(crate) fn text(&self) -> &str {
        &self.node
    }

    /// Returns the prefix of the messages of the subcommand `verb`.
    pub(crate) fn subject(&self, verb: &str) -> String {
        format!("node {verb} {}", self.node)
    }

    /// Resolves the argument against the cluster's nodes. Fails if it matches no node or several.
    pub(crate) async fn find(&self, client: &Client) -> Result<SelectedNode, Failure> {
        let nodes = client.nodes().await?;
        let known: Vec<SelectedNode> = nodes.iter().filter_map(node_from_status).collect();
        Ok(select_node(&self.node, &known)?.clone())
    }
}

fn node_from_status(status: &NodeStatus) -> Option<SelectedNode> {
    let node = status.node.as_ref()?;
    Some(SelectedNode { id: NodeId::from_wire(&node.id).ok()?, name: node.name.clone() })
}

/// Finds the node named `text`, or else the node whose id starts with `text`.
pub(crate) fn select_node<'a>(text: &str, known: &'a [SelectedNode]) -> Result<&'a SelectedNode, Failure> {
    let with_name: Vec<&SelectedNode> = known.iter().filter(|node| node.name == text).collect();
    let has_id_prefix =
        |node: &&SelectedNode| text.len() >= MIN_ID_PREFIX_LENGTH && node.id.to_string().starts_with(text);
    let found = if with_name.is_empty() { known.iter().filter(has_id_prefix).collect() } else { with_name };
    match found.as_slice() {
        [node] => Ok(node),
        [] => {
            let names: Vec<&str> = known.iter().map(|node| node.name.as_str()).collect();
            Err(Failure::new(ExitStatus::NotFound, format!("no node {text:?}; known nodes: {}", names.join(", "))))
        }
        several => {
            let ids: Vec<String> = several.iter().map(|node| node.id.to_string()).collect();
            Err(Failure::usage(format!("several nodes are named {text:?}; specify one by its id: {}", ids.join(", "))))
        }
    }
}

/// Returns the nodes that `names` refer to. Fails if one is ambiguous, as the name of a replaced disk is.
pub(crate) fn select_hosts_or_nodes<'a>(
    names: &[String],
    status: &'a GetStatusResponse,
) -> Result<Vec<&'a NodeInfo>, Failure> {
    let is_on = |name: &str, node: &NodeInfo| parse_host(name).is_ok_and(|it| it == host_of(node));
    let known = status.nodes.iter().map(|node| Ok(SelectedNode { id: id_of(node)?, name: node.name.clone() }));
    let (known, mut ids) = (known.collect::<Result<Vec<_>, Failure>>()?, Vec::new());
    // Nodes keep their names when hosts exchange their addresses.
    for name in names {
        let prefix = format!("{name}-disk");
        if let Some(node) = status.nodes.iter().find(|node| node.name.starts_with(&prefix) && !is_on(name, node)) {
            let why = format!(
                "{name} is ambiguous, because the node {} is now on the host {}; name the nodes from cairn node list",
                node.name,
                host_of(node)
            );
            return Err(ClientError::NodeRefused { why }.into());
        }
        if status.nodes.iter().any(|node| is_on(name, node)) {
            continue;
        }
        match select_node(name, &known) {
            Ok(node) => ids.push(node.id.to_wire()),
            Err(failure) if failure.exit_status() == ExitStatus::NotFound => {
                let why = format!(
                    "the cluster has no host or node {name:?}; unless it is already retired, see cairn node list"
                );
                return Err(Failure::new(ExitStatus::NotFound, why));
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(status
        .nodes
        .iter()
        .filter(|node| ids.contains(&node.id) || names.iter().any(|name| is_on(name, node)))
        .collect())
}

pub(crate) fn id_of(node: &NodeInfo) -> Result<NodeId, Failure> {
    let invalid = |error| Failure::new(ExitStatus::Failed, format!("the masters sent an invalid node id: {error}"));
    NodeId::from_wire(&node.id).map_err(invalid)
}

#[test]
fn former_name_of_another_host_is_ambiguous() {
    let node = |name: &str, host: &str| NodeInfo {
        id: NodeId::generate().to_wire(),
        name: name.to_owned(),
        address: format!("{host}:7011"),
        ..NodeInfo::default()
    };
    let status = GetStatusResponse { nodes: vec![node("a-disk1", "c"), node("b-disk1", "a")], ..Default::default() };
    let selected = |name: &str| select_hosts_or_nodes(&[name.to_owned()], &status).map(|nodes| nodes[0].name.as_str());
    assert!(selected("a").unwrap_err().to_string().contains("a-disk1 is now on the host c"));
    assert_eq!((selected("c").unwrap(), selected("b-disk1").unwrap()), ("a-disk1", "b-disk1"));
}

#[cfg(test)]
mod tests {
    use super::{ExitStatus, SelectedNode, select_node};
    use cairn_proto::ids::NodeId;

    fn node(name: &str, first: u8) -> SelectedNode {
        SelectedNode { id: NodeId::from_bytes([first; 16]), name: name.to_owned() }
    }

    #[test]
    fn node_is_found_by_name_or_id_prefix() {
        let known = [node("node-1", 0x11), node("node-2", 0x12), node("node-2", 0x21)];
        assert_eq!(select_node("node-1", &known).unwrap().id, known[0].id);
        assert_eq!(select_node("12121212-12", &known).unwrap().id, known[1].id);
        let several = select_node("node-2", &known).unwrap_err();
        assert!(several.exit_status() == ExitStatus::Usage && several.to_string().contains("2121"), "{several}");
        assert_eq!(select_node("1", &known).unwrap_err().exit_status(), ExitStatus::NotFound, "too short");
        let unknown = select_node("node-9", &known).unwrap_err().to_string();
        assert!(unknown.contains("node-9") && unknown.contains("node-1, node-2"), "{unknown}");
    }
}
