//! Decides which failures the stored files and the metadata survive, and which files are exposed.
//!
//! The *goal* is to survive each single failure that the default layout can survive. An automatic layout must also
//! survive the loss of one of several hosts. A segment is *exposed* if it has its layout by default, and no move of its
//! chunks can reach the goal. Each pool has its own goal, and the cluster survives what all pools survive.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cairn_codec::Layout;
use cairn_proto::ids::BlobId;
use cairn_proto::records::Pool;
use cairn_proto::{Refusal, wire};

use super::hardware::Hardware;
use super::redundancy::{Redundancy, is_listed};
use crate::cluster::scheduler::{BestPlacement, Candidate, layout_of_pool};
use crate::state::blob_record::BlobRecord;
use crate::state::default_layouts::DefaultLayouts;
use crate::state::failure::{Failure, StateError};
use crate::state::host::HOST_LABEL;
use crate::state::totals::{SegmentSet, Spread, Totals};
use crate::state::{State, keys};

/// Judges segments by the goal.
pub(crate) struct Goal<'a> {
    hardware: &'a Hardware,
    /// The default pool, and each other pool that has a layout.
    pools: BTreeMap<Pool, PoolGoal>,
    is_automatic: Option<bool>,
    defaults: DefaultLayouts,
}

struct PoolGoal {
    nodes: Vec<Candidate>,
    layout: Layout,
    new_files: BestPlacement,
    /// The level of the hosts, if the pool has several.
    host_level: Option<usize>,
}

impl PoolGoal {
    fn new(hardware: &Hardware, nodes: Vec<Candidate>, layout: Layout) -> Self {
        let is_divided = |level| nodes.iter().any(|node| node.domain(level) != nodes[0].domain(level));
        let hosts = hardware.levels.iter().find(|(level, label)| label == HOST_LABEL && is_divided(*level));
        let new_files = BestPlacement::of(&nodes, layout.chunks(), layout.code());
        Self { host_level: hosts.map(|(level, _)| *level), nodes, layout, new_files }
    }

    /// Returns whether new files depend on one of several hosts.
    fn needs_a_host(&self) -> bool {
        self.host_level.is_some_and(|level| self.new_files.tolerance(level) == 0)
    }
}

impl<'a> Goal<'a> {
    pub(crate) fn read(state: State<'_>, hardware: &'a Hardware) -> Result<Self, StateError> {
        let layout = state.cluster_settings()?.layout;
        let settings = state.message::<wire::ClusterSettings>(keys::SETTINGS)?;
        let names: BTreeSet<Pool> = hardware.nodes.iter().map(|node| node.pool).chain([Pool::DEFAULT]).collect();
        let goal = |pool: Pool| {
            let nodes = hardware.nodes_in(pool);
            let layout = if pool.is_default() { layout } else { layout_of_pool(&nodes, &layout)? };
            Some((pool, PoolGoal::new(hardware, nodes, layout)))
        };
        Ok(Self {
            hardware,
            pools: names.into_iter().filter_map(goal).collect(),
            is_automatic: settings.and_then(|found| found.record.automatic_layout),
            defaults: DefaultLayouts::read(state)?,
        })
    }

    /// Returns the layout of new files in `pool`, or `None` if it is too small for any redundancy.
    pub(crate) fn layout(&self, pool: Pool) -> Option<Layout> {
        self.pools.get(&pool).map(|goal| goal.layout)
    }

    fn default_pool(&self) -> &PoolGoal {
        &self.pools[&Pool::DEFAULT]
    }

    /// Returns the prefixes of the index entries of the exposed segments, or `None` while the index is being built.
    pub(super) fn exposed_lists(&self, totals: &Totals) -> Option<Vec<Bytes>> {
        let exposed = totals.spreads()?.into_iter().filter(|spread| self.is_exposed(spread));
        Some(exposed.map(|spread| SegmentSet::Spread(spread).prefix()).collect())
    }

    /// Returns the report for as long as the files are being counted.
    pub(super) fn unknown_tolerance(&self) -> wire::Tolerance {
        wire::Tolerance {
            counting: true,
            automatic_layout: self.is_automatic,
            recodes_versions: true,
            exposes_new_files: self.is_automatic == Some(true) && self.default_pool().needs_a_host(),
            ..wire::Tolerance::default()
        }
    }

