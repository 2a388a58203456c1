use cairn_proto::wire::{GetHealStatusResponse, GetStatusResponse, MasterState, NodeState};

use super::Reading;
use crate::cli::admin::{Health, Level, ProblemKind};
use crate::cli::output::{master_state, node_state};

/// Every state is told, also of no node, so that an alert has something to compare.
const NODE_STATES: [NodeState; 6] = [
    NodeState::Active,
    NodeState::Suspect,
    NodeState::Dead,
    NodeState::ReadOnly,
    NodeState::Maintenance,
    NodeState::Draining,
];
const MASTER_STATES: [MasterState; 3] = [MasterState::Active, MasterState::Unreachable, MasterState::Unknown];

/// The cluster as its elected master sees it.
pub(super) fn measure_cluster(reading: &Reading, status: &GetStatusResponse, heal: &GetHealStatusResponse) {
    measure_health(reading, &Health::of(status));
    measure_blobs(reading, status);
    measure_repairs(reading, heal);
    let of_nodes = NODE_STATES.map(|state| (node_state(state), 0)).into_iter();
    let nodes = status.nodes.iter().map(|node| (node_state(node.state()), 1));
    reading.gauges("cairn_nodes", "Storage nodes by state", "state", of_nodes.chain(nodes));
    let of_masters = MASTER_STATES.map(|state| (master_state(state), 0)).into_iter();
    let masters = status.masters.iter().map(|master| (master_state(master.state()), 1));
    reading.gauges("cairn_masters", "Masters by state", "state", of_masters.chain(masters));
    reading.gauge("cairn_sessions", "Clients that are registered", status.sessions);
    reading.gauge("cairn_open_transactions", "Files that are being written", status.open_transactions);
    let is_short = u64::from(!status.shortage.is_empty());
    reading.gauge("cairn_masters_full", "1 while the masters take nothing new, for want of disk space", is_short);
    let is_older = u64::from(status.older_state.is_some());
    let older = "1 while it is to be decided whether the masters' data, an older copy, counts";
    reading.gauge("cairn_older_state", older, is_older);
}

fn measure_health(reading: &Reading, health: &Health) {
    reading.gauge("cairn_health", "Health of the cluster: 0 healthy, 1 degraded, 2 critical", health.level() as u64);
    let level = |kind| if health.has(kind) { kind.level() } else { Level::Healthy };
    let problems = ProblemKind::ALL.map(|kind| (kind.name(), level(kind) as u64));
    reading.gauges(
        "cairn_health_problem",
        "Each possible problem: 0 absent, 1 degraded, 2 critical",
        "problem",
        problems,
    );
}

fn measure_blobs(reading: &Reading, status: &GetStatusResponse) {
    let most = status.default_layout.map_or(0, |layout| layout.code);
    let none = (0..=most).map(|spare| (spare.to_string(), 0));
    let counts = status.redundancy.iter().map(|count| (count.spare_chunks.to_string(), count.blobs));
    let help = "Blobs by how many chunks of a segment they can still lose";
    reading.gauges("cairn_blobs", help, "spare_chunks", none.chain(counts));
    reading.gauge("cairn_lost_blobs", "Blobs that cannot be read", status.lost_blobs);
    reading.gauge("cairn_keys", "Keys", status.keys);
    reading.gauge("cairn_stored_bytes", "What users stored", status.stored_bytes);
    reading.gauge("cairn_free_bytes", "What users can still store in the default layout", status.free_bytes);
    reading.gauge("cairn_capacity_bytes", "What users could store in an empty cluster", status.total_bytes);
}

fn measure_repairs(reading: &Reading, heal: &GetHealStatusResponse) {
    reading.gauge("cairn_repair_pending_segments", "Segments that miss a chunk", heal.pending);
    reading.gauge("cairn_repair_pending_bytes", "What is missing of them", heal.pending_bytes);
    let awaited = "Of the pending: segments that wait for a node that may come back";
    reading.gauge("cairn_repair_awaited_segments", awaited, heal.awaited);
    reading.counter("cairn_repaired_chunks_total", "Chunks rebuilt since the election", heal.rebuilt_chunks);
    reading.counter("cairn_repaired_bytes_total", "Bytes rebuilt since the election", heal.rebuilt_bytes);
    reading.counter("cairn_repair_read_bytes_total", "Read from nodes for that", heal.read_bytes);
    reading.gauge("cairn_moving_segments", "Segments with a chunk on a node that is to be emptied", heal.moving);
    reading.counter("cairn_moved_chunks_total", "Chunks moved since the election", heal.moved_chunks);
}
