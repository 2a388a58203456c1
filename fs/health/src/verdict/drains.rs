//! The advice for drains that no command may be waiting for, as after an interrupted `cairn server retire`.

use cairn_proto::wire::{GetStatusResponse, NodeInfo, NodeState};
use cairn_report::{escape, sort_by_name};

/// Maximum number of nodes that the printed command names. The next advice names the rest.
const MAX_NAMED_NODES: usize = 64;

/// Returns true if an operator drains `node` in order to remove it. A server ends the drain of a replaced node, whose name is in use again.
pub(super) fn is_leaving(node: &NodeInfo, status: &GetStatusResponse) -> bool {
    node.intended_state() == NodeState::Draining
        && node.next_pool.is_none()
        && status.nodes.iter().all(|other| other.name != node.name || other.id == node.id)
}

/// Returns the command that completes the drains, or `None` if there are none.
pub(crate) fn drain_advice(status: &GetStatusResponse) -> Option<String> {
    let leaving = sort_by_name(status.nodes.iter().filter(|node| is_leaving(node, status)), |node| &node.name);
    let names: Vec<_> = leaving.iter().take(MAX_NAMED_NODES).map(|node| escape(&node.name, &[])).collect();
    let names = (!names.is_empty()).then(|| names.join(" "))?;
    Some(if leaving.iter().all(|node| node.disk.is_some()) {
        format!(
            "a retirement is unfinished: its data moves by itself, but only cairn server retire {names} --yes removes \
             the disks; run that unless it is still running"
        )
    } else {
        format!(
            "the drains of {names} are unfinished: their data moves by itself; once cairn node list shows a node as \
             drained, run cairn node remove NODE --yes"
        )
    })
}