    /// Returns the tolerance of each pool that has a layout, unless all nodes are in the default pool.
    pub(super) fn pool_tolerances(
        &self,
        totals: &Totals,
        exposed: &Redundancy,
        masters: &[wire::MasterStatus],
    ) -> BTreeMap<Pool, wire::Tolerance> {
        let has_pools = self.hardware.nodes.iter().any(|node| !node.pool.is_default());
        let pools = self.pools.keys().filter(|_| has_pools);
        pools.map(|pool| (*pool, self.tolerance(Some(*pool), totals, exposed, masters))).collect()
    }

    /// Returns the failures that everything survives, or the files of one `pool`. `exposed` is a count without the
    /// exposed segments of all pools.
    pub(super) fn tolerance(
        &self,
        pool: Option<Pool>,
        totals: &Totals,
        exposed: &Redundancy,
        masters: &[wire::MasterStatus],
    ) -> wire::Tolerance {
        let Some(mut spreads) = totals.spreads() else { return self.unknown_tolerance() };
        // Exposed segments that nothing retains only await collection.
        spreads.retain(|spread| exposed.lost_blobs + exposed.lost_versions > 0 || !self.is_exposed(spread));
        let is_selected = |own: Pool| pool.is_none_or(|pool| pool == own);
        spreads.retain(|spread| is_selected(spread.pool));
        let new_files = || self.pools.iter().filter(|(own, _)| is_selected(**own)).map(|(_, goal)| &goal.new_files);
        let voters: Vec<_> = masters.iter().filter(|master| master.voter).collect();
        let lagging = voters.iter().filter(|master| master.lag.is_some()).count();
        let spare_masters = (voters.len().saturating_sub(1) / 2).saturating_sub(lagging);
        let survived = self.hardware.levels.iter().filter(|(level, _)| {
            new_files().all(|best| best.tolerance(*level) > 0)
                && spreads.iter().all(|spread| spread.tolerance(*level) > 0)
        });
        let domains = survived.map(|(level, label)| wire::ToleratedDomain {
            label: label.clone(),
            includes_masters: self.hardware.most_masters(&voters, *level, label) <= spare_masters,
        });
        let narrow = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let spare = new_files().map(|best| best.spare).min().unwrap_or(0);
        // Inline data has no spread. It is part of the metadata, and survives what the masters do.
        let nodes = spreads.iter().map(|spread| usize::from(spread.code)).fold(spare, usize::min);
        let (mut chosen, mut former) = (BTreeSet::new(), BTreeSet::new());
        for spread in spreads.iter().filter(|spread| !self.is_exposed(spread)) {
            let lacks_code =
                self.pools.get(&spread.pool).is_some_and(|goal| usize::from(spread.code) < goal.new_files.spare);
            if lacks_code || self.is_out_of_reach(spread) {
                // The layout of a named pool follows its nodes, and the earlier ones are not recorded.
                let is_former = self.has_default_layout(spread) || !spread.pool.is_default();
                let layouts = if is_former { &mut former } else { &mut chosen };
                layouts.insert(format!("{}+{}", spread.chunks - spread.code, spread.code));
            }
        }
        if self.is_automatic != Some(true) && self.default_pool().needs_a_host() {
            chosen.insert(self.default_pool().layout.to_string());
        }
        wire::Tolerance {
            counting: false,
            nodes: narrow(nodes),
            masters: narrow(spare_masters),
            domains: domains.collect(),
            exposed_files: exposed.lost_blobs - exposed.lost_noncurrent_blobs,
            exposed_versions: exposed.lost_versions + exposed.lost_noncurrent_blobs,
            chosen_layouts: chosen.into_iter().collect(),
            former_layouts: former.into_iter().collect(),
            ..self.unknown_tolerance()
        }
    }

