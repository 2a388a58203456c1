//! The hosts of the cluster, which the masters know from the addresses of the nodes.
//!
//! The configured list only has to lead to the cluster once. After that, each server follows the masters, and keeps
//! the result in its labels, so that it finds them again after all listed hosts are gone.

use std::collections::BTreeSet;

use cairn_master::plan::ServerDisk;
use cairn_proto::wire::GetStatusResponse;
use serde::{Deserialize, Serialize};

use crate::host_list::{HostList, parse_host};

/// The differences between the configured list and the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Members {
    /// The hosts that have nodes.
    pub(crate) registered: BTreeSet<String>,
    /// The listed hosts that had nodes, and were then retired or renamed.
    pub(crate) departed: BTreeSet<String>,
}

/// Returns the hosts on which `cairn server` runs nodes.
pub(crate) fn hosts_in(status: &GetStatusResponse) -> BTreeSet<String> {
    // A separately run node can look like a server's, and have an address that no list accepts.
    ServerDisk::all(status).iter().filter_map(|disk| parse_host(disk.host).ok()).collect()
}

impl Members {
    /// Returns the members once the masters have reported the `registered` hosts.
    pub(crate) fn after(&self, registered: BTreeSet<String>, listed: &HostList) -> Self {
        let was_known = |host: &&String| self.registered.contains(*host) || self.departed.contains(*host);
        let departed = listed.all().iter().filter(was_known).filter(|host| !registered.contains(*host));
        Self { departed: departed.cloned().collect(), registered }
    }

    /// Returns the members for a start with the list `listed`, after a start as `former_name` with the list `former`.
    /// A changed list replaces them, unless it names only this host, or differs only in this host's entry.
    pub(crate) fn carried_over(&self, former_name: &str, former: &HostList, listed: &HostList) -> Self {
        if former == listed {
            return self.clone();
        }
        let is_renamed = listed.all().iter().any(|new| former.renamed(former_name, new) == *listed);
        if !is_renamed && listed.all().len() > 1 {
            return Self::default();
        }
        let others = self.registered.iter().filter(|host| *host != former_name);
        let departed = self.departed.iter().filter(|host| is_renamed && *host != former_name);
        Self { registered: others.cloned().collect(), departed: departed.cloned().collect() }
    }

    /// Returns the listed hosts that have not departed, in their order, and then the others. Includes `own`.
    pub(crate) fn hosts(&self, listed: &HostList, own: &str) -> HostList {
        let staying = listed.all().iter().filter(|host| *host == own || !self.departed.contains(*host));
        HostList::of_valid(staying.chain(self.registered.iter().filter(|host| !listed.all().contains(host))))
    }
}

#[cfg(test)]
mod tests {
    use super::{HostList, Members};

    fn list(text: &str) -> HostList {
        text.parse().unwrap()
    }

    fn after(members: &Members, registered: &str) -> Members {
        members.after(list(registered).all().iter().cloned().collect(), &list("c,a,b"))
    }

    #[test]
    fn hosts_follow_the_cluster_and_await_those_that_have_not_started() {
        let mut members = Members::default();
        for (registered, hosts) in [("a", "c,a,b"), ("a,c,d", "c,a,b,d"), ("b,d", "a,b,d"), ("b", "a,b"), ("c", "c,a")]
        {
            members = after(&members, registered);
            assert_eq!(members.hosts(&list("c,a,b"), "a"), list(hosts), "{registered}");
        }
    }

    #[test]
    fn changed_list_replaces_the_members_unless_it_is_only_about_this_host() {
        let members = after(&after(&Members::default(), "a,c"), "a,b,d");
        for (listed, own, hosts) in
            [("c,a,b", "a", "a,b,d"), ("x,y,c", "x", "x,y,c"), ("x", "x", "x,b,d"), ("c,x,b", "x", "x,b,d")]
        {
            let carried = members.carried_over("a", &list("c,a,b"), &list(listed));
            assert_eq!(carried.hosts(&list(listed), own), list(hosts));
        }
    }
}
