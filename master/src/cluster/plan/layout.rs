//! The choice of the default layout for the hosts and disks in a status.

use std::collections::BTreeMap;

use cairn_proto::wire;

use super::server_disks::{ServerDisk, disks_by_host};
use crate::cluster::scheduler::ChunkCounts;

/// Returns the number of the default pool's staying disks on each host, or on each drive if a server has all of them.
pub(super) fn failure_domains(status: &wire::GetStatusResponse) -> Vec<usize> {
    let nodes = status.nodes.iter().filter(|node| node.pool.is_empty()).cloned().collect();
    let status = &wire::GetStatusResponse { nodes, ..wire::GetStatusResponse::default() };
    let hosts: Vec<usize> = disks_by_host(status).into_values().collect();
    let mut drives = BTreeMap::<u16, usize>::new();
    for disk in ServerDisk::all(status).iter().filter(|disk| !disk.is_leaving()) {
        *drives.entry(disk.drive).or_default() += 1;
    }
    if hosts == [drives.values().sum::<usize>()] { drives.into_values().collect() } else { hosts }
}

impl ChunkCounts {
    /// Returns the layout that fits the registered disks of the default pool.
    pub fn fitting_cluster(status: &wire::GetStatusResponse) -> Self {
        Self::fitting(&failure_domains(status))
    }
}

#[cfg(test)]
mod tests {
    use super::ChunkCounts;
    use crate::cluster::plan::testing::cluster;

    #[test]
    fn layouts_are_those_of_the_operating_guide() {
        let table = ["1+0 1+1 1+2 2+2 4+2", "1+1 1+2 2+2 2+2 2+2", "1+2 3+2 4+2 4+2 4+2", "2+2 4+2 4+2 4+2 4+2"];
        for (row, hosts) in table.into_iter().zip(1..) {
            let chosen = [1, 2, 3, 4, 6].map(|disks| ChunkCounts::fitting(&vec![disks; hosts]).to_string());
            assert_eq!(chosen.join(" "), row, "{hosts} hosts");
        }
    }

    #[test]
    fn layout_of_one_host_survives_the_loss_of_a_shared_drive() {
        let fitting = |disks| ChunkCounts::fitting_cluster(&cluster(disks)).to_string();
        assert_eq!(fitting("a1 a2 a3 a4 a5 a6"), "4+2");
        assert_eq!(fitting("a1 a2= a3= a4 a5 a6"), "2+2");
        assert_eq!(fitting("a1 a2= a3= a4="), "2+2", "no layout survives the loss of the only drive");
    }

    proptest::proptest! {
        #[test]
        fn any_of_three_or_more_unequal_hosts_may_fail(disks in proptest::collection::vec(1..9_usize, 3..9)) {
            let layout = ChunkCounts::fitting(&disks);
            assert!(layout.code == 2 && layout.is_readable_without_a_host(&disks));
            assert!(disks.iter().all(|lost| disks.iter().sum::<usize>() - lost > layout.data));
        }
    }
}
