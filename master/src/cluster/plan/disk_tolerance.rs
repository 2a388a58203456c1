//! Restates the tolerance in physical disks, each of which may have several nodes and masters, even of several hosts.

use std::collections::{BTreeMap, BTreeSet};

use cairn_proto::records::Pool;
use cairn_proto::wire::{DiskTolerance, GetStatusResponse, PoolStatus, Tolerance};

use super::machines::{DriveId, SharedMachines};
use super::server_disks::{DRIVE_LABEL, ServerDisk, disks_by_host, host_in, is_server_master};
use crate::cluster::scheduler::ChunkCounts;
use crate::state::totals::Spread;

/// The nodes and the number of voters on one physical disk.
#[derive(Default)]
struct Drive<'a> {
    nodes: Vec<&'a str>,
    voters: usize,
}

/// Returns the failures of disks that the files of `pool` survive, if its tolerance in nodes is known.
pub(super) fn pool_disk_tolerance(status: &GetStatusResponse, pool: &PoolStatus) -> Option<DiskTolerance> {
    let nodes = status.nodes.iter().filter(|node| Pool::from_wire(&node.pool) == Pool::from_wire(&pool.name));
    let (nodes, masters) = (nodes.cloned().collect(), status.masters.clone());
    let own = GetStatusResponse { nodes, masters, default_layout: pool.layout, ..GetStatusResponse::default() };
    Some(disk_tolerance(&own, pool.node_tolerance.as_ref()?))
}

/// Returns the failures of disks that everything survives, given the `tolerance` in nodes and masters.
pub(super) fn disk_tolerance(status: &GetStatusResponse, tolerance: &Tolerance) -> DiskTolerance {
    let listed = ServerDisk::all(status);
    let machines = SharedMachines::of(&listed);
    let drives = drives(status, &listed, &machines);
    let shared: Vec<&Drive<'_>> = drives.iter().filter(|drive| drive.nodes.len() > 1).collect();
    let (spare_nodes, spare_masters) = (tolerance.nodes as usize, tolerance.masters as usize);
    // A drive of one host is within one domain of each level.
    let is_within_domains = !tolerance.domains.is_empty() && machines.all.iter().all(|it| !it.has_shared_drive);
    let for_files = Spread::tolerated_domains(drives.iter().map(|drive| drive.nodes.len()).collect(), spare_nodes)
        .max(usize::from(spare_nodes > 0 && is_within_domains));
    let with_masters =
        Spread::tolerated_domains(drives.iter().map(|drive| drive.voters).collect(), spare_masters).min(spare_masters);
    let disks = for_files.min(with_masters + drives.iter().filter(|drive| drive.voters == 0).count());
    let mut domains = tolerance.domains.clone();
    // The placement treats the hosts of one machine as separate domains.
    domains.retain(|domain| {
        for_files > 0 && machines.all.is_empty() && (shared.is_empty() || domain.label != DRIVE_LABEL)
    });

    let layout = ChunkCounts::from(status.default_layout.unwrap_or_default());
    let hosts: Vec<usize> = disks_by_host(status).into_values().collect();
    let lost_nodes: usize = drives.iter().take(disks).map(|drive| drive.nodes.len()).sum();
    let stops_writes = (disks > 0 && hosts.iter().sum::<usize>() <= layout.data + lost_nodes)
        || !(domains.is_empty() || layout.is_writable_without_a_host(&hosts));
    let is_endangered = (for_files == 0 && spare_nodes > 0) || (with_masters == 0 && spare_masters > 0);
    let endangering = shared.iter().filter(|_| is_endangered).flat_map(|drive| &drive.nodes);
    let narrow = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    DiskTolerance {
        disks: narrow(disks),
        masters: narrow(with_masters.min(disks)),
        keeps_files: for_files > 0,
        domains,
        stops_writes,
        essential_host: essential_host(status).unwrap_or_default().to_owned(),
        hosts: narrow(hosts.len()),
        has_shared_drives: !shared.is_empty(),
        endangering_nodes: endangering.map(|name| (*name).to_owned()).collect(),
        unidentified_hosts: unidentified_hosts(&listed, &machines),
        shared_machines: machines.all,
    }
}

/// Returns all drives, those with the most nodes first. A separately run node counts as one.
fn drives<'a>(
    status: &'a GetStatusResponse,
    listed: &[ServerDisk<'a>],
    machines: &SharedMachines<'a>,
) -> Vec<Drive<'a>> {
    let mut drives = BTreeMap::<_, Drive<'a>>::new();
    for disk in listed {
        let drive = drives.entry(machines.drive_of(disk)).or_default();
        drive.nodes.push(&disk.node.name);
        drive.voters += status.masters.iter().filter(|master| master.voter && disk.holds(master)).count();
    }
    let separate = status.nodes.iter().filter(|node| ServerDisk::of(node).is_none());
    let separate = separate.map(|node| Drive { nodes: vec![&node.name], voters: 0 });
    let mut drives: Vec<Drive<'a>> = drives.into_values().chain(separate).collect();
    drives.sort_by_key(|drive| std::cmp::Reverse(drive.nodes.len()));
    drives
}

