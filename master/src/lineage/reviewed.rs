//! The record of reviewed nodes.
//!
//! Accepting an older state gives up the orphans that the administrator has seen, and no others. So the masters record
//! which nodes were listed. Any other node may have files that can still be adopted, including a node that joined after
//! the backup and that the state has never heard of.

use std::collections::BTreeSet;

use cairn_proto::ids::NodeId;

use crate::failure::StateError;
use crate::keys;
use crate::records::ReviewedNodesRecord;
use crate::state::{State, damaged, encode};
use crate::store::StoreSession;

/// Returns the reviewed nodes, or `None` if no older state was ever accepted.
pub fn reviewed_nodes(state: &State<'_>) -> Result<Option<BTreeSet<NodeId>>, StateError> {
    let Some(found) = state.message::<ReviewedNodesRecord>(keys::REVIEWED_NODES)? else { return Ok(None) };
    let nodes = found.record.nodes.iter().map(|id| NodeId::from_wire(id)).collect::<Result<_, _>>();
    Ok(Some(nodes.map_err(|error| damaged(keys::REVIEWED_NODES, &error))?))
}

/// Adds nodes to the record, if there is one.
pub fn add_reviewed(session: &mut StoreSession, nodes: &BTreeSet<NodeId>) -> Result<(), StateError> {
    if let Some(reviewed) = reviewed_nodes(&State(session))?.filter(|reviewed| !reviewed.is_superset(nodes)) {
        set_reviewed(session, &(&reviewed | nodes));
    }
    Ok(())
}

/// Replaces the record.
pub(super) fn set_reviewed(session: &mut StoreSession, nodes: &BTreeSet<NodeId>) {
    let record = ReviewedNodesRecord { nodes: nodes.iter().map(|id| id.to_wire()).collect() };
    session.put(keys::REVIEWED_NODES, encode(&record));
}
