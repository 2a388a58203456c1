//! The record of reviewed nodes.
//!
//! Accepting an older state permits deleting only the orphans that the administrator has seen, so the masters record
//! which nodes were listed. Any other node may hold files that can still be adopted. This includes a node that joined
//! after the backup and is unknown to the restored state.

use std::collections::BTreeSet;

use cairn_proto::ids::NodeId;

use crate::state::failure::StateError;
use crate::state::keys;
use crate::state::records::ReviewedNodesRecord;
use crate::state::{State, damaged, encode};
use crate::store::StoreSession;

/// Returns the reviewed nodes, or `None` if no older state was ever accepted.
pub(crate) fn reviewed_nodes(state: &State<'_>) -> Result<Option<BTreeSet<NodeId>>, StateError> {
    let Some(found) = state.message::<ReviewedNodesRecord>(keys::REVIEWED_NODES)? else { return Ok(None) };
    let nodes = found.record.nodes.iter().map(|id| NodeId::from_wire(id)).collect::<Result<_, _>>();
    Ok(Some(nodes.map_err(|error| damaged(keys::REVIEWED_NODES, &error))?))
}

/// Adds nodes to the reviewed set. Does nothing if no older state was ever accepted.
pub(crate) fn add_reviewed(session: &mut StoreSession, nodes: &BTreeSet<NodeId>) -> Result<(), StateError> {
    if let Some(reviewed) = reviewed_nodes(&State(session))?.filter(|reviewed| !reviewed.is_superset(nodes)) {
        set_reviewed(session, &(&reviewed | nodes));
    }
    Ok(())
}

/// Replaces the set of reviewed nodes.
pub(super) fn set_reviewed(session: &mut StoreSession, nodes: &BTreeSet<NodeId>) {
    let record = ReviewedNodesRecord { nodes: nodes.iter().map(|id| id.to_wire()).collect() };
    session.put(keys::REVIEWED_NODES, encode(&record));
}
