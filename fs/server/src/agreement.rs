//! Decides from the other hosts' greetings whether this host may start.

use cairn_master::plan::ChunkCounts;

use crate::failure::ServerFailure;
use crate::greeting::Greeting;

/// The next step of a starting host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Start {
    /// The host has started before, and needs no other host.
    Resume,
    /// All hosts are new and agree. The layout fits their disks.
    Create(ChunkCounts),
    /// The host is new, and the cluster exists.
    Join,
    /// The host is new, and a host that has not responded may belong to a cluster.
    Wait,
}

/// Compares this host with the `peers` that responded. `former_name` is its entry at its previous start.
pub(crate) fn decide(own: &Greeting, former_name: Option<&str>, peers: &[Greeting]) -> Result<Start, ServerFailure> {
    let members: Vec<&Greeting> = peers.iter().filter(|peer| peer.cluster.is_some()).collect();
    check_cluster(own, &members)?;
    // Another host's mistake must not prevent a reboot.
    if former_name != Some(own.host.as_str()) && peers.iter().any(|peer| peer.host == own.host) {
        let why = format!("another server also runs as host {}; correct --host, or stop that server", own.host);
        return Err(ServerFailure::Hosts(why));
    }
    if former_name.is_some() {
        return Ok(Start::Resume);
    }
    if !members.is_empty() || own.cluster.is_some() {
        return Ok(Start::Join);
    }
    check_lists(own, peers)?;
    if let Some(Greeting { host, .. }) = peers.iter().find(|peer| peer.layout != own.layout) {
        let why = format!("host {host} disagrees about the layout; pass the same --layout on every host, or none");
        return Err(ServerFailure::Hosts(why));
    }
    if peers.len() + 1 < own.hosts.all().len() {
        return Ok(Start::Wait);
    }
    let in_default_pool = peers.iter().chain([own]).map(|host| host.disks.saturating_sub(host.pooled_disks));
    let disks: Vec<usize> = in_default_pool.filter(|count| *count > 0).map(usize::from).collect();
    let place = if peers.iter().chain([own]).any(|host| host.pooled_disks > 0) { "default pool" } else { "cluster" };
    let total: usize = disks.iter().sum();
    match own.layout {
        _ if total == 0 => Err(ServerFailure::Settings(
            "every disk is in a named pool, but files without a rule need the default pool; omit --pool (pool, pools) \
             for some disks"
                .to_owned(),
        )),
        Some(layout) if layout.data + layout.code > total => Err(ServerFailure::Settings(format!(
            "layout {layout} needs one disk per chunk, but the {place} has {total}; add disks, or omit --layout"
        ))),
        _ => Ok(Start::Create(ChunkCounts::fitting(&disks))),
    }
}

/// Fails if other hosts belong to a cluster, but none to this host's.
fn check_cluster(own: &Greeting, members: &[&Greeting]) -> Result<(), ServerFailure> {
    match (&own.cluster, members.first()) {
        (Some(ours), Some(Greeting { host, cluster: Some(theirs), .. }))
            if members.iter().all(|peer| peer.cluster != own.cluster) =>
        {
            Err(ServerFailure::Hosts(format!(
                "the disks belong to another cluster ({ours}) than host {host} ({theirs}); correct the list of hosts, \
                 or mount the right disks"
            )))
        }
        _ => Ok(()),
    }
}

/// Fails unless all lists are equal, because the positions in the list determine the masters of a new cluster.
fn check_lists(own: &Greeting, peers: &[Greeting]) -> Result<(), ServerFailure> {
    match peers.iter().find(|peer| peer.hosts != own.hosts) {
        Some(Greeting { host, hosts, .. }) => Err(ServerFailure::Hosts(format!(
            "host {host} disagrees about the list of hosts: it has {hosts}, and this host has {}; pass the same \
             --hosts, in the same order, on every host",
            own.hosts
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::{Greeting, Start, decide};

    fn host(name: &str, hosts: &str, cluster: Option<&str>) -> Greeting {
        let (hosts, cluster) = (hosts.parse().unwrap(), cluster.map(str::to_owned));
        Greeting { id: name.to_owned(), host: name.to_owned(), hosts, cluster, disks: 4, pooled_disks: 0, layout: None }
    }

    #[test]
    fn new_cluster_needs_all_hosts_with_equal_lists() {
        let [own, peers @ ..] = ["a", "b", "c"].map(|name| host(name, "a,b,c", None));
        assert_eq!(decide(&own, None, &peers[..1]), Ok(Start::Wait));
        assert_eq!(decide(&own, None, &peers), Ok(Start::Create("4+2".parse().unwrap())));
        for list in ["a,b", "b,a,c", "a,b,c,d"] {
            assert!(decide(&own, None, &[host("b", list, None)]).is_err(), "{list}");
        }
    }

    #[test]
    fn layout_of_a_new_cluster_fits_the_default_pool() {
        let start = |pooled: [u8; 3]| {
            let hosts = ["a", "b", "c"].into_iter().zip(pooled);
            let hosts: Vec<_> =
                hosts.map(|(name, pooled_disks)| Greeting { pooled_disks, ..host(name, "a,b,c", None) }).collect();
            decide(&hosts[0], None, &hosts[1..])
        };
        assert_eq!(start([2, 2, 2]), Ok(Start::Create("3+2".parse().unwrap())));
        assert_eq!(start([0, 4, 4]), Ok(Start::Create("2+2".parse().unwrap())));
        start([4, 4, 4]).unwrap_err();
    }

    #[test]
    fn new_host_joins_with_any_list_but_needs_an_unused_name() {
        let peers = [host("a", "a,b,c", Some("x"))];
        assert_eq!(decide(&host("d", "d,a", None), None, &peers), Ok(Start::Join));
        assert!(decide(&host("a", "a,b,d", None), None, &peers).is_err());
    }

    #[test]
    fn reboot_is_refused_only_among_hosts_of_another_cluster() {
        let own = host("a", "a,b,c", Some("x"));
        let reboot = |peers: &[Greeting]| decide(&own, Some("a"), peers);
        assert_eq!(reboot(&[]), Ok(Start::Resume));
        assert_eq!(reboot(&[host("b", "b,a", Some("y")), host("c", "a,b,c", Some("x"))]), Ok(Start::Resume));
        assert!(reboot(&[host("b", "a,b,c", Some("y"))]).is_err());
    }
}
