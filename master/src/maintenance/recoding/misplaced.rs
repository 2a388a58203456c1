//! The state of the internal queues: what is misplaced, and why it does not move.

use std::collections::{BTreeMap, HashMap};

use cairn_proto::records::Pool;
use cairn_proto::wire;
use parking_lot::Mutex;

use crate::cluster::nodes::Nodes;
use crate::cluster::scheduler::{Candidate, check_nodes};
use crate::metadata::queues::searched_prefixes;
use crate::state::State;
use crate::state::failure::StateError;
use crate::state::moves::{Destination, TIMERS, WITHOUT_RULE, queues_of_rule};
use crate::state::queues::QueueId;

/// A named pool receives files while one part in this many is free. The rest is left to new files.
const NAMED_POOL_RESERVE: u64 = 5;
/// The same for the default pool, in which a write fails if there is no space.
const DEFAULT_POOL_RESERVE: u64 = 20;

/// The latest failure in each queue, in this election.
#[derive(Default)]
pub(crate) struct MoveProblems(pub(super) Mutex<HashMap<QueueId, String>>);

/// An internal queue of misplaced blobs.
pub(super) struct MoveQueue {
    pub pool: Pool,
    /// False if the queue's rule was removed. Its blobs then belong in other queues.
    pub is_current: bool,
    pub figures: wire::Misplaced,
}

/// The data that has yet to move, from the counters of one view.
#[derive(Default)]
pub(crate) struct Misplaced {
    pub(super) queues: BTreeMap<QueueId, MoveQueue>,
    pub(super) has_timers: bool,
    /// The prefixes that are being searched, each with whether it has a rule.
    searches: Vec<(String, bool)>,
}

impl Misplaced {
    pub(crate) fn read(state: State<'_>, nodes: &Nodes, problems: &MoveProblems) -> Result<Self, StateError> {
        let (mut counts, searches) = (state.move_counts()?, searched_prefixes(state)?);
        if counts.is_empty() && searches.is_empty() {
            return Ok(Self::default());
        }
        let (rules, default_layout) = (state.placements()?, state.cluster_settings()?.layout);
        let all = rules.iter().flat_map(Destination::of_rule).chain([Destination::WITHOUT_RULE]);
        let destinations: HashMap<QueueId, Destination> = all.map(|it| (it.queue, it)).collect();
        let has_timers = counts.remove(&TIMERS).is_some_and(|timers| timers.files > 0);
        let (mut blockers, mut queues) = (HashMap::new(), BTreeMap::new());
        for (id, mut figures) in counts {
            let destination = destinations.get(&id);
            if let Some(&Destination { pool, is_only, .. }) = destination.filter(|_| figures.files > 0) {
                let blocker = blockers.entry((pool, is_only)).or_insert_with(|| {
                    let layout = nodes.pool_layout(pool, &default_layout);
                    blocker(pool, is_only, layout.map(|it| it.chunks()), &nodes.candidates_in(pool).0)
                });
                let has_failed = figures.failed_files + figures.locked_files > 0;
                let failure = problems.0.lock().get(&id).filter(|_| has_failed).cloned();
                figures.waits_for_pool = blocker.is_some() && figures.files > figures.locked_files;
                figures.problem = blocker.clone().filter(|_| figures.waits_for_pool).or(failure).unwrap_or_default();
            }
            let pool = destination.map_or(Pool::DEFAULT, |it| it.pool);
            queues.insert(id, MoveQueue { pool, is_current: destination.is_some(), figures });
        }
        let has_rule = |prefix: &String| rules.binary_search_by(|rule| rule.prefix.cmp(prefix)).is_ok();
        Ok(Self { queues, has_timers, searches: searches.iter().map(|it| (it.clone(), has_rule(it))).collect() })
    }

