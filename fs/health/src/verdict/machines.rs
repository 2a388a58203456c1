//! Hosts that run on one machine, as containers do.

use std::collections::BTreeSet;

use cairn_proto::wire::{DiskTolerance, GetStatusResponse, NodeInfo};
use cairn_report::escape;

use super::problem::{Problem, ProblemKind};
use crate::newer_masters::host_in;

/// Returns a problem if the hosts of a machine depend on one drive, or if only some hosts share a machine. Otherwise a
/// cluster on one machine is as healthy as a cluster of one host.
pub(super) fn shared_machine(tolerance: &DiskTolerance) -> Option<Problem> {
    let machines = &tolerance.shared_machines;
    let is_one_machine = machines.first()?.hosts.len() >= tolerance.hosts as usize;
    let has_shared_drive = machines.iter().any(|machine| machine.has_shared_drive);
    let effect = if has_shared_drive && !tolerance.endangering_nodes.is_empty() {
        "and share a disk, so the cluster does not survive the loss of that disk"
    } else if is_one_machine {
        return None;
    } else {
        "so the cluster may not survive the loss of that machine"
    };
    let message = format!(
        "{}, {effect}; that is fine for a trial. For data that matters, give each host its own machine and disks",
        sharing(tolerance).collect::<Vec<_>>().join(", and ")
    );
    Some(Problem::new(ProblemKind::SharedMachine, escape(&message, &[]).into_owned()))
}

/// Returns the notes of the "may fail" sentence about shared and unknown machines.
pub(super) fn notes(status: &GetStatusResponse, tolerance: &DiskTolerance) -> Vec<String> {
    let mut notes: Vec<String> =
        sharing(tolerance).map(|sharing| format!("{sharing}, so they fail together")).collect();
    let hosts_with = |is_wanted: fn(&NodeInfo) -> bool| -> BTreeSet<&str> {
        status.nodes.iter().filter(|node| is_wanted(node)).map(|node| host_in(&node.address)).collect()
    };
    let known = hosts_with(|node| node.disk.as_ref().is_some_and(|disk| !disk.machine.is_empty()));
    let labelled = hosts_with(|node| node.locality.iter().any(|label| label.key == "host"));
    let unknown: Vec<&str> = labelled.difference(&known).copied().collect();
    let has_servers = status.nodes.iter().any(|node| node.disk.is_some());
    if has_servers && tolerance.hosts > 1 && !unknown.is_empty() {
        notes.push(format!("the machines of {} are unknown, so each counts as separate", unknown.join(", ")));
    }
    notes
}

fn sharing(tolerance: &DiskTolerance) -> impl Iterator<Item = String> {
    tolerance.shared_machines.iter().map(|machine| format!("the hosts {} run on one machine", machine.hosts.join(", ")))
}
