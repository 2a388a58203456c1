use std::collections::BTreeMap;

use cairn_proto::ids::{InvalidId, MasterId};
use cairn_proto::wire;
use cairn_proto::wire::MemberStanding;

/// The applied membership and the highest Raft id ever used.
///
/// Both are updated together, so an id up to `highest` that is not a member counts as removed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KnownMasters {
    highest: u64,
    disks: BTreeMap<u64, MasterId>,
}

impl KnownMasters {
    /// Reads the members from stored snapshot metadata. `highest` is the highest Raft id ever used.
    pub(crate) fn stored(position: &wire::SnapshotMeta, highest: u64) -> Result<Self, InvalidId> {
        let members = position.membership.iter().flat_map(|membership| &membership.members);
        let disks = members.map(|member| Ok((member.master, MasterId::from_wire(&member.disk)?)));
        Ok(Self { highest, disks: disks.collect::<Result<_, _>>()? })
    }

    /// Replaces the members with the voters and learners of a later membership entry.
    pub(crate) fn replace(&mut self, members: impl IntoIterator<Item = (u64, MasterId)>) {
        self.disks = members.into_iter().collect();
        self.highest = self.disks.keys().copied().fold(self.highest, u64::max);
    }

    /// Returns the highest Raft id ever used.
    pub(crate) fn highest(&self) -> u64 {
        self.highest
    }

    /// Returns the membership status of the master with this Raft id and disk id.
    pub(crate) fn standing(&self, id: u64, disk: MasterId) -> MemberStanding {
        match self.disks.get(&id) {
            _ if self.disks.is_empty() => MemberStanding::NoGroup,
            Some(known) if *known == disk => MemberStanding::Member,
            Some(_) => MemberStanding::OtherDisk,
            None if id <= self.highest => MemberStanding::Removed,
            None => MemberStanding::Stranger,
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::MasterId;
    use cairn_proto::wire::MemberStanding;

    use super::KnownMasters;

    #[test]
    fn raft_id_is_bound_to_one_disk() {
        let disk = MasterId::generate();
        let mut masters = KnownMasters::default();
        assert_eq!(masters.standing(1, disk), MemberStanding::NoGroup);
        masters.replace([(1, disk), (5, disk)]);
        masters.replace([(1, disk), (4, disk)]);
        assert_eq!(masters.highest(), 5);
        assert_eq!(masters.standing(4, disk), MemberStanding::Member);
        assert_eq!(masters.standing(4, MasterId::generate()), MemberStanding::OtherDisk);
        assert_eq!(masters.standing(3, disk), MemberStanding::Removed);
        assert_eq!(masters.standing(5, disk), MemberStanding::Removed);
        assert_eq!(masters.standing(6, disk), MemberStanding::Stranger);
    }
}
