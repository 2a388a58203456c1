//! The "may fail" sentence of `cairn status`, `cairn server` and the status page.

use cairn_proto::wire::{DiskTolerance, GetStatusResponse, PoolStatus, Tolerance};
use cairn_report::{escape, plural};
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
    #[serde(skip)]
    is_known: bool,
}

impl MayFail {
    pub(super) fn of(status: &GetStatusResponse, problems: &[Problem]) -> Self {
        let nothing = |summary: &str| Self { summary: summary.to_owned(), ..Self::default() };
        let planned = status.plan.as_ref().and_then(|plan| plan.tolerance.as_ref());
        let Some((files, tolerance)) = status.tolerance.as_ref().zip(planned) else {
            return nothing("unknown");
        };
        if problems.iter().any(|problem| problem.kind.blocks().is_some() && !ACCOUNTED_FOR.contains(&problem.kind)) {
            return nothing("unknown until the cluster is fully redundant");
        }
        Self { notes: notes(status, files, tolerance), ..Self::without_notes(tolerance) }
    }

    /// Returns the failures that the files of `pool` survive. They are unknown while those of the cluster are.
    pub(crate) fn of_pool(&self, pool: &PoolStatus) -> Self {
        let unknown = || Self { summary: "unknown".to_owned(), ..Self::default() };
        pool.tolerance.as_ref().filter(|_| self.is_known).map_or_else(unknown, Self::without_notes)
    }

    fn without_notes(tolerance: &DiskTolerance) -> Self {
        let whole = tolerance.domains.iter().filter(|domain| domain.includes_masters);
        Self {
            summary: summary(tolerance),
            domains: whole.map(|domain| domain.label.clone()).collect(),
            disks: tolerance.disks,
            masters: tolerance.masters,
            notes: Vec::new(),
            is_known: true,
        }
    }

    /// Joins the summary and the notes.
    pub fn text(&self, separator: &str) -> String {
        [&self.summary].into_iter().chain(&self.notes).map(|line| escape(line, &[])).collect::<Vec<_>>().join(separator)
    }
}

fn summary(tolerance: &DiskTolerance) -> String {
    let disks = plural(tolerance.disks.into(), "disk");
    let disks = (tolerance.disks > 0).then(|| match tolerance.masters {
        0 => format!("{disks} without a master"),
        masters if masters < tolerance.disks => format!("{disks} (at most {masters} with a master)"),
        _ => disks,
    });
    let domains = tolerance.domains.iter().map(|domain| match (domain.label.as_str(), &tolerance.essential_host) {
        (label, _) if domain.includes_masters => format!("any one {label}"),
        ("host", host) if !host.is_empty() => format!("one host other than {host}"),
        (label, _) => format!("one {label} without a master"),
    });
    match (domains.reduce(|all, domain| format!("{all}, {domain}")), disks) {
        (Some(domains), Some(disks)) => format!("{domains}, or {disks}"),
        (Some(domains), None) => domains,
        (None, Some(disks)) => format!("{disks}, but no host"),
        (None, None) if tolerance.keeps_files => "nothing: the loss of a disk stops the masters".to_owned(),
        (None, None) => "nothing: the loss of a disk loses data".to_owned(),
    }
}

/// Returns the causes of a low tolerance, and its exceptions. They have no counts, because the server prints each change.
fn notes(status: &GetStatusResponse, tolerance: &Tolerance, disks: &DiskTolerance) -> Vec<String> {
    let mut notes = super::machines::notes(status, disks);
    if disks.has_shared_drives {
        notes.push("limited by directories that are on the same disk".to_owned());
    }
    if tolerance.exposed_files > 0 || tolerance.exposes_new_files || tolerance.exposed_versions > 0 {
        notes.push("limited by a layout that no longer fits the disks; run cairn recode --exposed".to_owned());
    }
    // The default pool comes first.
    let mut pools = status.pools.iter().filter_map(|pool| Some((&pool.name, pool.tolerance.as_ref()?)));
    if let Some((_, default)) = pools.next() {
        let weaker = pools.filter(|(_, own)| own.disks < default.disks || own.domains.len() < default.domains.len());
        notes.extend(weaker.map(|(name, _)| format!("limited by the pool {name}")));
    }
    for layout in &tolerance.chosen_layouts {
        notes.push(format!("limited by the layout {layout}, which was chosen explicitly"));
    }
    for layout in &tolerance.former_layouts {
        notes.push(format!("limited by files in the earlier layout {layout}; cairn recode '*' converts them"));
    }
    if let Some(note) = super::checks::full_nodes_note(status) {
        notes.push(note);
    } else if disks.stops_writes {
        notes.push(format!("writes need {} working disks", status.default_layout.unwrap_or_default().data + 1));
    }
    if !disks.essential_host.is_empty() && disks.hosts > 1 {
        let host = &disks.essential_host;
        notes.push(format!("{host} has most of the masters; if it is lost, run cairn server recover on another host"));
    }
    if status.masters.len() == 1 {
        let note = "if the master's disk is lost, the metadata must be restored from a backup, which lacks later \
                    renames, deletions and attributes";
        notes.push(note.to_owned());
    }
    if !disks.unidentified_hosts.is_empty() {
        let hosts = disks.unidentified_hosts.join(", ");
        notes.push(format!("the drives of {hosts} are unknown, so each file system counts as a separate disk"));
    }
    notes
}
