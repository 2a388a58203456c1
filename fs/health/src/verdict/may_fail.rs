//! The "may fail" sentence of `cairn status`, `cairn server` and the status page.

use std::collections::BTreeMap;

use cairn_proto::wire::{GetStatusResponse, Tolerance};
use cairn_report::{escape, plural};
use cairn_topology::{ChunkCounts, DRIVE_LABEL, ServerDisk, disks_by_host, host_in, is_server_master};
use serde::Serialize;

use super::problem::{Problem, ProblemKind};

/// The problems that block readiness, but leave the tolerance that the master reports valid.
const ACCOUNTED_FOR: [ProblemKind; 5] = [
    ProblemKind::FilesExposed,
    ProblemKind::PoorSpread,
    ProblemKind::MastersJoining,
    ProblemKind::MastersFull,
    ProblemKind::NodesFull,
];

/// The failures that every file and the metadata survive: either one of the domains, or the disks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct MayFail {
    summary: String,
    /// The levels, such as `host`, of which any one domain may fail.
    domains: Vec<String>,
    disks: u32,
    /// The number of masters that the failed disks may hold.
    masters: u32,
    notes: Vec<String>,
}

impl MayFail {
    pub(super) fn of(status: &GetStatusResponse, problems: &[Problem]) -> Self {
        let nothing = |summary: &str| Self { summary: summary.to_owned(), ..Self::default() };
        let Some(tolerance) = &status.tolerance else { return nothing("unknown until the masters are upgraded") };
        if problems.iter().any(|problem| problem.kind.blocks().is_some() && !ACCOUNTED_FOR.contains(&problem.kind)) {
            return nothing("unknown until the cluster is fully redundant");
        }
        let by_drive = by_drive(status, tolerance);
        let tolerance = by_drive.as_ref().unwrap_or(tolerance);
        let shared = by_drive.is_some().then(|| "limited by directories that are on the same disk".to_owned());
        let whole = tolerance.domains.iter().filter(|domain| domain.includes_masters && tolerance.nodes > 0);
        Self {
            summary: summary(tolerance, essential_host(status)),
            domains: whole.map(|domain| domain.label.clone()).collect(),
            disks: tolerance.nodes,
            masters: tolerance.masters.min(tolerance.nodes),
            notes: shared.into_iter().chain(notes(status, tolerance)).collect(),
        }
    }

    /// Joins the summary and the notes.
    pub fn text(&self, separator: &str) -> String {
        [&self.summary].into_iter().chain(&self.notes).map(|line| escape(line, &[])).collect::<Vec<_>>().join(separator)
    }
}

/// Restates the tolerance in physical disks. Returns `None` unless a server has several directories on one.
fn by_drive(status: &GetStatusResponse, tolerance: &Tolerance) -> Option<Tolerance> {
    let (disks, mut drives) = (ServerDisk::all(status), BTreeMap::<_, (u32, u32)>::new());
    for disk in &disks {
        let (nodes, masters) = drives.entry((disk.host, disk.drive)).or_default();
        *nodes += 1;
        *masters += u32::from(status.masters.iter().any(|master| master.voter && disk.holds(master)));
    }
    let (nodes, masters) = drives.values().copied().unzip();
    (drives.len() < disks.len()).then(|| Tolerance {
        // Every drive is within one domain of each level.
        nodes: tolerated(nodes, tolerance.nodes).max(u32::from(tolerance.nodes > 0 && !tolerance.domains.is_empty())),
        masters: tolerated(masters, tolerance.masters).min(tolerance.masters),
        domains: tolerance.domains.iter().filter(|domain| domain.label != DRIVE_LABEL).cloned().collect(),
        ..tolerance.clone()
    })
}

/// Returns how many of the largest `shares` add up to at most `spare`.
fn tolerated(mut shares: Vec<u32>, mut spare: u32) -> u32 {
    shares.sort_unstable();
    let mut count = 0;
    while let Some(left) = shares.pop().and_then(|share| spare.checked_sub(share)) {
        (spare, count) = (left, count + 1);
    }
    count
}

/// Returns the host that has a majority of several masters, if any.
fn essential_host(status: &GetStatusResponse) -> Option<&str> {
    let hosts: Vec<&str> = status.masters.iter().filter(|it| it.voter).map(|it| host_in(&it.address)).collect();
    let has_majority = |host: &&str| 2 * hosts.iter().filter(|other| *other == host).count() > hosts.len();
    // Only servers spell each host in one way.
    hosts.iter().copied().find(has_majority).filter(|_| hosts.len() > 1 && status.masters.iter().all(is_server_master))
}

fn summary(tolerance: &Tolerance, essential_host: Option<&str>) -> String {
    if tolerance.nodes == 0 {
        return "nothing: the loss of a disk loses data".to_owned();
    }
    let disks = plural(tolerance.nodes.into(), "disk");
    let disks = match tolerance.masters {
        0 => format!("{disks} without a master"),
        masters if masters < tolerance.nodes => format!("{disks} (at most {masters} with a master)"),
        _ => disks,
    };
    if tolerance.domains.is_empty() {
        return format!("{disks}, but no host");
    }
    let domains = tolerance.domains.iter().map(|domain| {
        let label = &domain.label;
        match essential_host {
            _ if domain.includes_masters => format!("any one {label}"),
            Some(host) if label == "host" => format!("one host other than {host}"),
            _ => format!("one {label} without a master"),
        }
    });
    format!("{}, or {disks}", domains.collect::<Vec<_>>().join(", "))
}

/// Returns the causes of a low tolerance, and its exceptions. They have no counts, because the server prints each change.
fn notes(status: &GetStatusResponse, tolerance: &Tolerance) -> Vec<String> {
    let mut notes = Vec::new();
    if tolerance.exposed_files > 0 || tolerance.exposes_new_files {
        notes.push("limited by a layout that no longer fits the disks; run cairn recode --exposed".to_owned());
    } else if tolerance.exposed_versions > 0 {
        notes.push("former versions and snapshots in an earlier layout survive less".to_owned());
    }
    for layout in &tolerance.chosen_layouts {
        notes.push(format!("limited by the layout {layout}, which was chosen explicitly"));
    }
    for layout in &tolerance.former_layouts {
        notes.push(format!("limited by files in the earlier layout {layout}; cairn recode '*' converts them"));
    }
    let layout = ChunkCounts::from(status.default_layout.unwrap_or_default());
    let disks: Vec<usize> = disks_by_host(status).into_values().collect();
    let stops_writes = disks.iter().sum::<usize>() <= layout.data + tolerance.nodes as usize
        || !(tolerance.domains.is_empty() || layout.is_writable_without_a_host(&disks));
    if tolerance.nodes > 0 && stops_writes {
        notes.push(format!("writes need {} working disks", layout.data + 1));
    }
    if let Some(host) = essential_host(status).filter(|_| disks.len() > 1) {
        notes.push(format!("{host} has most of the masters; if it is lost, run cairn server recover on another host"));
    }
    if status.masters.len() == 1 {
        notes.push("if the master's disk is lost, the metadata must be restored from a backup".to_owned());
    }
    notes
}
