//! The leases under which the key cache is current, and the decision when to request one. Does no I/O. Times count from
//! the start of the host.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use cairn_proto::records::{DELIMITER, UploadKey};
use cairn_proto::wire;

/// Maximum number of trees, and of declined directories. A further one replaces the oldest.
const TREES_LIMIT: usize = 32;
/// The time for which an unused tree is remembered, so that one request leases it again.
const MEMORY_PERIOD: Duration = Duration::from_mins(1);
/// Minimum time between two renewals of one lease.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(150);
/// The number of lookups in a row that must have lacked only a lease before one is requested.
const LEAST_DEMAND: u32 = 3;
/// The longest pause within such a row. A lease would expire between lookups that are further apart.
const DEMAND_GAP: Duration = Duration::from_millis(400);
/// The pause of all new requests after one was declined, and that of the requests for the same directory.
const DECLINED_PAUSE: Duration = Duration::from_millis(100);
const DECLINED_DIRECTORY_PAUSE: Duration = Duration::from_millis(500);
/// Bounds of the pause after a lease has expired before it arrived. Such leases only delay writers.
const LATE_PAUSE: Duration = Duration::from_secs(1);
const LATE_PAUSE_LIMIT: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(crate) struct ReadLeases {
    /// The prefix and the position of the watch, while it is connected to a master that offers leases.
    watch: Option<(String, u64)>,
    trees: VecDeque<Tree>,
    /// The directories for which a request was declined, each with the end of its pause.
    declined: VecDeque<(String, Duration)>,
    last_number: u64,
    /// The leases of requests up to this number have ended.
    ended_through: u64,
    /// Whether the key cache may lack a change that this client has made.
    is_doubtful: bool,
    /// The position at which the watch has reported all such changes.
    least_position: u64,
    blobs_since: u64,
    demand: u32,
    demanded_at: Duration,
    /// Whether a request for a new lease is in flight.
    is_requesting: bool,
    paused_until: Duration,
    late_pause: Duration,
}

#[derive(Debug)]
struct Tree {
    prefix: String,
    leased_until: Duration,
    next_renewal: Duration,
}

/// A request for the widest quiet tree between two prefixes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeaseRequest {
    pub(crate) widest: String,
    pub(crate) narrowest: String,
    pub(crate) position: u64,
    pub(crate) number: u64,
    planned_at: Duration,
    is_renewal: bool,
}

impl Tree {
    fn contains(&self, key: &str) -> bool {
        key.len() > self.prefix.len() && key.starts_with(&self.prefix)
    }
}

impl ReadLeases {
    /// Records that the key cache has all changes under `prefix` up to `position`.
    pub(crate) fn follow(&mut self, prefix: &str, position: u64) {
        self.watch = Some((prefix.to_owned(), position));
    }

    /// Records that the watch receives no recalls.
    pub(crate) fn suspend(&mut self) {
        self.watch = None;
    }

    pub(crate) const fn is_offered(&self) -> bool {
        self.watch.is_some()
    }

