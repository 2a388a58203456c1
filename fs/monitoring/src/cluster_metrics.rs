use cairn_health::{Health, Level, ProblemKind, SpaceLine};
use cairn_proto::wire::{
    BackupNumbers, GetHealStatusResponse, GetStatusResponse, MasterState, NodeState, PoolStatus, QueueStatus,
};
use cairn_report::{master_state, node_state};

use crate::metrics_snapshot::MetricsSnapshot;

/// Node states that are always exported, even with a count of zero, so that alerts have a series to compare.
const NODE_STATES: [NodeState; 6] = [
    NodeState::Active,
    NodeState::Suspect,
    NodeState::Dead,
    NodeState::ReadOnly,
    NodeState::Maintenance,
    NodeState::Draining,
];
const MASTER_STATES: [MasterState; 3] = [MasterState::Active, MasterState::Unreachable, MasterState::Unknown];

/// Adds the cluster-wide metrics, which only the elected master exports.
pub(crate) fn add_cluster_metrics(
    snapshot: &MetricsSnapshot,
    status: &GetStatusResponse,
    heal: &GetHealStatusResponse,
) {
    add_health_metrics(snapshot, &Health::of(status));
    add_blob_metrics(snapshot, status);
    add_repair_metrics(snapshot, heal);
    add_snapshot_metrics(snapshot, status);
    add_versioning_metrics(snapshot, status);
    add_file_backup_metrics(snapshot, status);
    add_queue_metrics(snapshot, &status.queues);
    add_pool_metrics(snapshot, &status.pools);
    let of_nodes = NODE_STATES.map(|state| (node_state(state), 0)).into_iter();
    let nodes = status.nodes.iter().map(|node| (node_state(node.state()), 1));
    snapshot.gauges("cairn_nodes", "Number of storage nodes by state", "state", of_nodes.chain(nodes));
    let of_masters = MASTER_STATES.map(|state| (master_state(state), 0)).into_iter();
    let masters = status.masters.iter().map(|master| (master_state(master.state()), 1));
    snapshot.gauges("cairn_masters", "Number of masters by state", "state", of_masters.chain(masters));
    snapshot.gauge("cairn_sessions", "Number of client sessions", status.sessions);
    snapshot.gauge("cairn_open_transactions", "Number of files open for writing", status.open_transactions);
    let losing = "Number of mounts with a lost write that no administrator has acknowledged";
    let unacknowledged = status.lost_writes.iter().filter(|mount| !mount.is_acknowledged).count();
    snapshot.gauge("cairn_mounts_with_lost_writes", losing, unacknowledged as u64);
    let is_short = u64::from(!status.shortage.is_empty());
    snapshot.gauge("cairn_masters_full", "1 while the masters refuse new data because their disks are full", is_short);
    let is_older = u64::from(status.older_state.is_some());
    let older = "1 while outdated metadata is waiting for an administrator to accept or replace it";
    snapshot.gauge("cairn_older_state", older, is_older);
}

fn add_file_backup_metrics(snapshot: &MetricsSnapshot, status: &GetStatusResponse) {
    let ages = status.file_backups.iter().filter_map(|backup| Some((&backup.target, backup.age_s?)));
    let age = "Time since the start of the last complete backup of the files; absent before the first";
    snapshot.gauges("cairn_file_backup_age_seconds", age, "target", ages);
    let intervals = status.file_backups.iter().map(|backup| (&backup.target, backup.interval_s));
    let interval = "Configured time between scheduled backups of the files";
    snapshot.gauges("cairn_file_backup_interval_seconds", interval, "target", intervals);
    let proofs = status.file_backups.iter().filter_map(|backup| Some((&backup.target, backup.proof_age_s?)));
    let proof = "Time within which all data at the target was written or read back; absent while it is unverified";
    snapshot.gauges("cairn_file_backup_proof_age_seconds", proof, "target", proofs);
    let counts = status.file_backups.iter().map(|backup| (&backup.target, BackupNumbers::count(&backup.damaged)));
    let count = "Number of backups that cannot be fully restored, without the acknowledged ones";
    snapshot.gauges("cairn_file_backups_damaged", count, "target", counts);
}

