//! The links between hosts that do not work, as placement and repair need them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::state::host::host_of_address;

/// The nodes that other hosts cannot reach, although they respond to the elected master.
#[derive(Debug, Default)]
pub(crate) struct CutLinks {
    /// The addresses that each host cannot reach.
    unreachable: BTreeMap<String, BTreeSet<String>>,
    /// Hosts without which no cut link remains.
    avoided: BTreeSet<String>,
}

/// The latest [`CutLinks`].
#[derive(Debug, Default)]
pub(crate) struct KnownCutLinks(Mutex<Arc<CutLinks>>);

impl KnownCutLinks {
    pub(crate) fn get(&self) -> Arc<CutLinks> {
        Arc::clone(&self.0.lock())
    }

    /// Sets the links, each a host and the address of a node that it cannot reach.
    pub(crate) fn replace(&self, links: impl IntoIterator<Item = (String, String)>) {
        *self.0.lock() = Arc::new(CutLinks::new(links));
    }
}

impl CutLinks {
    fn new(links: impl IntoIterator<Item = (String, String)>) -> Self {
        let (mut cut, mut pairs) = (Self::default(), BTreeSet::new());
        for (host, address) in links {
            pairs.insert([host.clone(), host_of_address(&address)]);
            cut.unreachable.entry(host).or_default().insert(address);
        }
        // Avoiding one end of each link is enough. The host with the most cut links is the likeliest cause.
        loop {
            let mut counts = BTreeMap::<&String, usize>::new();
            pairs.iter().flatten().for_each(|host| *counts.entry(host).or_default() += 1);
            let Some(host) = counts.into_iter().max_by_key(|(_, count)| *count).map(|(host, _)| host.clone()) else {
                return cut;
            };
            pairs.retain(|pair| !pair.contains(&host));
            cut.avoided.insert(host);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.unreachable.is_empty()
    }

    /// Returns false if the node at the address `from` is known not to reach the one at `to`.
    pub(crate) fn reaches(&self, from: &str, to: &str) -> bool {
        self.is_empty() || self.unreachable.get(&host_of_address(from)).is_none_or(|cut| !cut.contains(to))
    }

    /// Returns true if new chunks should not go to the node at `address`, so that no segment spans a cut link.
    pub(crate) fn avoids(&self, address: &str) -> bool {
        !self.is_empty() && self.avoided.contains(&host_of_address(address))
    }
}

#[cfg(test)]
mod tests {
    use super::CutLinks;

    #[test]
    fn only_the_host_that_the_others_cannot_reach_is_avoided() {
        let links = [("b", "a:1"), ("c", "a:1"), ("a", "b:1")];
        let cut = CutLinks::new(links.map(|(host, address)| (host.to_owned(), address.to_owned())));
        assert_eq!(["a:2", "b:1", "c:1"].map(|address| cut.avoids(address)), [true, false, false]);
        assert!(!cut.reaches("c:2", "a:1") && cut.reaches("c:2", "a:2") && cut.reaches("a:1", "c:1"));
    }
}