    /// Returns the data that must enter the pool of the rule for `prefix`, or leave it after its period.
    pub(crate) fn of_rule(&self, prefix: &str) -> wire::Misplaced {
        // The files of a removed rule may pass to a rule that contains it.
        let is_searching =
            self.searches.iter().any(|(it, has_rule)| it == prefix || !has_rule && it.starts_with(prefix));
        sum(queues_of_rule(prefix).iter().filter_map(|id| self.queues.get(id)), is_searching)
    }

    /// Returns the data that has left a rule, or whose rule was removed.
    pub(crate) fn without_rule(&self) -> wire::Misplaced {
        let queues = self.queues.iter().filter(|(id, queue)| **id == WITHOUT_RULE || !queue.is_current);
        sum(queues.map(|(_, queue)| queue), self.searches.iter().any(|(_, has_rule)| !has_rule))
    }

    /// Adds to each of `pools` the data that must enter it.
    pub(crate) fn add_to(&self, pools: &mut [wire::PoolStatus]) {
        for status in pools {
            let pool = Pool::from_wire(&status.name).ok();
            let queues = self.queues.values().filter(|queue| Some(queue.pool) == pool);
            status.misplaced = Some(sum(queues, !self.searches.is_empty()));
        }
    }
}

fn sum<'a>(queues: impl Iterator<Item = &'a MoveQueue>, is_searching: bool) -> wire::Misplaced {
    let mut sum = wire::Misplaced { is_searching, ..Default::default() };
    for MoveQueue { figures, .. } in queues {
        sum.files += figures.files;
        sum.bytes += figures.bytes;
        sum.locked_files += figures.locked_files;
        sum.failed_files += figures.failed_files;
        sum.moved_files += figures.moved_files;
        sum.moved_bytes += figures.moved_bytes;
        sum.waits_for_pool |= figures.waits_for_pool;
        if sum.problem.is_empty() {
            sum.problem.clone_from(&figures.problem);
        }
    }
    sum
}

/// Returns why no file moves to `pool`, whose layout has `chunks` and whose writable nodes are `nodes`.
fn blocker(pool: Pool, is_only: bool, chunks: Option<usize>, nodes: &[Candidate]) -> Option<String> {
    let Some(chunks) = chunks.filter(|chunks| *chunks <= nodes.len()) else {
        return Some(format!("the pool {pool} has too few writable disks; start its nodes, or add disks"));
    };
    let total = |bytes: fn(&Candidate) -> u64| nodes.iter().map(bytes).fold(0, u64::saturating_add);
    let reserve = if pool.is_default() { DEFAULT_POOL_RESERVE } else { NAMED_POOL_RESERVE };
    if !is_only && total(|node| node.free_bytes) < total(|node| node.limit_bytes) / reserve {
        return Some(format!(
            "less than {} % of the pool {pool} is free; add disks, or delete and purge files",
            100 / reserve
        ));
    }
    check_nodes(nodes, &[], chunks, 1)
        .err()
        .map(|_| format!("the pool {pool} is full; add disks, or delete and purge files"))
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::NodeId;

    use super::{Candidate, Pool, blocker};

    #[test]
    fn only_a_rule_with_only_uses_the_reserve_of_a_pool() {
        let fast: Pool = "fast".parse().unwrap();
        let accepts = |pool, is_only, free: &[u64]| {
            let node = |&free_bytes: &u64| Candidate {
                node: NodeId::generate(),
                pool,
                free_bytes,
                largest_free_bytes: free_bytes,
                limit_bytes: 100,
                locality: Vec::new(),
                avoided: false,
            };
            blocker(pool, is_only, Some(2), &free.iter().map(node).collect::<Vec<_>>()).is_none()
        };
        assert!(accepts(fast, false, &[10, 30]) && !accepts(fast, false, &[10, 29]));
        assert!(accepts(Pool::DEFAULT, false, &[5, 5]) && !accepts(Pool::DEFAULT, false, &[4, 5]));
        assert!(accepts(fast, true, &[1, 1]) && !accepts(fast, true, &[0, 100]) && !accepts(fast, true, &[100]));
    }
}
