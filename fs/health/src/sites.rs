//! Finds the sites and racks whose loss stops the cluster, because they have too many of the masters.

use std::collections::{BTreeMap, BTreeSet};

use cairn_proto::wire::{GetStatusResponse, Label, NodeInfo};
use cairn_report::escape;
use serde::Serialize;

/// A failure domain, wider than a host, without which the masters have no majority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct EssentialDomain {
    /// The key of the locality label, such as `dc`.
    pub level: String,
    /// The value of that label.
    pub name: String,
    /// The number of voting masters in the domain.
    pub masters: usize,
    /// The sentence that the status prints.
    pub message: String,
}

/// Returns the essential domains, widest first. A level with a single domain has none.
///
/// Masters have no labels. Each is in the domain of the nodes at its address, if those agree.
pub(crate) fn essential_domains(status: &GetStatusResponse) -> Vec<EssentialDomain> {
    let voters: Vec<&str> = status.masters.iter().filter(|it| it.voter).map(|it| host(&it.address)).collect();
    let depth = status.nodes.iter().map(|node| node.locality.len()).max().unwrap_or(0);
    let mut essential = Vec::new();
    for level in 0..depth {
        let domains_at = |wanted: Option<&str>| -> BTreeSet<Vec<(&str, &str)>> {
            let nodes = status.nodes.iter().filter(|node| wanted.is_none_or(|wanted| host(&node.address) == wanted));
            nodes.map(|node| domain(node, level)).collect()
        };
        if domains_at(None).len() < 2 {
            continue;
        }
        let mut counts = BTreeMap::<_, usize>::new();
        for domains in voters.iter().map(|voter| domains_at(Some(voter))).filter(|domains| domains.len() == 1) {
            *counts.entry(domains.into_iter().flatten().collect::<Vec<_>>()).or_default() += 1;
        }
        for (labels, masters) in counts.into_iter().filter(|(_, masters)| 2 * masters >= voters.len()) {
            let Some((key, name)) = labels.get(level).filter(|(key, _)| *key != "host") else { continue };
            let message = format!(
                "Losing the {key} {name} stops the cluster and makes every file unreadable, because the masters have \
                 no majority without it"
            );
            let (level, name, message) = ((*key).to_owned(), (*name).to_owned(), escape(&message, &[]).into_owned());
            essential.push(EssentialDomain { level, name, masters, message });
        }
    }
    essential
}

fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// Returns the labels that identify the node's domain at `level`.
fn domain(node: &NodeInfo, level: usize) -> Vec<(&str, &str)> {
    node.locality.iter().take(level + 1).map(|Label { key, value }| (key.as_str(), value.as_str())).collect()
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::MasterStatus;

    use super::{GetStatusResponse, Label, NodeInfo, essential_domains};

    /// Returns the essential sites. Each node is a host and its site, and each master a host.
    fn essential(nodes: &str, masters: &str) -> Vec<String> {
        let node = |node: &str| NodeInfo {
            address: format!("{}:7011", &node[..1]),
            locality: vec![Label { key: "dc".to_owned(), value: node[1..].to_owned() }],
            ..NodeInfo::default()
        };
        let master = |host| MasterStatus { address: format!("{host}:7001"), voter: true, ..MasterStatus::default() };
        let (nodes, masters) = (nodes.split(' ').map(node).collect(), masters.chars().map(master).collect());
        let found = essential_domains(&GetStatusResponse { nodes, masters, ..GetStatusResponse::default() });
        found.into_iter().map(|domain| format!("{}={}: {}", domain.level, domain.name, domain.masters)).collect()
    }

    #[test]
    fn site_is_essential_if_the_others_have_no_majority() {
        assert_eq!(essential("a1 b1 c1 d2", "abc"), ["dc=1: 3"]);
        assert_eq!(essential("a1 b2 c2", "abc"), ["dc=2: 2"]);
        assert!(essential("a1 b2 c3", "abc").is_empty());
        assert!(essential("a1 b1 c1", "abc").is_empty(), "one site promises nothing");
        assert!(essential("a1 a2 a3", "aaa").is_empty(), "the site of these masters is unknown");
    }
}
