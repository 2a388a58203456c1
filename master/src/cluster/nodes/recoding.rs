//! What recodings need to know about the nodes.

use std::time::Duration;

use cairn_proto::ids::NodeId;
use cairn_proto::wire::NodeState;

use super::place_state::PlaceState;
use super::{Member, Nodes};
use crate::cluster::scheduler::{Candidate, Remaining};
use crate::state::State;
use crate::state::failure::StateError;
use crate::state::recoding::AcceptedDrains;

const ENDLESS_GRACE: Duration = Duration::from_hours(100 * 365 * 24);

impl Nodes {
    /// Returns the nodes that remain after the drains in progress.
    pub(crate) fn remaining(&self, state: State<'_>) -> Result<Remaining, StateError> {
        let layout = state.cluster_settings()?.layout;
        Ok(Remaining::new(self.staying(&[]), layout).lowering(AcceptedDrains::read(state)?.allow(&layout)))
    }

    /// Returns the nodes that are meant to stay. A dead one counts until it is replaced, drained or removed, because a
    /// recoding is not undone when the node returns.
    pub(crate) fn staying(&self, leaving: &[NodeId]) -> Vec<Candidate> {
        let stays = |member: &Member| {
            matches!(member.node.intended_state, NodeState::Active | NodeState::Maintenance)
                && self.place_state(member.place(), ENDLESS_GRACE) != PlaceState::Gone
                && !leaving.contains(&member.node.id)
        };
        let members = self.members_with_state().into_iter().map(|(member, _)| member);
        members.filter(stays).map(|member| member.existing_holder()).collect()
    }
}
