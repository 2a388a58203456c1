//! The pools of the nodes. A pool exists while it has a registered node.

use std::collections::BTreeSet;

use cairn_codec::Layout;
use cairn_proto::Refusal;
use cairn_proto::ids::NodeId;
use cairn_proto::records::{Node, POOLS_LIMIT, Pool, Segment};

use super::{Member, Nodes};
use crate::cluster::scheduler::{Candidate, layout_of_pool};

impl Nodes {
    /// Returns the default pool, and those of the registered nodes.
    pub(crate) fn pools(&self) -> BTreeSet<Pool> {
        let mut pools: BTreeSet<Pool> = self.pick_registered(|member| member.node.pool);
        pools.insert(Pool::DEFAULT);
        pools
    }

    /// Returns the pool of a node, or the default pool if the node is unknown.
    pub(crate) fn pool_of_node(&self, id: NodeId) -> Pool {
        self.table.look(id, |member| member.node.pool).unwrap_or_default()
    }

    /// Returns the pool of a segment's nodes, or `None` for inline data.
    pub(crate) fn pool_of(&self, segment: &Segment) -> Option<Pool> {
        let places = || segment.chunks.iter().filter(|_| segment.contents.is_none()).filter_map(|chunk| chunk.place);
        // A node that has lost its data may have changed its pool since.
        let current = places().find(|place| self.table.look(place.node, Member::place) == Some(*place));
        Some(self.pool_of_node(current.or_else(|| places().next())?.node))
    }

    /// Like [`Self::staying`], for the nodes of one pool.
    pub(crate) fn staying_in(&self, pool: Pool, leaving: &[NodeId]) -> Vec<Candidate> {
        self.staying(leaving).into_iter().filter(|node| node.pool == pool).collect()
    }

    /// Returns the layout of new segments in `pool`, or `None` if it is too small for any redundancy. `default` is the
    /// layout of the default pool.
    pub(crate) fn pool_layout(&self, pool: Pool, default: &Layout) -> Option<Layout> {
        if pool.is_default() { Some(*default) } else { layout_of_pool(&self.staying_in(pool, &[]), default) }
    }

    /// Fails if a node that enters `pool` would exceed the limit of pools.
    pub(crate) fn check_pool_limit(&self, pool: Pool) -> Result<(), Refusal> {
        let mut pools = self.pools();
        pools.extend(self.pick_registered::<_, Vec<_>>(|member| member.node.next_pool).into_iter().flatten());
        if pools.len() < POOLS_LIMIT || pools.contains(&pool) {
            return Ok(());
        }
        let names = pools.iter().map(Pool::to_string).collect::<Vec<_>>().join(", ");
        let why = format!("cannot create pool {pool}: the limit of {POOLS_LIMIT} pools is reached; use one of {names}");
        Err(Refusal::NodeRefused { why })
    }

    /// Returns the pool that `node` enters at its first join: the configured one, or else that of the node whose name
    /// and address it takes over.
    pub(super) fn first_pool(&self, node: &Node) -> Pool {
        let of_namesake = |Member { node: other, .. }: &Member| {
            (other.name == node.name && other.address == node.address).then(|| other.next_pool.unwrap_or(other.pool))
        };
        let inherited = || self.pick_registered::<_, Vec<_>>(of_namesake).into_iter().flatten().next_back();
        node.configured_pool.or_else(inherited).unwrap_or_default()
    }
}
