//! The directory trees that were empty when this client created them, with the names that it has used there since.

use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use cairn_proto::records::{DELIMITER, Key};
use cairn_proto::wire;

/// Maximum number of trees. A further one replaces the oldest.
const TREES_LIMIT: usize = 8;
/// Maximum number of names per tree, which take about 1 MiB. A tree with more is dropped.
const NAMES_LIMIT: usize = 100_000;
/// Minimum time between two requests for the lease on one tree.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(125);

/// Knows which keys cannot exist in a tree while this client has a lease on it. Does no I/O. Times count from
/// the start of the host.
#[derive(Debug, Default)]
pub(crate) struct OwnTrees {
    trees: VecDeque<Tree>,
    last_id: u64,
    /// The leases of the requests that were sent until then have ended.
    recalled_at: Option<Duration>,
    hasher: RandomState,
}

#[derive(Debug)]
struct Tree {
    request: TreeRequest,
    /// The hashes of the keys that may exist, and of the directories above them. A collision only costs a lookup.
    names: HashSet<u64>,
    leased_until: Duration,
    next_renewal: Duration,
}

/// A request to register a tree or, with a ticket, to lease it.
#[derive(Debug, Clone)]
pub(crate) struct TreeRequest {
    id: u64,
    pub(crate) marker: Key,
    pub(crate) ticket: Option<wire::TreeTicket>,
}

impl Tree {
    fn contains(&self, key: &str) -> bool {
        key.strip_prefix(self.request.marker.as_str()).is_some_and(|rest| !rest.is_empty())
    }
}

impl OwnTrees {
    /// Returns the request to send, if any, because the file or the marker `key` is being created.
    pub(crate) fn plan(&mut self, key: &Key, now: Duration) -> Option<TreeRequest> {
        if let Some(tree) = self.trees.iter_mut().find(|tree| tree.contains(key.as_str())) {
            if tree.request.ticket.is_none() || now < tree.next_renewal {
                return None;
            }
            tree.next_renewal = now + RENEWAL_INTERVAL;
            return Some(tree.request.clone());
        }
        if !key.as_str().ends_with(DELIMITER) {
            return None;
        }
        self.forget(key);
        self.last_id += 1;
        let request = TreeRequest { id: self.last_id, marker: key.clone(), ticket: None };
        self.trees.truncate(TREES_LIMIT - 1);
        let tree = Tree { request: request.clone(), names: HashSet::new(), leased_until: now, next_renewal: now };
        self.trees.push_front(tree);
        Some(request)
    }

    /// Applies the response to a request that was sent at or after `sent`.
    pub(crate) fn apply(&mut self, request: &TreeRequest, response: &wire::LeaseTreeResponse, sent: Duration) {
        if response.ticket.is_none() {
            self.trees.retain(|tree| tree.request.id != request.id);
        } else if let Some(tree) = self.trees.iter_mut().find(|tree| tree.request.id == request.id) {
            tree.request.ticket = response.ticket;
            if self.recalled_at < Some(sent) {
                tree.leased_until = tree.leased_until.max(sent + Duration::from_millis(response.lease_ms.into()));
            }
        }
    }

    /// Ends all leases, including those of the requests in flight. The tickets of unchanged trees stay valid.
    pub(crate) fn end_leases(&mut self, now: Duration) {
        self.recalled_at = Some(now);
        for tree in &mut self.trees {
            (tree.leased_until, tree.next_renewal) = (Duration::ZERO, now);
        }
    }

    /// Returns true if `key` is in one of the trees, whether or not that is leased.
    pub(crate) fn contains(&self, key: &str) -> bool {
        self.trees.iter().any(|tree| tree.contains(key))
    }

    /// Records that `keys` may exist.
    pub(crate) fn note<'a>(&mut self, keys: impl IntoIterator<Item = &'a Key>) {
        for key in keys.into_iter().map(Key::as_str) {
            if let Some(tree) = self.trees.iter_mut().find(|tree| tree.contains(key)) {
                let directories = key.match_indices(DELIMITER).map(|(at, _)| &key[..=at]);
                tree.names.extend(directories.chain([key]).map(|name| self.hasher.hash_one(name)));
            }
        }
        self.trees.retain(|tree| tree.names.len() <= NAMES_LIMIT);
    }

    /// Drops the trees at, above and below `marker`.
    pub(crate) fn forget(&mut self, marker: &Key) {
        let marker = marker.as_str();
        self.trees.retain(|tree| !tree.contains(marker) && !tree.request.marker.as_str().starts_with(marker));
    }

    /// Returns whether the file or the directory `key` may exist, or `None` if no lease covers it.
    pub(crate) fn may_exist(&self, key: &str, now: Duration) -> Option<bool> {
        let tree = self.trees.iter().find(|tree| tree.contains(key) && now < tree.leased_until)?;
        Some(tree.names.contains(&self.hasher.hash_one(key)))
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Key, OwnTrees, wire};

    #[test]
    fn names_are_known_only_during_the_lease() {
        let (mut trees, now) = (OwnTrees::default(), Duration::ZERO);
        let key = |text: &str| Key::try_from(text).unwrap();
        let granted = |lease_ms| wire::LeaseTreeResponse {
            ticket: Some(wire::TreeTicket::default()),
            lease_ms,
            ..Default::default()
        };
        let registration = trees.plan(&key("a/"), now).unwrap();
        trees.note([&key("a/b/c")]);
        trees.apply(&registration, &granted(0), now);
        assert_eq!(trees.may_exist("a/x", now), None);
        let renewal = trees.plan(&key("a/x"), now).unwrap();
        trees.apply(&renewal, &granted(100), now);
        let known = ["a/", "a/b", "a/b/", "a/b/c"].map(|name| trees.may_exist(name, now));
        assert_eq!(known, [None, Some(false), Some(true), Some(true)]);
        assert_eq!(trees.may_exist("a/x", now + Duration::from_millis(100)), None);

        trees.end_leases(now);
        trees.apply(&renewal, &granted(100), now);
        assert_eq!(trees.may_exist("a/x", now), None, "the recall has overtaken the response");

        let now = now + Duration::from_millis(1);
        trees.plan(&key("a/"), now).unwrap();
        trees.apply(&renewal, &granted(100), now);
        assert_eq!(trees.may_exist("a/x", now), None, "the lease belongs to the former tree");
    }
}
