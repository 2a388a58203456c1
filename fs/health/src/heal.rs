//! The progress of repair, as `cairn heal status --json` and the status page report it.

use cairn_proto::ids::SegmentId;
use cairn_proto::wire::{GetHealStatusResponse, GetStatusResponse, HealItem, NodeInfo, NodeState};
use cairn_report::id_text;
use serde::Serialize;

/// Returns whether repairs are due but none is running.
pub fn is_stalled(heal: &GetHealStatusResponse) -> bool {
    heal.items.is_empty() && heal.eta_s.is_none() && heal.pending > heal.awaited
}

/// Returns the nodes of the default pool. Only they decide whether the cluster accepts writes.
pub(crate) fn default_nodes(status: &GetStatusResponse) -> impl Iterator<Item = &NodeInfo> {
    status.nodes.iter().filter(|node| node.pool.is_empty())
}

/// Returns the number of the default pool's active nodes, and the number that its layout needs (one node per chunk).
pub(crate) fn active_and_needed_nodes(status: &GetStatusResponse) -> (usize, usize) {
    let needed = status.default_layout.map_or(1, |layout| layout.data + layout.code) as usize;
    (default_nodes(status).filter(|node| node.state() == NodeState::Active).count(), needed)
}

/// Names the nodes that [`default_nodes`] returns.
pub(crate) fn default_place(status: &GetStatusResponse) -> &'static str {
    if status.pools.is_empty() { "the cluster" } else { "the default pool" }
}

/// Returns a message if the cluster has fewer active nodes than its layout needs.
pub fn missing_nodes(status: &GetStatusResponse) -> Option<String> {
    let (active, needed) = active_and_needed_nodes(status);
    (active < needed).then(|| {
        let place = default_place(status);
        format!("the layout needs {needed} active nodes but {place} has {active}; start or add {}", needed - active)
    })
}

/// JSON output of `cairn heal status`.
#[derive(Debug, Serialize)]
pub struct HealStatus {
    #[serde(flatten)]
    pub figures: GetHealStatusResponse,
    /// Reason why due repairs cannot start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked: Option<String>,
    pub items: Vec<RebuildLine>,
}

/// A rebuild in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RebuildLine {
    pub segment: String,
    pub chunk: u32,
    pub node: String,
    pub cells: u64,
    pub total_cells: u64,
    pub spare_chunks: i64,
    /// Reason for the rebuild: `missing`, `corrupt` (repair in place) or `moved` (still readable).
    pub reason: &'static str,
}

impl From<(GetHealStatusResponse, Option<String>)> for HealStatus {
    fn from((mut figures, blocked): (GetHealStatusResponse, Option<String>)) -> Self {
        figures.collection = figures.collection.filter(|left| left.deletions > 0 || left.segments > 0);
        let items = figures.items.drain(..).map(RebuildLine::from).collect();
        Self { figures, blocked, items }
    }
}

impl From<HealItem> for RebuildLine {
    fn from(item: HealItem) -> Self {
        Self {
            segment: id_text(SegmentId::from_wire(&item.segment)),
            chunk: item.chunk_index,
            node: item.node,
            cells: item.cells,
            total_cells: item.total_cells,
            spare_chunks: item.spare_chunks,
            reason: match (item.corrupt, item.moved) {
                (true, _) => "corrupt",
                (false, true) => "moved",
                (false, false) => "missing",
            },
        }
    }
}

impl HealStatus {
    /// Combines the repair status with a cluster status fetched at the same time.
    pub fn new(heal: GetHealStatusResponse, status: &GetStatusResponse) -> Self {
        let blocked = if is_stalled(&heal) { missing_nodes(status) } else { None };
        Self::from((heal, blocked))
    }
}
