//! The nodes and failure domains by which the tolerance and the free space are judged.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cairn_proto::records::Pool;
use cairn_proto::wire::{self, NodeState};

use crate::cluster::nodes::Nodes;
use crate::cluster::scheduler::Candidate;
use crate::state::host::{HOST_LABEL, host_of, host_of_address};

/// The nodes that are meant to stay in the cluster. Those that are down count, so an outage changes no goal.
#[derive(Debug)]
pub(crate) struct Hardware {
    /// The space of a node that has not reported to this master is unlimited.
    pub nodes: Vec<Candidate>,
    /// The host in the address of each node.
    address_hosts: Vec<String>,
    /// The position and the label key of each level with several domains, widest first.
    pub(super) levels: Vec<(usize, String)>,
}

impl Hardware {
    pub(crate) fn of(table: &Nodes) -> Self {
        let mut members = table.members_with_state();
        members.retain(|(member, _)| !matches!(member.node.intended_state, NodeState::Draining | NodeState::Removed));
        // A replaced node has the address of its successor.
        members.sort_by_cached_key(|(member, state)| (member.node.address.clone(), *state != NodeState::Active));
        members.dedup_by(|(one, _), (other, _)| one.node.address == other.node.address);
        let mut writable: HashMap<_, _> = table.candidates().0.into_iter().map(|node| (node.node, node)).collect();
        let nodes = members.iter().map(|(member, state)| {
            writable.remove(&member.node.id).unwrap_or_else(|| {
                let reported = member.health.stats().map(|_| member.capacity_and_free_space());
                let (limit_bytes, free_bytes) = reported.unwrap_or((u64::MAX, u64::MAX));
                let free_bytes = if *state == NodeState::ReadOnly { 0 } else { free_bytes };
                Candidate { free_bytes, limit_bytes, ..member.existing_holder() }
            })
        });
        let nodes: Vec<Candidate> = nodes.collect();
        let hosts: BTreeSet<String> = members.iter().map(|(member, _)| host_of(&member.node)).collect();
        let address_hosts = members.iter().map(|(member, _)| host_of_address(&member.node.address)).collect();
        Self { levels: divided_levels(&nodes, hosts.len()), nodes, address_hosts }
    }

    pub(crate) fn nodes_in(&self, pool: Pool) -> Vec<Candidate> {
        self.nodes.iter().filter(|node| node.pool == pool).cloned().collect()
    }

    /// Returns the largest number of `masters` that one domain of a level may hold.
    ///
    /// Masters have no labels. Each is in the domains of the nodes at its address, or else in an unknown rack.
    pub(super) fn most_masters(&self, masters: &[&wire::MasterStatus], level: usize, label: &str) -> usize {
        let (mut by_host, mut by_domain, mut unknown) = (BTreeMap::new(), BTreeMap::new(), 0);
        for host in masters.iter().map(|master| host_of_address(&master.address)) {
            let neighbours = self.nodes.iter().zip(&self.address_hosts).filter(|(_, own)| **own == host);
            let domains: BTreeSet<_> = neighbours.map(|(node, _)| node.domain(level)).collect();
            unknown += usize::from(domains.is_empty() && label != HOST_LABEL);
            for domain in domains {
                *by_domain.entry(domain).or_insert(0) += 1;
            }
            *by_host.entry(host).or_insert(0) += 1;
        }
        by_host.into_values().fold(by_domain.into_values().max().unwrap_or(0) + unknown, usize::max)
    }
}

fn divided_levels(nodes: &[Candidate], hosts: usize) -> Vec<(usize, String)> {
    let label = |level: usize| Some((level, nodes.iter().find_map(|node| node.locality.get(level))?.0.clone()));
    let mut levels: Vec<_> = (0..usize::MAX).map_while(label).collect();
    levels.retain(|(level, label)| {
        let domains = nodes.iter().map(|node| node.domain(*level)).collect::<BTreeSet<_>>().len();
        // One host that is labelled as several racks must not count as several hosts.
        domains > 1 && (label != HOST_LABEL || domains == hosts)
    });
    levels.dedup_by(|(_, one), (_, other)| one == other);
    levels
}
