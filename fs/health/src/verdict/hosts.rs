//! Health checks of the hosts that `cairn server` runs.

use cairn_proto::wire::{GetStatusResponse, HostFault};
use cairn_report::escape;

use super::checks::problem_with_names;
use super::problem::{Problem, ProblemKind};
use crate::disk::with_disk;

/// Maximum number of the servers' faults that have a message of their own.
const MAX_LISTED_FAULTS: usize = 8;

pub(super) fn problems(status: &GetStatusResponse) -> Vec<Problem> {
    let kind = |fault: &HostFault| {
        if fault.is_certificate { ProblemKind::CertificateExpiring } else { ProblemKind::ServerFault }
    };
    let mut found = Vec::new();
    for wanted in [ProblemKind::ServerFault, ProblemKind::CertificateExpiring] {
        let mut faults = status.host_faults.iter().filter(|fault| kind(fault) == wanted);
        for HostFault { host, subject, cause, .. } in faults.by_ref().take(MAX_LISTED_FAULTS) {
            found.push(Problem::new(wanted, escape(&format!("host {host}, {subject}: {cause}"), &[]).into_owned()));
        }
        let rest: Vec<String> =
            faults.map(|fault| escape(&format!("{} of {}", fault.subject, fault.host), &[]).into_owned()).collect();
        let advice = "the servers' logs have the causes";
        found.extend(problem_with_names(wanted, rest.iter().map(String::as_str), "further faults", advice));
    }
    found.extend(shared_drives(status));
    found
}

fn shared_drives(status: &GetStatusResponse) -> Option<Problem> {
    let tolerance = status.plan.as_ref()?.tolerance.as_ref()?;
    if let Some(problem) = super::machines::shared_machine(tolerance) {
        return Some(problem);
    }
    let nodes = status.nodes.iter().filter(|node| tolerance.endangering_nodes.contains(&node.name));
    let names: Vec<String> = nodes.map(|node| with_disk(&node.name, node)).collect();
    let effect = if tolerance.keeps_files { "stops the masters" } else { "loses data" };
    problem_with_names(
        ProblemKind::SharedDrive,
        names.iter().map(String::as_str),
        &format!("the loss of one disk {effect}, because these nodes share disks"),
        "add disks, and retire all but one directory of each with cairn server retire NODE --yes",
    )
}
