//! Explains why a cluster cannot tolerate the loss of a host.

use std::collections::{BTreeMap, BTreeSet};

use cairn_proto::wire::GetStatusResponse;

/// Returns a sentence if all nodes share a host, or if the masters have no majority without one host.
pub(super) fn host_limitation(status: &GetStatusResponse) -> Option<String> {
    let hosts: BTreeSet<&str> = status.nodes.iter().map(|node| node.host.as_str()).collect();
    // Earlier releases report no hosts.
    if hosts.first().is_none_or(|host| host.is_empty()) {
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
    use cairn_proto::wire::{GetStatusResponse, MasterStatus, NodeInfo};

    use super::host_limitation;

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
