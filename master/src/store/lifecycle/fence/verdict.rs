//! Decides from the responses of other masters whether this master must stop permanently.
//!
//! A master on an older copy also claims that the others were removed or replaced. So a claim counts only if the
//! facts show that this master is the one behind. In doubt, both masters keep their data and refuse each other.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use cairn_proto::wire::MemberStanding;

use crate::store::history::{FIRST_CLUSTER_EPOCH, History};
use crate::store::introduction::PeerResponse;
use crate::store::lifecycle::generation::generation_of;
use crate::store::raft::StoredGroup;
use crate::store::{KnownMasters, Rival};

/// This master's side of a comparison.
#[derive(Debug, Clone)]
pub(super) struct OwnFacts {
    pub(super) id: u64,
    /// The latest membership in the log, and the index of its entry.
    pub(super) group: StoredGroup,
    pub(super) group_index: u64,
    pub(super) applied: KnownMasters,
    pub(super) history: History,
    /// Whether the state comes from a recovery or a restore that is not accepted yet.
    pub(super) is_tentative: bool,
}

/// The reason why a master must stop. `by` names the master that has shown it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Exclusion {
    #[error("this master was removed from the group, according to {by}; empty its directory to reuse it")]
    Removed { by: String },
    #[error("this master was removed by the recovery that {by} belongs to; empty its directory to reuse it")]
    Superseded { by: String },
    #[error(
        "this master runs on an older copy of its data, from before {by} joined the group; empty its directory and \
         add it under a new id"
    )]
    Reverted { by: String },
    #[error(
        "this master and a majority of its group run on older copies of their data, from before {by} joined; empty \
         their directories and add them under new ids"
    )]
    RevertedQuorum { by: String },
}

/// Fails if one of the `responses` shows that this master must stop.
pub(super) fn check(own: &OwnFacts, responses: &[PeerResponse]) -> Result<(), Exclusion> {
    let mut grouped = responses.iter().filter(|peer| peer.standing != MemberStanding::NoGroup);
    grouped.find_map(|peer| own.exclusion_by(peer, responses)).map_or(Ok(()), Err)
}

impl OwnFacts {
    pub(super) fn has_diverged_from(&self, peer: &PeerResponse) -> bool {
        peer.history.as_ref().is_some_and(|theirs| self.history.has_diverged_from(theirs))
    }

    /// Returns `peer` if it has changes that an acceptance of this master's state would destroy.
    pub(super) fn rival(&self, peer: &PeerResponse) -> Option<Rival> {
        let theirs = peer.history.as_ref().filter(|theirs| theirs.is_member && self.has_diverged_from(peer))?;
        // A recovery or a restore is the usual replacement for a state that is known to be outdated.
        let counts = if self.is_tentative { !theirs.is_provisional } else { self.order_of(peer).is_eq() };
        counts.then(|| Rival {
            member: peer.introduction.member.clone(),
            applied_index: theirs.applied_index,
            cluster_epoch: self.history.cluster_epoch,
            is_of_this_group: !self.is_tentative && theirs.shares(&self.history, self.group_index),
        })
    }

    /// Returns the log index that `peer` proves to be committed in this master's group, or 0.
    pub(super) fn committed_index_of(&self, peer: &PeerResponse) -> u64 {
        let is_same_group = peer.standing == MemberStanding::Member && self.order_of(peer).is_ge();
        peer.history.as_ref().filter(|_| is_same_group).map_or(0, |theirs| theirs.applied_index)
    }

    /// Compares the recoveries and acceptances of `peer` with this master's. `Greater` means that it has later ones.
    fn order_of(&self, peer: &PeerResponse) -> Ordering {
        let epochs = peer.history.as_ref().map(|theirs| theirs.cluster_epoch.cmp(&self.history.cluster_epoch));
        generation_of(peer.introduction.member.id).cmp(&generation_of(self.id)).then(epochs.unwrap_or(Ordering::Equal))
    }

    /// Returns the standing of `peer` in this master's group.
    fn standing_of(&self, peer: &PeerResponse) -> MemberStanding {
        let (id, disk) = (peer.introduction.member.id, peer.introduction.disk);
        let is_listed = self.group.members.get(&id).is_some_and(|member| member.disk == disk);
        if is_listed { MemberStanding::Member } else { self.applied.standing(id, disk) }
    }

