//! Plans a retirement: the drains of several nodes, and the default layout that fits the others.
//!
//! The plan is a pure function of one view of the state and one snapshot of the nodes. A preview and a start use it
//! alike.

use std::collections::BTreeSet;

use cairn_codec::Layout;
use cairn_proto::records::{ChunkPlace, Pool, checked_layout, wire_layout};
use cairn_proto::{Refusal, wire};
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::drain_plan::{DrainBlocker, DrainPlan, DrainPlanner, after_stopped_nodes};
use super::locked_data::LockedData;
use super::node_walk::NodeWalk;
use super::pool_change::weakened_pools;
use crate::cluster::plan::ChunkCounts;
use crate::cluster::scheduler::{Candidate, RemainingPools};
use crate::state::State;
use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::StateError;

/// Returns the automatic layout after a retirement. One that is only wider waits for the end of the drains.
pub(super) fn fitted_layout(old: Layout, fitting: ChunkCounts) -> Result<Layout, Refusal> {
    if fitting.data >= old.data() && fitting.code >= old.code() {
        return Ok(old);
    }
    let counts = fitting.automatic_setting();
    checked_layout(&wire::Layout { data: counts.data(), code: counts.code(), ..wire_layout(&old) })
}

/// The facts from which a retirement is planned, apart from the stored segments.
pub(super) struct Retirement {
    pub leaving: Vec<ChunkPlace>,
    /// The other nodes that are meant to stay, those of them that accept chunks now, and all nodes.
    pub staying: Vec<Candidate>,
    pub writable: Vec<Candidate>,
    pub known: Vec<Candidate>,
    /// The default layout before and after the retirement.
    pub old_layout: Layout,
    pub layout: Layout,
    /// The layout that fits the other nodes, if a user has chosen the default.
    pub suggestion: Option<ChunkCounts>,
    /// Whether any version or snapshot may be locked.
    pub has_locks: bool,
    pub now: ClusterTime,
}

/// The result of simulating a retirement.
#[derive(Debug, Clone)]
pub(super) struct RetirementPlan {
    pub old_layout: Layout,
    pub layout: Layout,
    /// The layout with the fewest code chunks among those of the nodes' pools.
    pub weakest_layout: Layout,
    suggestion: Option<ChunkCounts>,
    pub drains: DrainPlan,
    /// The tolerance that new or stored files give up, if any.
    pub lower_tolerance: Option<String>,
}

/// The reason why nodes cannot be retired. Each message includes the next step for the operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum RetirementBlocker {
    #[error(
        "{left} working disk{} would remain, too few for the layout {layout}; add disks first{}",
        if *.left == 1 { "" } else { "s" },
        .suggestion.map_or_default(|it| format!(", or run cairn settings set --layout {it}"))
    )]
    TooFewDisks { left: usize, layout: Layout, suggestion: Option<ChunkCounts> },
    #[error(
        "locked data would survive fewer failures, which cannot be accepted: {0}; add disks or hosts first, or retry \
         once the locks have ended"
    )]
    Locked(LockedData),
    #[error("cannot check for locked data while the masters count the files; try again later")]
    UnknownLocks,
    #[error(transparent)]
    Drain(DrainBlocker),
    #[error("{0}; add disks or hosts first, or run the command again with --accept-lower-tolerance")]
    LowerTolerance(String),
}

impl RetirementBlocker {
    /// Returns the message. It first names the `stopped` nodes, because the retirement may be possible with them.
    pub(super) fn explain(&self, stopped: Vec<String>) -> String {
        after_stopped_nodes(stopped, "start them, or retire them in the same command", self)
    }
}

impl Retirement {
    /// Plans the retirement as if a lower tolerance were accepted. `walk` covers the leaving places.
    pub(super) fn plan(self, state: &State<'_>, walk: &NodeWalk) -> Result<RetirementPlan, StateError> {
        let Self { leaving, staying, writable, known, old_layout, layout, suggestion, .. } = self;
        let retired = known.iter().filter(|node| leaving.iter().any(|place| place.node == node.node));
        let pools: BTreeSet<Pool> = retired.clone().map(|node| node.pool).collect();
        let (all, confining): (Vec<_>, _) =
            (staying.iter().chain(retired).cloned().collect(), state.confining_pools()?);
        let before = RemainingPools::new(&all, pools.clone(), old_layout, &confining);
        let after = RemainingPools::new(&staying, pools.clone(), layout, &confining).lowering(|_| true);
        let mut losses = Vec::new();
        if layout.code() < old_layout.code() {
            losses.push(format!("the layout would change from {old_layout} to {layout}, which has fewer code chunks"));
        }
        if let Some(label) = after.default().level_lost_since(before.default()) {
            losses.push(format!("files would no longer survive the loss of one {label}"));
        }
        losses.extend(weakened_pools(&state.placements()?, &before, &after).into_iter().map(|(_, loss)| loss));
        let layouts = pools.iter().filter_map(|pool| Some(*after.of(*pool)?.layout()));
        let weakest_layout = layouts.fold(layout, |one, other| std::cmp::min_by_key(one, other, Layout::code));
        let planner = DrainPlanner::new(leaving, writable, known, StdRng::seed_from_u64(0));
        let planner = planner.recoding_for(after).naming_locks(self.has_locks);
        let drains = planner.run(state, walk, &layout, &self.now)?;
        if losses.is_empty() && drains.lowered_segments > 0 {
            losses.push(format!("stored data would survive fewer failures (segments: {})", drains.lowered_segments));
        }
        let lower_tolerance = (!losses.is_empty()).then(|| losses.join(", and "));
        Ok(RetirementPlan { old_layout, layout, weakest_layout, suggestion, drains, lower_tolerance })
    }
}

impl RetirementPlan {
    /// Returns the reason why the retirement is refused, if any. The hardest one comes first, so that the operator
    /// accepts nothing in vain.
    pub(super) fn blocker(&self, accepts_lower: bool) -> Option<RetirementBlocker> {
        let locked = &self.drains.locked;
        match &self.drains.blocker {
            Some(DrainBlocker::TooFewNodes { left, .. }) => {
                let suggestion = self.suggestion.filter(|fitting| fitting.data + fitting.code <= *left);
                Some(RetirementBlocker::TooFewDisks { left: *left, layout: self.layout, suggestion })
            }
            _ if !locked.is_empty() => Some(RetirementBlocker::Locked(locked.clone())),
            _ if locked.is_incomplete => Some(RetirementBlocker::UnknownLocks),
            None | Some(DrainBlocker::FailureDomainAtRisk { .. }) => {
                self.lower_tolerance.clone().filter(|_| !accepts_lower).map(RetirementBlocker::LowerTolerance)
            }
            Some(blocker) => Some(RetirementBlocker::Drain(blocker.clone())),
        }
    }
}
