//! What recodings need to know about the nodes.

use std::time::Duration;

use cairn_proto::ids::NodeId;
use cairn_proto::wire::NodeState;

use super::place_state::PlaceState;
use super::{Member, Nodes};
use crate::cluster::scheduler::{Candidate, Remaining};
use crate::state::State;
use crate::state::failure::StateError;
use crate::state::format::Format;
use crate::state::recoding::AcceptedDrains;

/// The major and minor version of the first release whose nodes recode.
const FIRST_RELEASE: (u32, u32) = (0, 6);
const ENDLESS_GRACE: Duration = Duration::from_hours(100 * 365 * 24);

impl Nodes {
    /// Returns whether all responding nodes support recodings.
    pub(crate) fn support_recoding(&self) -> bool {
        let is_old = |member: &Member| member.health.stats().is_some_and(|stats| !recodes(&stats.program));
        !self.members_with_state().iter().any(|(member, _)| is_old(member) && self.is_responsive(member.node.id))
    }

    /// Returns whether the masters support them too. A recoded entry is backdated, like that of a rename in batches.
    pub(crate) fn can_recode(&self, state: State<'_>) -> Result<bool, StateError> {
        Ok(Format::BatchedRenames.is_allowed(&state)? && self.support_recoding())
    }

    /// Returns the nodes that remain after the drains in progress, or `None` if the cluster cannot recode.
    pub(crate) fn remaining(&self, state: State<'_>) -> Result<Option<Remaining>, StateError> {
        if !self.can_recode(state)? {
            return Ok(None);
        }
        let layout = state.cluster_settings()?.layout;
        Ok(Some(Remaining::new(self.staying(&[]), layout).lowering(AcceptedDrains::read(state)?.allow(&layout))))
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

/// Returns whether a node that reports the version `program` recodes.
fn recodes(program: &str) -> bool {
    let mut numbers = program.split('.').map(|number| number.parse::<u32>().ok());
    numbers.next().flatten().zip(numbers.next().flatten()).is_some_and(|release| release >= FIRST_RELEASE)
}

#[test]
fn nodes_of_earlier_releases_do_not_recode() {
    assert!(recodes(cairn_proto::build_version()) && recodes("0.10.0+1b6b895") && recodes("1.0.0"));
    assert!(!recodes("0.5.0+097b5e7") && !recodes(""));
}