    fn exclusion_by(&self, peer: &PeerResponse, all: &[PeerResponse]) -> Option<Exclusion> {
        use MemberStanding::{Member, OtherDisk, Removed, Stranger};
        let by = peer.introduction.member.name.clone();
        let (order, known, has_diverged) = (self.order_of(peer), self.standing_of(peer), self.has_diverged_from(peer));
        if peer.standing != Removed && peer.history.as_ref().is_some_and(|theirs| !theirs.is_member) {
            // A new master that is replaying the log does not know the later members yet.
            return None;
        }
        if generation_of(peer.introduction.member.id) > generation_of(self.id) && peer.standing != Member {
            // A recovery from before this group's membership could not check the group for a quorum. An earlier attempt
            // at a recovery has accepted no writes, so it always gives way.
            let is_unchecked = |theirs: &History| {
                !self.is_tentative
                    && theirs.is_provisional
                    && (theirs.lease_index < self.group_index || !theirs.shares(&self.history, self.group_index))
            };
            return (!peer.history.as_ref().is_some_and(is_unchecked)).then_some(Exclusion::Superseded { by });
        }
        if order.is_lt() {
            return None;
        }
        if !self.history.is_member {
            // This master has yet to catch up, so it has nothing that the others lack.
            return matches!(peer.standing, Removed | OtherDisk).then_some(Exclusion::Removed { by });
        }
        if order.is_gt() && (peer.standing != Member || has_diverged) {
            // A restore does not check for a quorum, so it excludes the former masters only once it is accepted.
            let is_accepted = peer.history.as_ref().is_some_and(|theirs| !theirs.is_provisional);
            let is_recovery = peer.standing == Removed && known == Member;
            return (is_accepted || is_recovery).then_some(Exclusion::Superseded { by });
        }
        if known == Member {
            return (peer.standing == Removed && !has_diverged).then_some(Exclusion::Removed { by });
        }
        // A peer without a history may be one that a recovery of this master has excluded.
        let is_credible =
            peer.history.as_ref().map_or(self.history.cluster_epoch == FIRST_CLUSTER_EPOCH, |theirs| theirs.is_member);
        if !is_credible || !matches!(known, Stranger | OtherDisk) || !matches!(peer.standing, Member | Removed) {
            return None;
        }
        // The peer knows this master, and has joined without its knowledge.
        if has_diverged {
            let mates = self.reverted_quorum(peer, all)?;
            return Some(if mates.len() > 1 { Exclusion::RevertedQuorum { by } } else { Exclusion::Reverted { by } });
        }
        if peer.standing == Removed {
            return (known == Stranger).then_some(Exclusion::Removed { by });
        }
        // A peer without a history may be a learner whose addition is not committed. At most one such exists.
        let is_unknown =
            |other: &&PeerResponse| other.standing == Member && matches!(self.standing_of(other), Stranger | OtherDisk);
        let has_joined = peer.history.is_some() || all.iter().filter(is_unknown).count() > 1;
        (has_joined && self.is_in_every_quorum()).then_some(Exclusion::Reverted { by })
    }

    /// Returns true if no entry can have been committed without this master since its latest membership.
    fn is_in_every_quorum(&self) -> bool {
        let others = self.group.members.keys().copied().filter(|id| *id != self.id).collect();
        self.group_index <= self.history.applied_index && !self.group.is_quorum(&others)
    }

    /// Returns the members on this master's side if they are a quorum of a membership that `peer` also had. Its side
    /// continued with a quorum too, so one of them has taken part in it, and has then lost that.
    fn reverted_quorum(&self, peer: &PeerResponse, all: &[PeerResponse]) -> Option<BTreeSet<u64>> {
        let theirs = peer.history.as_ref()?;
        let is_mate = |other: &&PeerResponse| {
            self.standing_of(other) == MemberStanding::Member
                && !self.has_diverged_from(other)
                && other.history.as_ref().is_some_and(|history| history.has_diverged_from(theirs))
        };
        let mates = all.iter().filter(is_mate).map(|mate| mate.introduction.member.id).chain([self.id]).collect();
        (theirs.shares(&self.history, self.group_index) && self.group.is_quorum(&mates)).then_some(mates)
    }
}