    /// Returns the prefix of the directory that contains `key`, or `None` if no lease can cover it.
    pub(crate) fn directory_of<'a>(&self, key: &'a str) -> Option<&'a str> {
        let (root, _) = self.watch.as_ref()?;
        // The watch omits the keys of uploads.
        let is_watched = key.len() > root.len() && key.starts_with(root) && !key.starts_with(UploadKey::ROOT);
        is_watched.then(|| directory_within(root, key))
    }

    /// Returns true if no other client has changed `key` since the position of the watch.
    pub(crate) fn covers(&self, key: &str, now: Duration) -> bool {
        self.directory_of(key).is_some()
            && self.watch.as_ref().is_some_and(|(_, position)| *position >= self.least_position)
            && self.trees.iter().any(|tree| now < tree.leased_until && tree.contains(key))
    }

    /// Returns the log index before which lookups of blobs may be outdated.
    pub(crate) const fn blobs_since(&self) -> u64 {
        self.blobs_since
    }

    /// Records a lookup of `key` that a lease serves or would serve. Returns the request to send, if any.
    pub(crate) fn demand(&mut self, key: &str, now: Duration) -> Option<LeaseRequest> {
        let narrowest = self.directory_of(key)?;
        self.demand = if now <= self.demanded_at + DEMAND_GAP { self.demand.saturating_add(1) } else { 1 };
        self.demanded_at = now;
        let running = self.trees.iter_mut().find(|tree| now < tree.leased_until && tree.contains(key));
        let is_renewal = running.is_some();
        let widest = if let Some(tree) = running {
            if now < tree.next_renewal {
                return None;
            }
            tree.next_renewal = now + RENEWAL_INTERVAL;
            tree.prefix.len()
        } else {
            let is_declined = self.declined.iter().any(|(directory, until)| now < *until && directory == narrowest);
            if self.demand < LEAST_DEMAND || self.is_requesting || now < self.paused_until || is_declined {
                return None;
            }
            self.is_requesting = true;
            self.trees.retain(|tree| now < tree.next_renewal + MEMORY_PERIOD);
            // The tree grows until it has all that the programs use.
            let shared = self.trees.iter().map(|tree| shared_directory_length(&tree.prefix, narrowest));
            shared.max().unwrap_or(narrowest.len())
        };
        let (root, position) = self.watch.as_ref().map(|(root, position)| (root.len(), *position))?;
        let widest = narrowest.get(..widest.max(root)).unwrap_or(narrowest).to_owned();
        let number = self.next_number();
        Some(LeaseRequest { widest, narrowest: narrowest.to_owned(), position, number, planned_at: now, is_renewal })
    }

    /// Returns the number for a request of any lease.
    pub(crate) const fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Applies the response to `request`. A failure counts as an empty response.
    pub(crate) fn apply(&mut self, request: &LeaseRequest, response: &wire::LeaseTreeResponse, now: Duration) {
        self.is_requesting &= request.is_renewal;
        let prefix = &response.prefix;
        if response.lease_ms == 0 || !prefix.starts_with(&request.widest) || !request.narrowest.starts_with(prefix) {
            self.paused_until = self.paused_until.max(now + DECLINED_PAUSE);
            self.declined.truncate(TREES_LIMIT - 1);
            self.declined.push_front((request.narrowest.clone(), now + DECLINED_DIRECTORY_PAUSE));
            return;
        }
        let leased_until = request.planned_at + Duration::from_millis(response.lease_ms.into());
        if leased_until <= now {
            self.late_pause = (2 * self.late_pause).clamp(LATE_PAUSE, LATE_PAUSE_LIMIT);
            self.paused_until = now + self.late_pause;
            return;
        }
        self.late_pause = Duration::ZERO;
        if request.number <= self.ended_through {
            return;
        }
        if std::mem::take(&mut self.is_doubtful) {
            self.least_position = response.applied_index;
        }
        self.blobs_since = self.blobs_since.max(response.blobs_since);
        let mut next_renewal = request.planned_at + RENEWAL_INTERVAL;
        // A tree around the granted one is busy, and those within it are superfluous.
        self.trees.retain(|tree| {
            if tree.prefix == *prefix {
                next_renewal = next_renewal.max(tree.next_renewal);
            }
            !tree.prefix.starts_with(prefix) && !prefix.starts_with(&tree.prefix)
        });
        self.trees.truncate(TREES_LIMIT - 1);
        self.trees.push_front(Tree { prefix: prefix.clone(), leased_until, next_renewal });
    }

    /// Ends all leases, including those of the requests in flight. Returns the number of the last request.
    pub(crate) fn end(&mut self) -> u64 {
        for tree in &mut self.trees {
            tree.leased_until = Duration::ZERO;
        }
        self.ended_through = self.last_number;
        self.ended_through
    }

    /// Records that this client may have changed keys without updating its cache. Later leases wait for the watch.
    pub(crate) fn doubt(&mut self) {
        self.end();
        self.is_doubtful = true;
    }
}

/// Returns the prefix of the directory that contains the file or directory `name`. A `root` that ends within the last
/// component counts as that directory.
pub(super) fn directory_within<'a>(root: &str, name: &'a str) -> &'a str {
    let parent = name.strip_suffix(DELIMITER).unwrap_or(name).rfind(DELIMITER).map_or(0, |at| at + 1);
    let is_below_root = name.len() > root.len() && name.starts_with(root);
    &name[..if is_below_root { parent.max(root.len()) } else { parent }]
}

/// Returns the length of the deepest directory that both prefixes begin with.
fn shared_directory_length(one: &str, other: &str) -> usize {
    let shared = one.bytes().zip(other.bytes()).take_while(|(one, other)| one == other).count();
    one.as_bytes()[..shared].iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1)
}
