use serde::Serialize;

use super::selector::SelectedNode;

/// JSON output of the commands that change a node's intended state.
#[derive(Debug, Serialize)]
pub(crate) struct NodeChange {
    name: String,
    id: String,
    intended: &'static str,
}

impl NodeChange {
    /// Creates the output for `node` and its new intended state.
    pub(crate) fn new(node: &SelectedNode, intended: &'static str) -> Self {
        Self { name: node.name.clone(), id: node.id.to_string(), intended }
    }
}
