//! Selects the disks that hold backups.

use std::cmp::Reverse;

use cairn_proto::wire::{GetStatusResponse, NodeInfo, NodeState};

use super::server_disks::ServerDisk;

/// Number of copies unless the files survive the loss of as many disks.
const MIN_COPIES: u32 = 3;

/// Returns the names of the nodes whose disks hold backups: one more than may fail, in different failure domains as
/// far as possible. Within that rule, disks that may sleep come last.
pub(super) fn holders(status: &GetStatusResponse) -> Vec<&str> {
    let copies = status.default_layout.map_or(0, |layout| layout.code + 1).max(MIN_COPIES);
    let mut candidates: Vec<&NodeInfo> = status.nodes.iter().filter(|node| can_hold(node)).collect();
    let mut chosen = Vec::new();
    for _ in 0..copies {
        // The masters prefer the first disks.
        let best = candidates
            .iter()
            .copied()
            .min_by_key(|node| (neighbors(node, &chosen), node.disk_probe_age_s.is_some(), Reverse(&node.name)));
        let Some(best) = best else { break };
        candidates.retain(|node| node.name != best.name);
        chosen.push(best);
    }
    chosen.into_iter().map(|node| node.name.as_str()).collect()
}

fn can_hold(node: &NodeInfo) -> bool {
    let is_up = node.state() != NodeState::Dead && node.offline_devices.is_empty();
    is_up && ServerDisk::of(node).is_some_and(|disk| !disk.is_retiring())
}

/// Counts the `chosen` nodes in each failure domain of `node`, widest first, up to the first domain without any.
fn neighbors(node: &NodeInfo, chosen: &[&NodeInfo]) -> Vec<usize> {
    let count = |depth| chosen.iter().filter(|other| other.locality.starts_with(&node.locality[..depth])).count();
    (1..=node.locality.len()).map(count).take_while(|count| *count > 0).collect()
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::{Label, Layout};

    use super::{GetStatusResponse, NodeInfo, NodeState, holders};

    /// Builds a cluster from the rack, the name and the number of disks of each host.
    fn cluster(hosts: &[(&str, &str, u8)]) -> GetStatusResponse {
        let label = |key: &str, value: &str| Label { key: key.to_owned(), value: value.to_owned() };
        let nodes = hosts.iter().flat_map(|&(rack, host, disks)| {
            (1..=disks).map(move |disk| NodeInfo {
                name: format!("{host}-disk{disk}"),
                locality: vec![label("rack", rack), label("host", host)],
                ..NodeInfo::default()
            })
        });
        GetStatusResponse { nodes: nodes.collect(), ..GetStatusResponse::default() }
    }

    #[test]
    fn copies_are_spread_over_racks_and_hosts() {
        assert_eq!(holders(&cluster(&[("r", "a", 1)])), ["a-disk1"]);
        assert_eq!(holders(&cluster(&[("r", "a", 1), ("r", "b", 4)])), ["b-disk4", "a-disk1", "b-disk3"]);
        let racks = cluster(&[("r", "a", 2), ("s", "b", 2), ("s", "c", 2), ("s", "d", 2)]);
        assert_eq!(holders(&racks), ["d-disk2", "a-disk2", "c-disk2"]);
    }

    #[test]
    fn disks_that_may_sleep_come_last() {
        let mut status = cluster(&[("r", "a", 4), ("r", "b", 2)]);
        for node in &mut status.nodes[2..] {
            node.disk_probe_age_s = Some(0);
        }
        assert_eq!(holders(&status), ["a-disk2", "b-disk2", "a-disk1"]);
    }

    #[test]
    fn living_copies_outnumber_the_code_chunks() {
        let mut status = cluster(&[("r", "a", 9)]);
        status.default_layout = Some(Layout { code: 3, ..Layout::default() });
        status.nodes[7].set_state(NodeState::Dead);
        assert_eq!(holders(&status), ["a-disk9", "a-disk7", "a-disk6", "a-disk5"]);
    }
}
