//! Warnings about the masters' disks, an unfinished recovery and the loss of a host.

use std::collections::{BTreeMap, BTreeSet};

use cairn_proto::wire::{DiskRoom, GetStatusResponse, MasterStatus};
use cairn_report::size;

use crate::newer_masters::newer_masters_text;

/// Advice appended to every message about a full disk.
const NEXT_STEP: &str = "delete files or add disk space";
/// The steps that add a master to separate daemons.
pub(crate) const ADD_MASTER: &str =
    "start a master with a new id, an empty directory and the setting join, and run cairn master add ADDRESS";

/// Returns the steps that replace the running master `id`.
pub(crate) fn master_replacement(id: u64) -> String {
    format!(
        "replace one master at a time: run cairn master remove {id}, and wait until its successor votes. cairn server \
         starts the successor (separate daemons: {ADD_MASTER})"
    )
}

/// Returns an error message if the masters refuse new data because their disks are full.
pub(crate) fn shortage(status: &GetStatusResponse) -> Option<String> {
    let why = Some(&status.shortage).filter(|why| !why.is_empty())?;
    Some(format!("the masters refuse new data: {why}; {NEXT_STEP}"))
}

/// Returns a warning for each master that is low on disk space or has lost log entries that it acknowledged.
pub(crate) fn warnings(masters: &[MasterStatus]) -> Vec<String> {
    low_disk_warnings(masters).chain(outdated_master_warnings(masters)).collect()
}

pub(crate) fn outdated_master_warnings(masters: &[MasterStatus]) -> impl Iterator<Item = String> {
    masters.iter().filter(|master| master.lapsed).map(|master| {
        format!(
            "{} has lost changes that it acknowledged, because its data directory was replaced with an older \
             copy; {}",
            master.name,
            master_replacement(master.id)
        )
    })
}

pub(crate) fn low_disk_warnings(masters: &[MasterStatus]) -> impl Iterator<Item = String> {
    masters.iter().filter_map(|master| {
        let DiskRoom { dir, free_bytes, floor_bytes, warning_bytes, .. } =
            master.room.as_ref().filter(|room| !room.lacks_inodes)?;
        let (free, floor) = (size(*free_bytes), size(*floor_bytes));
        (free_bytes < warning_bytes).then(|| {
            format!(
                "{} has {free} free on {dir}; new data is refused once a majority of the masters has less \
                 than {floor} free; {NEXT_STEP}",
                master.name
            )
        })
    })
}

/// Returns warnings about an unfinished metadata recovery.
pub(crate) fn recovery_warnings(status: &GetStatusResponse) -> impl Iterator<Item = String> {
    let comparing = (status.comparing_nodes > 0 && status.older_state.is_some()).then(|| {
        format!(
            "the counts of lost and at-risk files are not final: the masters are comparing the nodes' chunks \
             with the metadata; nodes left: {}",
            status.comparing_nodes
        )
    });
    let unreviewed = (!status.unreviewed_nodes.is_empty()).then(|| {
        format!(
            "files missing from the restored metadata may be on {}; orphans are kept until you review them \
             with cairn orphans list. Start those nodes, recover the files with cairn orphans adopt --all, and \
             permanently delete the rest with cairn orphans delete --yes",
            status.unreviewed_nodes.join(", ")
        )
    });
    let clients = (status.refuses_clients && status.older_state.is_none()).then(|| {
        let advice = newer_masters_text(status).unwrap_or_else(|| {
            "start the masters with their latest data, or give up those changes with cairn master \
             accept-older-state --yes"
                .to_owned()
        });
        format!("the masters refuse clients that have seen changes which the metadata lacks; {advice}")
    });
    comparing.into_iter().chain(unreviewed).chain(clients)
}

/// Returns a sentence if all nodes share a host, or if the masters have no majority without one host.
pub(crate) fn host_limitation(status: &GetStatusResponse) -> Option<String> {
    let hosts: BTreeSet<&str> = status.nodes.iter().map(|node| node.host.as_str()).collect();
    if hosts.is_empty() {
        return None;
    }
    if hosts.len() == 1 {
        return Some("All nodes are on one host, so the cluster tolerates only the loss of disks".to_owned());
    }
    let mut voters: BTreeMap<&str, usize> = BTreeMap::new();
    for master in status.masters.iter().filter(|master| master.voter) {
        *voters.entry(master.address.rsplit_once(':')?.0).or_default() += 1;
    }
    let total: usize = voters.values().sum();
    let (host, _) = voters.into_iter().find(|(_, count)| 2 * count >= total)?;
    Some(format!("The masters have no majority without the host {host}, so its loss stops the cluster"))
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::{DiskRoom, GetStatusResponse, MasterStatus, NodeInfo};

    use super::{host_limitation, shortage, warnings};

    #[test]
    fn low_disk_space_warns_and_full_disk_reports_shortage() {
        let master = |number: u64| MasterStatus {
            name: format!("master-{number}"),
            room: Some(DiskRoom {
                dir: "/d".to_owned(),
                free_bytes: number * (50 << 20),
                floor_bytes: 64 << 20,
                warning_bytes: 128 << 20,
                ..DiskRoom::default()
            }),
            ..MasterStatus::default()
        };
        let unreported = MasterStatus { name: "master-4".to_owned(), ..MasterStatus::default() };
        let found = warnings(&[master(3), master(2), unreported]);
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with("master-2 has 100.0 MiB free on /d; new data is refused"), "{found:?}");

        let status =
            |shortage: &str| GetStatusResponse { shortage: shortage.to_owned(), ..GetStatusResponse::default() };
        assert_eq!(shortage(&status("")), None);
        assert!(shortage(&status("master-1 is full")).unwrap().contains("master-1 is full; delete files"));
    }

    fn limitation(nodes: &str, masters: &str) -> Option<String> {
        let node = |host: char| NodeInfo { host: host.to_string(), ..NodeInfo::default() };
        let master = |host| MasterStatus { address: format!("{host}:7001"), voter: true, ..MasterStatus::default() };
        let (nodes, masters) = (nodes.chars().map(node).collect(), masters.chars().map(master).collect());
        host_limitation(&GetStatusResponse { nodes, masters, ..GetStatusResponse::default() })
    }

    #[test]
    fn limitation_names_the_indispensable_host() {
        assert!(limitation("aaa", "aaa").unwrap().ends_with("only the loss of disks"));
        assert!(limitation("abc", "abb").unwrap().contains("without the host b"));
        assert_eq!((limitation("abc", "abc"), limitation("", "a")), (None, None));
    }
}
