use cairn_proto::wire::{Device, GetStatusResponse, NodeInfo, NodeState};

use crate::cluster::active_and_needed_nodes;

/// Node counts that decide whether a write in the default layout is accepted.
pub(super) struct WriteCapacity {
    /// Number of nodes that accept a new chunk.
    pub(super) writable: usize,
    /// Number of nodes that would accept a new chunk if they had free space.
    pub(super) serving: usize,
    /// Minimum number of writable nodes for a write to succeed.
    pub(super) minimum: usize,
    /// Number of chunks in the default layout. Full redundancy needs one node per chunk.
    pub(super) chunks: usize,
}

impl WriteCapacity {
    pub(super) fn of(status: &GetStatusResponse) -> Self {
        let (active, chunks) = active_and_needed_nodes(status);
        let layout = status.default_layout.unwrap_or_default();
        let has_space = |node: &&NodeInfo| {
            let fits = |device: &Device| free_bytes(device) >= u64::from(layout.cell_size_bytes);
            node.state() == NodeState::Active && (node.devices.is_empty() || node.devices.iter().any(fits))
        };
        // Format 1 masters send neither `writable_nodes` nor `unwritable_nodes`. Both are also empty in a full cluster,
        // which has `free_bytes == 0`.
        let is_reported = status.writable_nodes > 0 || !status.unwritable_nodes.is_empty() || status.free_bytes == 0;
        let reported = if is_reported { usize::try_from(status.writable_nodes).unwrap_or(usize::MAX) } else { active };
        Self {
            writable: reported.min(status.nodes.iter().filter(has_space).count()),
            // Full nodes are not listed as unwritable.
            serving: active.min(status.nodes.len().saturating_sub(status.unwritable_nodes.len())),
            minimum: chunks - layout.code.saturating_sub(1) as usize,
            chunks,
        }
    }
}

fn free_bytes(device: &Device) -> u64 {
    device.limit_bytes.saturating_sub(device.used_bytes).saturating_sub(device.reserved_bytes)
}
