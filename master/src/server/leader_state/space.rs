//! The space of each pool, and of the cluster.

use std::collections::BTreeSet;

use cairn_codec::Layout;
use cairn_proto::records::{Pool, wire_layout};
use cairn_proto::wire;

use super::LeaderState;
use crate::cluster::scheduler::{DomainLimit, domain_limit, placeable_bytes};
use crate::cluster::status::{Goal, Hardware};
use crate::maintenance::jobs::history_reserve_bytes;

pub(super) struct Space {
    /// The default pool, and then the others by name. They lack their tolerances and misplaced data.
    pub pools: Vec<(Pool, wire::PoolStatus)>,
    /// The failure domains that limit the free space of the default pool.
    pub limiting_domains: Vec<String>,
}

impl Space {
    pub(super) fn sum(&self, bytes: fn(&wire::PoolStatus) -> u64) -> u64 {
        self.pools.iter().map(|(_, status)| bytes(status)).fold(0, u64::saturating_add)
    }
}

impl LeaderState {
    /// Returns the space of the pools of `nodes`. Only the default pool gains that of the expendable `history_bytes`.
    pub(super) fn space(
        &self,
        nodes: &[wire::NodeInfo],
        hardware: &Hardware,
        goal: &Goal<'_>,
        history_bytes: u64,
    ) -> Space {
        let pool_of = |node: &wire::NodeInfo| Pool::from_wire(&node.pool).ok();
        let named: BTreeSet<Pool> = nodes.iter().filter_map(pool_of).filter(|pool| !pool.is_default()).collect();
        let writable = self.nodes.candidates().0;
        let describe = |pool: Pool, history_bytes| {
            let layout = goal.layout(pool);
            let space = layout.map(|layout| self.capacity_and_free_space(hardware, pool, &layout, history_bytes));
            let (total_bytes, free) = space.unwrap_or((0, DomainLimit { bytes: 0, domains: Vec::new() }));
            let serving = writable.iter().filter(|node| node.pool == pool).count();
            let writable = writable.iter().filter(|node| node.pool == pool && node.free_bytes > 0).count();
            let narrow = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
            let status = wire::PoolStatus {
                name: pool.to_string(),
                layout: layout.as_ref().map(wire_layout),
                nodes: narrow(nodes.iter().filter(|node| pool_of(node) == Some(pool)).count()),
                writable_nodes: narrow(writable),
                total_bytes,
                free_bytes: free.bytes,
                spill_cause: spill_cause(layout, serving, writable).unwrap_or_default(),
                ..wire::PoolStatus::default()
            };
            ((pool, status), free.domains)
        };
        let mut pools: Vec<_> = named.into_iter().map(|pool| describe(pool, 0).0).collect();
        // The history is not counted by pool, so all that the named pools store may be part of it.
        let elsewhere = pools.iter().map(|(_, it)| it.total_bytes - it.free_bytes).fold(0, u64::saturating_add);
        let (default, limiting_domains) = describe(Pool::DEFAULT, history_bytes.saturating_sub(elsewhere));
        pools.insert(0, default);
        Space { pools, limiting_domains }
    }

    /// Returns the capacity and the free space that keep the tolerance of new files.
    fn capacity_and_free_space(
        &self,
        hardware: &Hardware,
        pool: Pool,
        layout: &Layout,
        history_bytes: u64,
    ) -> (u64, DomainLimit) {
        let ((free, limits), nodes) = (self.nodes.free_space_and_limits(pool), hardware.nodes_in(pool));
        let free_per_chunk = free.iter().copied().fold(0, u64::saturating_add) / layout.chunks() as u64;
        let reserves: Vec<u64> = limits.iter().copied().map(history_reserve_bytes).collect();
        let [free, total, reserve] = [free, limits, reserves].map(|rooms| placeable_bytes(&rooms, layout));
        let total = domain_limit(&nodes, |node| node.limit_bytes, layout).map_or(total, |limit| limit.bytes.min(total));
        let (bytes, domains) = match domain_limit(&nodes, |node| node.free_bytes, layout) {
            // These domains will be full before the history yields any space.
            Some(limit) if free.saturating_sub(limit.bytes) > reserve => (limit.bytes, limit.domains),
            // Most of the free space is unusable, because the other domains have too few nodes for a whole segment.
            Some(limit) if limit.bytes / (layout.data() as u64) < free_per_chunk / 2 => {
                (limit.bytes.min(free) + history_bytes, limit.domains)
            }
            limit => (limit.map_or(free, |limit| limit.bytes.min(free)) + history_bytes, Vec::new()),
        };
        (total, DomainLimit { bytes: bytes.min(total), domains })
    }
}

/// Returns why a pool with `writable` nodes cannot store a segment in its `layout`, to follow the pool's name.
/// `serving` also counts the full nodes.
fn spill_cause(layout: Option<Layout>, serving: usize, writable: usize) -> Option<String> {
    let Some(layout) = layout else { return Some("has too few disks for any redundancy".to_owned()) };
    let chunks = layout.chunks();
    if writable < chunks && serving >= chunks {
        return Some("is full".to_owned());
    }
    (writable < chunks).then(|| format!("can write to {writable} of the {chunks} disks that its layout needs"))
}