fn add_queue_metrics(snapshot: &MetricsSnapshot, queues: &[QueueStatus]) {
    let add = |name, help, value: fn(&QueueStatus) -> u64| {
        let values = queues.iter().filter_map(|status| Some((&status.queue.as_ref()?.name, value(status))));
        snapshot.gauges(name, help, "queue", values);
    };
    add("cairn_queue_waiting_files", "Number of unprocessed files, including the running ones", |it| it.waiting);
    add("cairn_queue_running_files", "Number of files that workers have claimed", |it| it.running);
    add("cairn_queue_failed_files", "Number of files that were set aside after their last attempt", |it| it.failed);
    let age = "Time for which the oldest waiting file has been due; 0 if none is";
    add("cairn_queue_oldest_age_seconds", age, |it| it.oldest_age_ms / 1000);
    add("cairn_queue_dropped_removals", "Number of removals that were not recorded since the last retry", |it| {
        it.dropped
    });
    add("cairn_queue_workers", "Number of workers that request files", |it| it.workers.into());
    add("cairn_queue_blocked", "1 while a worker cannot finish any file", |it| (!it.problem.is_empty()).into());
}

fn add_pool_metrics(snapshot: &MetricsSnapshot, pools: &[PoolStatus]) {
    let add = |name, help, value: fn(&PoolStatus) -> Option<u64>| {
        snapshot.gauges(name, help, "pool", pools.iter().filter_map(|pool| Some((&pool.name, value(pool)?))));
    };
    add("cairn_pool_capacity_bytes", "Total capacity for user data in the pool's layout", |it| Some(it.total_bytes));
    add("cairn_pool_free_bytes", "Free space for user data in the pool's layout", |it| Some(it.free_bytes));
    add("cairn_pool_writable", "1 while the pool can store files in its layout", |it| {
        Some(it.spill_cause.is_empty().into())
    });
    add("cairn_pool_tolerated_disks", "Number of disks that may fail while the pool is fully redundant", |it| {
        Some(it.tolerance.as_ref()?.disks.into())
    });
    add("cairn_pool_misplaced_files", "Number of files that have yet to move to the pool", |it| {
        Some(it.misplaced.as_ref()?.files)
    });
    add("cairn_pool_misplaced_bytes", "Size of the files that have yet to move to the pool", |it| {
        Some(it.misplaced.as_ref()?.bytes)
    });
}

fn add_health_metrics(snapshot: &MetricsSnapshot, health: &Health) {
    snapshot.gauge("cairn_health", "Health of the cluster: 0 healthy, 1 degraded, 2 critical", health.level() as u64);
    let level = |kind| if health.has(kind) { kind.level() } else { Level::Healthy };
    let problems = ProblemKind::ALL.map(|kind| (kind.name(), level(kind) as u64));
    snapshot.gauges(
        "cairn_health_problem",
        "Severity of each kind of problem: 0 absent, 1 degraded, 2 critical",
        "problem",
        problems,
    );
}