/// Returns the host that has a majority of several masters, if any.
fn essential_host(status: &GetStatusResponse) -> Option<&str> {
    let hosts: Vec<&str> = status.masters.iter().filter(|it| it.voter).map(|it| host_in(&it.address)).collect();
    let has_majority = |host: &&str| 2 * hosts.iter().filter(|other| *other == host).count() > hosts.len();
    // Only servers spell each host in one way.
    hosts.iter().copied().find(has_majority).filter(|_| hosts.len() > 1 && status.masters.iter().all(is_server_master))
}

/// Returns the hosts on which disks that count separately may be on one drive.
fn unidentified_hosts<'a>(listed: &[ServerDisk<'a>], machines: &SharedMachines<'a>) -> Vec<String> {
    let mut drives = BTreeMap::<&str, BTreeSet<DriveId<'a>>>::new();
    for disk in listed {
        drives.entry(machines.machine_of(disk.host)).or_default().insert(machines.drive_of(disk));
    }
    let unknown = listed.iter().filter(|disk| disk.node.disk.as_ref().is_none_or(|disk| !disk.is_drive_known));
    let hosts: BTreeSet<&str> = unknown.map(|disk| disk.host).collect();
    hosts.into_iter().filter(|host| drives[machines.machine_of(host)].len() > 1).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::{DiskInfo, DiskTolerance, GetStatusResponse, Layout, Tolerance, ToleratedDomain};

    use super::disk_tolerance;
    use crate::cluster::plan::testing::cluster;

    /// Returns the result for two code chunks and three masters. The files also survive one domain of `level`.
    fn judge(status: GetStatusResponse, level: Option<&str>) -> DiskTolerance {
        let domain = level.map(|label| ToleratedDomain { label: label.to_owned(), includes_masters: false });
        let tolerance = Tolerance { nodes: 2, masters: 1, domains: Vec::from_iter(domain), ..Tolerance::default() };
        let default_layout = Some(Layout { data: 1, code: 2, ..Layout::default() });
        disk_tolerance(&GetStatusResponse { default_layout, ..status }, &tolerance)
    }

    #[test]
    fn nodes_and_masters_of_one_drive_fail_together() {
        for (disks, level, expected) in [
            ("a1* a2* a3* a4", None, (2, 1, true, 0)),
            ("a1* a2* a3*", None, (1, 1, true, 0)),
            ("a1* a2*= a3*= a4=", None, (0, 0, false, 4)),
            ("a1* a2*= a3*", Some("drive"), (0, 0, true, 2)),
            ("a1* a2= a3* a4* a5 a6", Some("drive"), (1, 1, true, 0)),
            ("a1* a2*= a3 b1* b2=", Some("host"), (1, 0, true, 4)),
            ("a1* a2= a3= b1* b2= c1*", Some("host"), (1, 1, true, 0)),
        ] {
            let found = judge(cluster(disks), level);
            let figures = (found.disks, found.masters, found.keeps_files, found.endangering_nodes.len());
            assert_eq!(figures, expected, "{disks}");
            assert_eq!(found.domains.len(), usize::from(level == Some("host")), "{disks}");
        }
    }

    #[test]
    fn drives_are_compared_only_within_a_machine() {
        // Each word has the machine and the drives of a host's only disk. All have the same serial number.
        for (hosts, expected) in [
            ("1x 2x 3x", (1, 1, 0)),
            ("-x -x -x", (1, 1, 0)),
            ("1x 1y 1z", (1, 0, 1)),
            ("1x 1x 1x", (0, 0, 1)),
            ("1x 1y 1xy", (0, 0, 1)),
            ("1x 1y 2x", (1, 0, 1)),
        ] {
            let mut status = cluster("a1* b1* c1*");
            for (node, word) in status.nodes.iter_mut().zip(hosts.split(' ')) {
                let (machine, storage) = (word[..1].replace('-', ""), word[1..].chars().map(String::from).collect());
                let serial = "S".to_owned();
                node.disk = Some(DiskInfo { number: 1, drive: 1, serial, machine, storage, ..DiskInfo::default() });
            }
            let found = judge(status, Some("host"));
            assert_eq!((found.disks, found.domains.len(), found.shared_machines.len()), expected, "{hosts}");
        }
    }

    #[test]
    fn host_with_most_masters_is_named() {
        assert_eq!(judge(cluster("a1* a2* b1*"), Some("host")).essential_host, "a");
        assert_eq!(judge(cluster("a1* b1* c1*"), Some("host")).essential_host, "");
    }

    #[test]
    fn unknown_drive_matters_only_beside_another_disk() {
        let mut status = cluster("a1* a2 b1* b2 c1*");
        for (number, node) in (1..).zip(&mut status.nodes[..2]) {
            node.disk = Some(DiskInfo { number, drive: number, is_drive_known: true, ..DiskInfo::default() });
        }
        assert_eq!(judge(status, None).unidentified_hosts, ["b"]);
    }
}
