//! Decides in which pool and layout a recoding puts a blob.

use cairn_codec::Layout;
use cairn_proto::records::Pool;
use cairn_proto::{Refusal, wire};

use crate::cluster::nodes::Nodes;
use crate::state::moves::{Destination, WITHOUT_RULE};

/// The cause of a recoding.
#[derive(Debug, Clone)]
pub(crate) enum Origin {
    Administrator,
    /// The holder of an access key with these rights. It is bound by quotas, and cannot weaken any snapshot.
    AccessKey(wire::Rights),
    /// A drain. It weakens only unlocked data, and only if an administrator has accepted that.
    Drain,
    /// A placement rule, which chooses the pool. A blob that is in it keeps its layout.
    Rule,
}

/// The wanted pool and layout of a blob, and the conditions of its recoding.
#[derive(Debug, Clone)]
pub(super) struct Order {
    /// If `None`, the blob stays in its pool, unless a rule with `only` or [`Origin::Rule`] names another.
    pub pool: Option<Pool>,
    pub layout: Layout,
    /// Whether a named pool gives the blob its own layout, for which `layout` is that of the default pool.
    pub prefers_pool_layout: bool,
    pub origin: Origin,
    /// Limit on the rate at which the nodes read, or 0.
    pub bytes_per_second: u64,
}

/// The pool and the layout of a new blob.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Target {
    pub pool: Pool,
    pub layout: Layout,
    pub allows_inline: bool,
}

impl Order {
    /// Returns the target of a blob that is in the pool `own`. Fails if the order contradicts the blob's `destination`.
    pub(super) fn target(&self, nodes: &Nodes, own: Pool, destination: Option<Destination>) -> Result<Target, Refusal> {
        let (pool, asked) = (self.pool_for(own, destination)?, self.pool.unwrap_or(own));
        let is_redirected = pool != asked && matches!(self.origin, Origin::Drain);
        let layout = if self.prefers_pool_layout || is_redirected {
            let why = format!("the pool {pool} has too few disks for any redundancy; add disks to it");
            nodes.pool_layout(pool, &self.layout).ok_or(Refusal::NodeRefused { why })?
        } else {
            self.layout
        };
        Ok(Target { pool, layout, allows_inline: !destination.is_some_and(|it| it.is_only) })
    }

    /// Returns the pool of [`Self::target`].
    pub(super) fn pool_for(&self, own: Pool, destination: Option<Destination>) -> Result<Pool, Refusal> {
        let Some(Destination { pool, is_only, queue, .. }) = destination else { return Ok(self.pool.unwrap_or(own)) };
        match (&self.origin, self.pool) {
            (Origin::Administrator | Origin::AccessKey(_), Some(asked)) if asked != pool && queue != WITHOUT_RULE => {
                let why = format!("a placement rule keeps it in the pool {pool}; change the rule with cairn placement");
                Err(Refusal::NodeRefused { why })
            }
            (origin, _) if is_only || matches!(origin, Origin::Rule) => Ok(pool),
            (_, asked) => Ok(asked.unwrap_or(own)),
        }
    }
}