/// A figure that is being counted has no sample.
fn add_blob_metrics(snapshot: &MetricsSnapshot, status: &GetStatusResponse) {
    let most = status.default_layout.map_or(0, |layout| layout.code);
    let none = (0..=most).map(|spare| (spare.to_string(), 0));
    let counts = status.redundancy.iter().map(|count| (count.spare_chunks.to_string(), count.blobs));
    let help = "Number of blobs by how many more chunks of a segment they can lose";
    let (counting, history) = (status.counting.unwrap_or_default(), status.history.unwrap_or_default());
    if !counting.redundancy {
        snapshot.gauges("cairn_blobs", help, "spare_chunks", none.chain(counts));
        snapshot.gauge("cairn_lost_blobs", "Number of unreadable blobs", status.lost_blobs);
    }
    if !counting.totals {
        snapshot.gauge("cairn_keys", "Number of keys", status.keys);
        snapshot.gauge("cairn_stored_bytes", "Bytes of user data stored", status.stored_bytes);
        snapshot.gauge("cairn_history_versions", "Number of former versions of keys", history.versions);
    }
    if !counting.space {
        let SpaceLine(accounts) = status.space.unwrap_or_default().into();
        snapshot.gauges("cairn_used_bytes", "Bytes of user data by use; shared data counts once", "account", accounts);
        snapshot.gauge("cairn_history_bytes", "Bytes of user data that only former versions use", history.held_bytes);
    }
    let cut = "1 if the history is shorter than configured, because space was short";
    snapshot.gauge("cairn_history_cut_short", cut, u64::from(history.is_cut_short));
    let age = "Age of the oldest count of space or redundancy; 0 while all are current";
    snapshot.gauge("cairn_counts_age_seconds", age, status.counts_age_s.unwrap_or(0));
    snapshot.gauge("cairn_free_bytes", "Free space for user data in the default layout", status.free_bytes);
    snapshot.gauge("cairn_capacity_bytes", "Total capacity for user data in the default layout", status.total_bytes);
}

fn add_snapshot_metrics(snapshot: &MetricsSnapshot, status: &GetStatusResponse) {
    let (Some(history), Some(figures)) = (&status.history, &status.snapshots) else { return };
    snapshot.gauge("cairn_snapshots", "Number of named snapshots", history.snapshots);
    snapshot.gauge("cairn_snapshots_locked", "Number of snapshots that cannot be deleted yet", figures.locked);
    snapshot.gauge("cairn_snapshot_schedules", "Number of snapshot schedules", figures.schedules);
    let skipped = "Number of intervals in which an existing schedule took no snapshot";
    snapshot.gauge("cairn_snapshot_skipped_runs", skipped, figures.skipped_runs);
}

fn add_versioning_metrics(snapshot: &MetricsSnapshot, status: &GetStatusResponse) {
    let Some(figures) = &status.versioning else { return };
    if !status.counting.unwrap_or_default().totals {
        snapshot.gauge(
            "cairn_noncurrent_versions",
            "Number of noncurrent object versions",
            figures.noncurrent_versions,
        );
        let bytes = "Size of the noncurrent object versions, as quotas count it";
        snapshot.gauge("cairn_noncurrent_bytes", bytes, figures.noncurrent_bytes);
        snapshot.gauge("cairn_delete_markers", "Number of delete markers", figures.delete_markers);
    }
    let paused = figures.paused_buckets.as_ref().map_or(0, |buckets| buckets.count);
    let help = "Number of buckets whose lifecycle rules expire no versions since a restore of the metadata";
    snapshot.gauge("cairn_noncurrent_expiry_paused_buckets", help, paused);
}

fn add_repair_metrics(snapshot: &MetricsSnapshot, heal: &GetHealStatusResponse) {
    snapshot.gauge("cairn_repair_pending_segments", "Number of segments with a missing chunk", heal.pending);
    snapshot.gauge(
        "cairn_repair_pending_bytes",
        "Bytes of missing chunks that are waiting for repair",
        heal.pending_bytes,
    );
    let awaited = "Number of pending segments that are waiting for a node to return";
    snapshot.gauge("cairn_repair_awaited_segments", awaited, heal.awaited);
    snapshot.counter("cairn_repaired_chunks_total", "Chunks rebuilt since the last election", heal.rebuilt_chunks);
    snapshot.counter("cairn_repaired_bytes_total", "Bytes rebuilt since the last election", heal.rebuilt_bytes);
    snapshot.counter(
        "cairn_repair_read_bytes_total",
        "Bytes read from nodes for repairs since the last election",
        heal.read_bytes,
    );
    snapshot.gauge("cairn_moving_segments", "Number of segments with a chunk on a draining node", heal.moving);
    let spread = "Number of segments that could be spread better over the failure domains";
    snapshot.gauge("cairn_poorly_spread_segments", spread, heal.poorly_spread);
    snapshot.counter("cairn_moved_chunks_total", "Chunks moved since the last election", heal.moved_chunks);
}