    /// Returns whether a write with these numbers of chunks is exposed once it has filled a row.
    pub(crate) fn exposes_write(&self, chunks: usize, code: usize) -> bool {
        let counts = u32::try_from(chunks.saturating_sub(code)).ok().zip(u32::try_from(code).ok());
        // The caller does not know the write's pool.
        counts.is_some_and(|(data, code)| self.defaults.includes(data, code))
            && self.pools.keys().all(|pool| self.misses_goal(*pool, chunks, code, |_| 0))
    }

    fn is_exposed(&self, spread: &Spread) -> bool {
        self.has_default_layout(spread) && self.is_out_of_reach(spread)
    }

    fn has_default_layout(&self, spread: &Spread) -> bool {
        self.defaults.includes((spread.chunks - spread.code).into(), spread.code.into())
    }

    fn is_out_of_reach(&self, spread: &Spread) -> bool {
        self.misses_goal(spread.pool, spread.chunks.into(), spread.code.into(), |level| spread.tolerance(level))
    }

    /// Returns whether segments with this `tolerance` at each level miss the goal, and their best placement would too.
    fn misses_goal(&self, pool: Pool, chunks: usize, code: usize, tolerance: impl Fn(usize) -> usize) -> bool {
        let Some(goal) = self.pools.get(&pool) else { return false };
        let best = || BestPlacement::of(&goal.nodes, chunks, code);
        let host_level = goal.host_level.filter(|_| pool.is_default() && self.is_automatic == Some(true));
        let misses = |(level, _): &(usize, String)| {
            let is_goal = goal.new_files.tolerance(*level) > 0 || host_level == Some(*level);
            is_goal && tolerance(*level) == 0 && best().tolerance(*level) == 0
        };
        (code == 0 && goal.new_files.spare > 0) || self.hardware.levels.iter().any(misses)
    }
}

/// Decides which blobs have an exposed segment, or inline data that a write would extend without code chunks.
pub(crate) struct ExposedBlobs {
    lists: Vec<Bytes>,
    /// The former default layouts, if any blob lacks code chunks although new files get them.
    outgrown: Option<DefaultLayouts>,
}

impl ExposedBlobs {
    /// Fails with `NotReady` while the index is being built.
    pub(crate) fn read(state: State<'_>, hardware: &Hardware) -> Result<Self, Failure> {
        let goal = Goal::read(state, hardware)?;
        let counting = || Refusal::NotReady { why: "the masters are still counting the files".to_owned() };
        let totals = state.totals()?.ok_or_else(counting)?;
        let lists = goal.exposed_lists(&totals).ok_or_else(counting)?;
        let lacks_code = totals.blobs_by_code().any(|(code, blobs)| code == Some(0) && blobs > 0);
        let is_outgrown = lacks_code && goal.default_pool().new_files.spare > 0;
        Ok(Self { lists, outgrown: is_outgrown.then_some(goal.defaults) })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lists.is_empty() && self.outgrown.is_none()
    }

    pub(crate) fn includes(&self, state: State<'_>, blob: &BlobRecord) -> Result<bool, StateError> {
        for id in blob.segments(&state)? {
            if is_listed(state, &self.lists, id)? {
                return Ok(true);
            }
            if let Some(defaults) = &self.outgrown
                && let Some(segment) = state.segment(id)?.map(|found| found.record)
                && (segment.contents.is_some() && segment.layout.code == 0)
                && defaults.includes(segment.layout.data, 0)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Drops the keys of all files that are not exposed from a page of a listing.
pub(crate) fn retain_exposed(
    state: State<'_>,
    hardware: &Hardware,
    page: wire::ListResponse,
) -> Result<wire::ListResponse, Failure> {
    let (exposed, mut keys) = (ExposedBlobs::read(state, hardware)?, Vec::new());
    if exposed.is_empty() {
        return Ok(wire::ListResponse { keys, only_exposed: true, continue_after: String::new(), ..page });
    }
    for listed in page.keys {
        let Some(entry) = &listed.entry else { continue };
        let Some(blob) = state.blob(BlobId::from_wire(&entry.blob).map_err(Refusal::from)?)? else { continue };
        if exposed.includes(state, &blob.record)? {
            keys.push(listed);
        }
    }
    Ok(wire::ListResponse { keys, only_exposed: true, ..page })
}
