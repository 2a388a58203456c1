use std::collections::BTreeMap;

use cairn_proto::wire::MemberStanding;

use crate::store::introduction::{Introduced, Introduction};
use crate::store::raft::Peer;

/// The next action for a master that has no membership yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FoundingDecision {
    /// Bootstrap a group with these members. All have responded, and none has belonged to a group.
    Found(BTreeMap<u64, Peer>),
    /// This master is already a member of a group; wait for its leader.
    Belongs,
    /// Log the reason and query the peers again.
    Wait(String),
    /// Stop with this error, because the master must not run under its id.
    Refuse(String),
}

/// Decides the next bootstrap action from the peers' responses. Any existing group takes precedence over forming a new
/// one.
pub(super) fn decide(own: &Introduction, answers: &[Introduced]) -> FoundingDecision {
    let id = own.member.id;
    for answer in answers {
        let who = &answer.introduction.member.name;
        match answer.standing {
            MemberStanding::NoGroup => {}
            MemberStanding::Member => return FoundingDecision::Belongs,
            MemberStanding::OtherDisk => {
                return FoundingDecision::Refuse(format!(
                    "{who} has another disk registered as master {id}, so this directory is new or was wiped. \
                     Remove master {id} and add this instance under an unused id (cairn master remove {id}; \
                     cairn master add)"
                ));
            }
            MemberStanding::Removed => {
                return FoundingDecision::Refuse(format!(
                    "{who} reports that id {id} was used before: give this instance an unused id"
                ));
            }
            MemberStanding::Stranger if !own.founders.is_empty() => {
                return FoundingDecision::Refuse(format!(
                    "{who} already belongs to a group that does not include master {id}: configure this \
                     instance with `join` instead of `members`, and run: cairn master add {}",
                    own.member.address
                ));
            }
            MemberStanding::Stranger => {
                return FoundingDecision::Wait(format!(
                    "waiting to be added to the group of {who}; run: cairn master add {}",
                    own.member.address
                ));
            }
        }
    }
    if own.founders.is_empty() {
        return FoundingDecision::Wait("waiting for a member of an existing group to respond at a `join` address".to_owned());
    }
    found(own, answers)
}

fn found(own: &Introduction, answers: &[Introduced]) -> FoundingDecision {
    let peer = |introduction: &Introduction| Peer {
        name: introduction.member.name.clone(),
        address: introduction.member.address.clone(),
        disk: introduction.disk,
    };
    let mut members = BTreeMap::from([(own.member.id, peer(own))]);
    for answer in answers.iter().map(|answer| &answer.introduction) {
        if answer.grouped {
            return FoundingDecision::Wait(format!(
                "waiting for {}, which already belongs to a group and is still starting",
                answer.member.name
            ));
        }
        if answer.founders != own.founders {
            let (name, theirs, ours) = (&answer.member.name, &answer.founders, &own.founders);
            return FoundingDecision::Wait(format!(
                "cannot bootstrap: {name} is configured with masters {theirs:?}, but this master with {ours:?}"
            ));
        }
        let before = members.insert(answer.member.id, peer(answer));
        if before.is_some_and(|before| before.disk != answer.disk) {
            return FoundingDecision::Wait(format!("cannot bootstrap: two masters are configured with id {}", answer.member.id));
        }
    }
    let missing: Vec<u64> = own.founders.iter().copied().filter(|id| !members.contains_key(id)).collect();
    if !missing.is_empty() {
        return FoundingDecision::Wait(format!("waiting for all initial members to start; missing ids: {missing:?}"));
    }
    if members.len() != own.founders.len() {
        return FoundingDecision::Wait("cannot bootstrap: a responding master is not listed in `members`".to_owned());
    }
    FoundingDecision::Found(members)
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::MasterId;
    use cairn_proto::wire::MemberStanding;

    use super::{FoundingDecision, Introduced, Introduction, decide};
    use crate::store::Member;

    fn introduction(id: u64, founders: &[u64]) -> Introduction {
        Introduction {
            member: Member { id, name: format!("master-{id}"), address: format!("a:{id}") },
            disk: MasterId::generate(),
            cluster: None,
            founders: founders.to_vec(),
            grouped: false,
        }
    }

    fn answer(id: u64, standing: MemberStanding) -> Introduced {
        Introduced { introduction: introduction(id, &[1, 2, 3]), standing }
    }

    #[test]
    fn a_group_begins_when_all_founders_answer_and_none_knows_of_one() {
        let own = introduction(1, &[1, 2, 3]);
        let (second, third) = (answer(2, MemberStanding::NoGroup), answer(3, MemberStanding::NoGroup));
        let FoundingDecision::Found(members) = decide(&own, &[second.clone(), third.clone()]) else {
            panic!("expected a bootstrap")
        };
        assert_eq!(members.keys().copied().collect::<Vec<_>>(), [1, 2, 3]);
        assert_eq!((members[&1].disk, members[&2].disk), (own.disk, second.introduction.disk));
        let FoundingDecision::Wait(why) = decide(&own, &[second]) else { panic!("bootstrapped without the third member") };
        assert!(why.contains("[3]"), "{why}");
    }

    #[test]
    fn one_founder_that_has_been_part_of_a_group_is_enough_to_wait() {
        let own = introduction(1, &[1, 2, 3]);
        let mut third = answer(3, MemberStanding::NoGroup);
        third.introduction.grouped = true;
        let verdict = decide(&own, &[answer(2, MemberStanding::NoGroup), third]);
        assert!(matches!(verdict, FoundingDecision::Wait(_)), "{verdict:?}");
    }

    #[test]
    fn founders_with_other_lists_wait() {
        let own = introduction(1, &[1, 2]);
        let verdict = decide(&own, &[answer(2, MemberStanding::NoGroup)]);
        assert!(matches!(verdict, FoundingDecision::Wait(_)), "{verdict:?}");
    }

    #[test]
    fn the_word_of_a_group_decides() {
        let own = introduction(1, &[1, 2, 3]);
        let blank = answer(2, MemberStanding::NoGroup);
        let with = |standing| decide(&own, &[blank.clone(), answer(3, standing)]);
        assert_eq!(with(MemberStanding::Member), FoundingDecision::Belongs);
        for standing in [MemberStanding::OtherDisk, MemberStanding::Removed, MemberStanding::Stranger] {
            assert!(matches!(with(standing), FoundingDecision::Refuse(_)), "{standing:?}");
        }
    }

    #[test]
    fn a_joining_master_founds_nothing_and_waits_to_be_added() {
        let own = introduction(4, &[]);
        let with = |standing| decide(&own, &[answer(1, standing)]);
        assert!(matches!(with(MemberStanding::NoGroup), FoundingDecision::Wait(_)));
        let FoundingDecision::Wait(why) = with(MemberStanding::Stranger) else { panic!("expected to wait") };
        assert!(why.contains("cairn master add a:4"), "{why}");
        assert!(matches!(with(MemberStanding::Removed), FoundingDecision::Refuse(_)));
        assert_eq!(with(MemberStanding::Member), FoundingDecision::Belongs);
    }
}
