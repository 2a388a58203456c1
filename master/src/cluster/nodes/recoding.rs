//! What recodings need to know about the nodes.

use std::time::Duration;

use cairn_proto::ids::NodeId;
use cairn_proto::wire::NodeState;

use super::place_state::PlaceState;
use super::{Member, Nodes};
use crate::cluster::scheduler::{Candidate, RemainingPools};
use crate::state::State;
use crate::state::failure::StateError;
use crate::state::recoding::AcceptedDrains;

const ENDLESS_GRACE: Duration = Duration::from_hours(100 * 365 * 24);

impl Nodes {
    /// Returns the nodes of each pool that remain after the drains in progress.
    pub(crate) fn remaining(&self, state: State<'_>) -> Result<RemainingPools, StateError> {
        let (accepted, layout) = (AcceptedDrains::read(state)?, state.cluster_settings()?.layout);
        let pools = RemainingPools::new(&self.staying(&[]), self.pools(), layout, &state.confining_pools()?);
        Ok(pools.lowering(|layout| accepted.allow(layout)))
    }

    /// Returns the nodes that are meant to stay. A dead one counts until it is replaced, drained or removed, because a
    /// recoding is not undone when the node returns.
    pub(crate) fn staying(&self, leaving: &[NodeId]) -> Vec<Candidate> {
        let stays = |member: &Member| {
            matches!(member.node.intended_state, NodeState::Active | NodeState::Maintenance)
                && !leaving.contains(&member.node.id)
        };
        let found: Vec<_> =
            self.table.filter_map(|member| stays(member).then(|| (member.place(), member.existing_holder())));
        let present =
            found.into_iter().filter(|(place, _)| self.place_state(*place, ENDLESS_GRACE) != PlaceState::Gone);
        present.map(|(_, node)| node).collect()
    }
}
