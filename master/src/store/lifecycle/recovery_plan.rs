//! Decides which masters `recover` excludes, and whether it may run.

use std::collections::{BTreeMap, BTreeSet};

use cairn_proto::wire::MemberStanding;
use futures_util::future::join_all;

use super::recover_error::RecoverError;
use crate::store::introduction::PeerResponse;
use crate::store::raft::{Peers, StoredGroup};
use crate::store::{ChangeError, Introduction, Member};

/// The effect of `recover`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryPlan {
    /// All other members of the group, according to the survivor's log and state.
    pub excluded: Vec<Member>,
    /// Ids of the excluded masters that are running and reachable.
    pub running: BTreeSet<u64>,
}

/// Contacts the other members at their logged and configured addresses. Returns their responses by Raft id.
pub(super) async fn probe(
    own: &Introduction,
    group: &StoredGroup,
    configured: &[Member],
    peers: &Peers,
) -> BTreeMap<u64, PeerResponse> {
    let logged = group.members.iter().map(|(id, peer)| (*id, &peer.address));
    let all = logged.chain(configured.iter().map(|member| (member.id, &member.address)));
    let addresses: BTreeSet<_> = all.filter(|(id, _)| *id != own.member.id).map(|(_, address)| address).collect();
    let responses = join_all(addresses.into_iter().map(|address| peers.introduce(address, own))).await;
    // Failures are expected, since those masters are lost. Ignore a wiped master, which reports another disk id.
    let responses = responses.into_iter().flatten().filter(|response| {
        let theirs = &response.introduction;
        group.members.get(&theirs.member.id).is_some_and(|member| member.disk == theirs.disk)
    });
    responses.map(|response| (response.introduction.member.id, response)).collect()
}

/// Fails if a running member has applied entries after `last_index`, at which this master's log ends.
pub(super) fn require_longest_log(last_index: u64, responses: &BTreeMap<u64, PeerResponse>) -> Result<(), ChangeError> {
    let applied = responses.values().filter_map(|peer| Some((peer.history.as_ref()?, &peer.introduction.member.name)));
    let newer = applied.filter(|(history, _)| !history.is_provisional && history.applied_index > last_index);
    let Some((_, name)) = newer.max_by_key(|(history, _)| history.applied_index) else { return Ok(()) };
    Err(ChangeError::Refused {
        why: format!(
            "{name} is running, and has newer metadata: stop it, and recover it instead. To give up its changes, stop \
             it and repeat this command"
        ),
    })
}

/// Plans the recovery of master `me`. Fails if `me` is not a voter, if a running member has removed it, or if a quorum
/// is still available.
pub(super) fn plan(
    me: u64,
    group: &StoredGroup,
    responses: &BTreeMap<u64, MemberStanding>,
) -> Result<RecoveryPlan, RecoverError> {
    let others = group.members.iter().filter(|(id, _)| **id != me);
    let excluded: Vec<Member> =
        others.map(|(id, peer)| Member { id: *id, name: peer.name.clone(), address: peer.address.clone() }).collect();
    let names = |ids: &BTreeSet<u64>| {
        let named = excluded.iter().filter(|member| ids.contains(&member.id));
        named.map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ")
    };
    let removers = responses.iter().filter(|(_, standing)| **standing == MemberStanding::Removed);
    let removers: BTreeSet<u64> = removers.map(|(id, _)| *id).collect();
    if !removers.is_empty() {
        return Err(RecoverError::Superseded { by: names(&removers) });
    }
    if !group.is_voter(me) {
        return Err(RecoverError::NoVote);
    }
    let running: BTreeSet<u64> = responses.keys().copied().collect();
    if !running.is_empty() && group.is_quorum(&running.iter().copied().chain([me]).collect()) {
        return Err(RecoverError::MajorityLeft { running: names(&running) });
    }
    Ok(RecoveryPlan { excluded, running })
}

#[cfg(test)]
mod tests {
    use super::{MemberStanding, RecoverError, RecoveryPlan, StoredGroup, plan};
    use crate::store::raft::Peer;

    /// Plans for master 1 among masters 1 to 5.
    fn planned(voters: &[&[u64]], running: &[u64], standing: MemberStanding) -> Result<RecoveryPlan, RecoverError> {
        let group = StoredGroup {
            members: (1..=5).map(|id| (id, Peer { name: format!("m{id}"), ..Peer::default() })).collect(),
            voters: voters.iter().map(|set| set.iter().copied().collect()).collect(),
        };
        plan(1, &group, &running.iter().map(|id| (*id, standing)).collect())
    }

    #[test]
    fn recovery_is_refused_if_quorum_is_available() {
        let member = MemberStanding::Member;
        let minority = planned(&[&[1, 2, 3, 4, 5]], &[2], member).unwrap();
        assert_eq!(minority.excluded.iter().map(|member| member.id).collect::<Vec<_>>(), [2, 3, 4, 5]);
        assert_eq!(minority.running, [2].into());
        let majority = planned(&[&[1, 2, 3, 4, 5]], &[2, 4], member);
        assert!(matches!(majority, Err(RecoverError::MajorityLeft { running }) if running == "m2, m4"));
        assert!(planned(&[&[1, 2, 3]], &[4, 5], member).is_ok(), "learners have no vote");
        assert!(planned(&[&[1, 2, 3], &[1, 4, 5]], &[2], member).is_ok(), "joint consensus needs both majorities");
        assert!(planned(&[&[1]], &[], member).is_ok(), "an interrupted recovery can be repeated");
    }

    #[test]
    fn recovery_is_refused_for_learner_or_removed_master() {
        assert!(matches!(planned(&[&[2, 3]], &[], MemberStanding::Member), Err(RecoverError::NoVote)));
        let removed = planned(&[&[1, 2, 3, 4, 5]], &[3], MemberStanding::Removed);
        assert!(matches!(removed, Err(RecoverError::Superseded { by }) if by == "m3"));
    }
}
