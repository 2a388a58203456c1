//! Finds the problems in a cluster's status.

use cairn_proto::ids::NodeId;
use cairn_proto::wire::{GetStatusResponse, MasterState, NodeInfo, NodeState};

use super::write_capacity::WriteCapacity;
use super::{Problem, ProblemKind};
use crate::cli::admin::disk_space::{low_disk_warnings, outdated_master_warnings, shortage};
use crate::cli::admin::recovery::recovery_warnings;
use crate::cli::output::{by_name, size};

/// A cluster is nearly full below this share of free space. `CairnFillsUp` uses the same limit.
const NEARLY_FULL_PERCENT: u64 = 10;
/// A message names at most so many daemons.
const NAMES_LIMIT: usize = 8;

pub(super) fn problems(status: &GetStatusResponse) -> Vec<Problem> {
    let recovery = recovery_warnings(status).map(|message| Problem::new(ProblemKind::RecoveryUnfinished, message));
    let found = unreadable_files(status).into_iter().chain(writes(status)).chain(daemons(status));
    found.chain(redundancy(status)).chain(recovery).chain(master_group(status)).collect()
}

/// Returns a problem if `count` is not zero.
fn counted(kind: ProblemKind, count: u64, subject: &str, advice: &str) -> Option<Problem> {
    (count > 0).then(|| Problem::new(kind, format!("{subject}: {count}; {advice}")))
}

/// Returns a problem if there are any `names`.
fn named<'a>(kind: ProblemKind, names: impl Iterator<Item = &'a str>, subject: &str, advice: &str) -> Option<Problem> {
    let names = by_name(names, |name| name);
    let (shown, rest) = names.split_at(names.len().min(NAMES_LIMIT));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    (!shown.is_empty()).then(|| Problem::new(kind, format!("{subject}: {}{more}; {advice}", shown.join(", "))))
}

fn unreadable_files(status: &GetStatusResponse) -> Option<Problem> {
    let advice = "start the missing nodes; cairn fsck names the files";
    counted(ProblemKind::FilesLost, status.lost_blobs, "files that cannot be read", advice)
}

fn writes(status: &GetStatusResponse) -> Vec<Problem> {
    let masters_full = shortage(status).map(|message| Problem::new(ProblemKind::MastersFull, message));
    if status.older_state.is_some() {
        // No node is writable in this state, whatever its condition.
        let message =
            "the masters' data is an older copy; writes fail until you accept or replace it: cairn orphans list";
        return [Problem::new(ProblemKind::OlderState, message.to_owned())].into_iter().chain(masters_full).collect();
    }
    masters_full.into_iter().chain(node_capacity(status)).collect()
}

fn node_capacity(status: &GetStatusResponse) -> Vec<Problem> {
    let WriteCapacity { writable, serving, minimum, chunks } = WriteCapacity::of(status);
    let unwritable = match status.unwritable_nodes.as_slice() {
        [] => String::new(),
        nodes => format!("; not taking them: {}", nodes.join(", ")),
    };
    if serving < minimum {
        let message = format!("{writable} nodes take writes, and the layout needs {minimum}{unwritable}");
        return vec![Problem::new(ProblemKind::TooFewNodes, message)];
    }
    if writable < minimum {
        let message = format!(
            "the cluster is full: {writable} nodes have free space, and the layout needs {minimum}; delete files or add nodes"
        );
        return vec![Problem::new(ProblemKind::NodesFull, message)];
    }
    let short = (writable < chunks).then(|| {
        let message = format!(
            "{writable} of {chunks} nodes that the layout needs take writes, so new files get fewer code chunks{unwritable}"
        );
        Problem::new(ProblemKind::NewFilesDegraded, message)
    });
    let nearly_full = (status.free_bytes < status.total_bytes / 100 * NEARLY_FULL_PERCENT).then(|| {
        let (free, total) = (size(status.free_bytes), size(status.total_bytes));
        let message = format!("the cluster is nearly full: {free} of {total} free; delete files or add nodes");
        Problem::new(ProblemKind::NearlyFull, message)
    });
    short.into_iter().chain(nearly_full).collect()
}

fn daemons(status: &GetStatusResponse) -> impl Iterator<Item = Problem> {
    // A node that was wiped and started again shares its name with its former self.
    let label = |node: &NodeInfo| match NodeId::from_wire(&node.id) {
        Ok(id) if status.nodes.iter().any(|other| other.name == node.name && other.id != node.id) => {
            format!("{} with the id {id}", node.name)
        }
        _ => node.name.clone(),
    };
    let in_state = |states: &[NodeState]| -> Vec<String> {
        status.nodes.iter().filter(|node| states.contains(&node.state())).map(label).collect()
    };
    let (down, in_maintenance) =
        (in_state(&[NodeState::Dead, NodeState::Suspect]), in_state(&[NodeState::Maintenance]));
    let masters = status.masters.iter().filter(|master| master.state() == MasterState::Unreachable);
    [
        named(
            ProblemKind::NodesDown,
            down.iter().map(String::as_str),
            "nodes that do not respond",
            "start them, and remove those that will never return",
        ),
        named(
            ProblemKind::NodesInMaintenance,
            in_maintenance.iter().map(String::as_str),
            "nodes in maintenance",
            "start them, or use cairn node undrain",
        ),
        named(
            ProblemKind::MastersDown,
            masters.map(|master| master.name.as_str()),
            "masters that do not respond",
            "start or replace them before the majority is lost",
        ),
    ]
    .into_iter()
    .flatten()
}

/// A file with fewer spare chunks than the default layout may have a layout of its own, so only repairs count.
fn redundancy(status: &GetStatusResponse) -> impl Iterator<Item = Problem> {
    let unprotected = status.redundancy.iter().filter(|count| count.spare_chunks == 0).map(|count| count.blobs).sum();
    let (kind, advice) = match status.default_layout {
        Some(layout) if layout.code == 0 => {
            (ProblemKind::NoCodeChunks, "the layout has no code chunks (cairn settings)")
        }
        _ => (ProblemKind::NoSpareChunk, "stop no node, and see cairn heal status"),
    };
    [
        counted(kind, unprotected, "files that one more failed node would make unreadable", advice),
        counted(
            ProblemKind::RepairsPending,
            status.pending_repairs,
            "segments that lack a chunk",
            "see cairn heal status",
        ),
        counted(
            ProblemKind::OpenFilesRestoring,
            status.restoring_writes,
            "open files that are restoring a lost chunk",
            "wait before you stop another node",
        ),
        counted(
            ProblemKind::OpenFilesDegraded,
            status.degraded_writes,
            "open files that cannot restore a lost chunk",
            "no node is free, or the writer is not responding",
        ),
    ]
    .into_iter()
    .flatten()
}

fn master_group(status: &GetStatusResponse) -> impl Iterator<Item = Problem> {
    let low = low_disk_warnings(&status.masters).map(|message| Problem::new(ProblemKind::MasterDiskLow, message));
    let outdated =
        outdated_master_warnings(&status.masters).map(|message| Problem::new(ProblemKind::MasterOutdated, message));
    let voters: Vec<_> = status.masters.iter().filter(|master| master.voter).collect();
    let single = (voters.len() == 1).then(|| {
        let message =
            format!("{} is the only master, so its failure stops the cluster; use cairn master add", voters[0].name);
        Problem::new(ProblemKind::SingleMaster, message)
    });
    low.chain(outdated).chain(single)
}
