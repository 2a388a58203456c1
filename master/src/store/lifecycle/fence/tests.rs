use cairn_proto::ids::MasterId;
use cairn_proto::wire::Encryption;

use super::verdict::{Exclusion, OwnFacts, check};
use crate::store::history::History;
use crate::store::introduction::PeerResponse;
use crate::store::lineage::ElectionRecord;
use crate::store::raft::{Peer, StoredGroup};
use crate::store::{Introduction, KnownMasters, Member};

/// A history of the metadata. A master is a number: its Raft id, plus 100 for another disk under that id.
#[derive(Clone, Default)]
struct Branch {
    history: History,
    masters: KnownMasters,
    voters: Vec<u8>,
    group_index: u64,
}

fn id(master: u8) -> u64 {
    (master % 100).into()
}

fn disk(master: u8) -> MasterId {
    MasterId::from_bytes([master; 16])
}

impl Branch {
    fn new(voters: &[u8]) -> Self {
        let history = History { cluster_epoch: 1, is_member: true, ..History::default() };
        Self { history, ..Self::default() }.with_voters(voters).elect(1)
    }

    /// Continues the history with the election `name`.
    fn elect(&self, name: u8) -> Self {
        let mut next = self.clone();
        let history = &mut next.history;
        history.lease_epoch += 1;
        let (epoch, found_index) = (history.lease_epoch, history.applied_index + 2);
        history.lineage.add(ElectionRecord { epoch, id: vec![name; 16].into(), found_index, records_gaps: true });
        (history.applied_index, history.lease_index) = (found_index + 50, found_index + 50);
        next
    }

    fn with_voters(mut self, voters: &[u8]) -> Self {
        self.masters.replace(voters.iter().map(|master| (id(*master), disk(*master))));
        (self.voters, self.group_index) = (voters.to_vec(), self.history.applied_index);
        self
    }

    fn with_epoch(mut self, cluster_epoch: u64, is_provisional: bool) -> Self {
        (self.history.cluster_epoch, self.history.is_provisional) = (cluster_epoch, is_provisional);
        self
    }

    fn facts(&self, master: u8) -> OwnFacts {
        let members = self.voters.iter().map(|it| (id(*it), Peer { disk: disk(*it), ..Peer::default() })).collect();
        let group = StoredGroup { members, voters: vec![self.voters.iter().copied().map(id).collect()] };
        let (applied, history) = (self.masters.clone(), self.history.clone());
        OwnFacts { id: id(master), group, group_index: self.group_index, applied, history, is_tentative: false }
    }

    fn response(&self, master: u8, caller: u8) -> PeerResponse {
        let introduction = Introduction {
            member: Member { id: id(master), name: String::new(), address: String::new() },
            disk: disk(master),
            cluster: None,
            founders: Vec::new(),
            grouped: true,
            encryption: Encryption::None,
        };
        let standing = self.masters.standing(id(caller), disk(caller));
        PeerResponse { introduction, standing, history: Some(self.history.clone()) }
    }
}

/// Returns the masters that stop when all meet. Those in `old_release` report no history.
fn stopping(running: &[(&Branch, &[u8])], old_release: &[u8]) -> Vec<u8> {
    let all = || running.iter().flat_map(|(branch, masters)| masters.iter().map(move |master| (*branch, *master)));
    let stops = |(branch, master): &(&Branch, u8)| {
        let respond = |(theirs, other): (&Branch, u8)| {
            let response = theirs.response(other, *master);
            PeerResponse { history: response.history.clone().filter(|_| !old_release.contains(&other)), ..response }
        };
        let responses: Vec<_> = all().filter(|(_, other)| other != master).map(respond).collect();
        !old_release.contains(master) && check(&branch.facts(*master), &responses).is_err()
    };
    all().filter(stops).map(|(_, master)| master).collect()
}

#[test]
fn former_single_master_stops_whether_or_not_it_has_run_alone() {
    let image = Branch::new(&[1]);
    let real = image.elect(2).with_voters(&[1, 2, 3]);
    for copy in [&image, &image.elect(7).elect(8).elect(9)] {
        assert_eq!(stopping(&[(copy, &[1]), (&real, &[2, 3])], &[]), [1]);
        assert_eq!(stopping(&[(copy, &[1]), (&real, &[2, 3])], &[2, 3]), [1]);
        assert!(stopping(&[(copy, &[1]), (&real, &[2, 3])], &[1]).is_empty());
    }
}

#[test]
fn copy_that_has_reused_the_ids_expels_no_master() {
    let image = Branch::new(&[1]);
    let (real, copy) = (image.elect(2).with_voters(&[1, 2, 3]), image.elect(7).with_voters(&[1, 102, 103]));
    for old_release in [&[][..], &[1, 102, 103]] {
        assert!(stopping(&[(&copy, &[1, 102, 103]), (&real, &[2, 3])], old_release).is_empty());
    }
}

#[test]
fn former_masters_of_one_host_stop() {
    let image = Branch::new(&[1, 2, 3]);
    let real = image.elect(2).with_voters(&[1, 4, 5]);
    assert_eq!(stopping(&[(&image, &[1, 2, 3]), (&real, &[4, 5])], &[]), [2, 3], "the leader updates master 1");
    assert_eq!(stopping(&[(&image.elect(7), &[1, 2, 3]), (&real, &[4, 5])], &[]), [1, 2, 3]);
}

#[test]
fn intact_master_stays_when_a_reverted_majority_has_replaced_it() {
    let image = Branch::new(&[1, 2, 3]);
    let (real, copy) = (image.elect(2), image.elect(7).elect(8).with_voters(&[1, 2, 4]));
    assert!(stopping(&[(&copy, &[1, 2, 4]), (&real, &[3])], &[]).is_empty());
    assert!(real.facts(3).has_diverged_from(&copy.response(1, 3)));
    assert_eq!(image.facts(1).committed_index_of(&real.response(3, 1)), real.history.applied_index);
    let accepted = copy.with_epoch(2, false);
    assert_eq!(stopping(&[(&accepted, &[1, 2, 4]), (&real, &[3])], &[]), [3]);
}

#[test]
fn lagging_master_stops_only_after_its_removal() {
    let before = Branch::new(&[1, 2, 3]);
    let grown = before.elect(2).with_voters(&[1, 2, 3, 4]).with_epoch(2, false);
    assert!(stopping(&[(&before, &[3]), (&grown, &[1, 2, 4])], &[]).is_empty());
    let moved = before.elect(2).with_voters(&[1, 2, 4]);
    for (peer, old_release) in [(1, &[][..]), (4, &[]), (1, &[1]), (4, &[4])] {
        assert_eq!(stopping(&[(&before, &[3]), (&moved, &[peer])], old_release), [3]);
    }
}

#[test]
fn recovery_excludes_the_former_masters_and_a_restore_once_it_is_accepted() {
    let before = Branch::new(&[1, 2, 3]);
    let (former, recovered) = (before.elect(2).with_voters(&[2, 3, 4]), before.elect(7).with_voters(&[1]));
    assert_eq!(stopping(&[(&former, &[2, 3]), (&recovered.clone().with_epoch(9, false), &[1])], &[]), [2, 3]);
    assert_eq!(stopping(&[(&before.elect(2), &[2, 3]), (&recovered.with_epoch(9, true), &[1])], &[]), [2, 3]);
    let restored = Branch::new(&[103]);
    assert!(stopping(&[(&before, &[1, 2]), (&restored.clone().with_epoch(9, true), &[103])], &[]).is_empty());
    assert_eq!(stopping(&[(&before, &[1, 2]), (&restored.with_epoch(9, false), &[103])], &[]), [1, 2]);

    let mut later_generation = PeerResponse { history: None, ..Branch::new(&[4]).response(4, 1) };
    later_generation.introduction.member.id = 1_000_001;
    assert!(matches!(check(&before.facts(1), &[later_generation]), Err(Exclusion::Superseded { .. })));
}

#[test]
fn new_master_with_a_high_id_excludes_no_member_while_it_replays_the_log() {
    let mut early = Branch::new(&[1]);
    let current = early.elect(2).with_voters(&[1, 2, 4]);
    early.history.is_member = false;
    let mut replaying = early.response(5, 4);
    replaying.introduction.member.id = 20_270_104;
    assert_eq!(check(&current.facts(4), &[replaying]), Ok(()));
}

#[test]
fn one_unknown_learner_of_an_old_release_stops_no_master() {
    let group = Branch::new(&[1, 2]);
    assert!(stopping(&[(&group, &[1, 2, 4])], &[1, 4]).is_empty());
}

#[test]
fn group_survives_a_recovery_from_before_its_membership_until_that_is_accepted() {
    let image = Branch::new(&[1]);
    let real = image.elect(2).with_voters(&[1, 2, 3]);
    let stops = |source: &Branch, is_provisional| {
        let mut recovered = source.elect(7).with_voters(&[9]).with_epoch(2, is_provisional).response(9, 2);
        recovered.introduction.member.id = crate::store::first_id_after(0, 1_800_000_000);
        check(&real.facts(2), &[recovered]).is_err()
    };
    assert!(!stops(&image, true));
    assert!(stops(&image, false) && stops(&real, true));
}

#[test]
fn group_of_an_unaccepted_recovery_gives_way_to_a_later_one() {
    let backup = Branch::new(&[1]);
    let first = backup.elect(2).with_epoch(2, true).with_voters(&[1, 2, 3]);
    let mut second = backup.elect(7).with_voters(&[9]).with_epoch(2, true).response(9, 2);
    second.introduction.member.id = crate::store::first_id_after(0, 1_800_000_000);
    let verdict = check(&OwnFacts { is_tentative: true, ..first.facts(2) }, &[second]);
    assert!(matches!(verdict, Err(Exclusion::Superseded { .. })), "{verdict:?}");
}

#[test]
fn master_with_other_changes_is_a_rival_until_they_are_given_up() {
    let image = Branch::new(&[1, 2, 3]).elect(2).with_voters(&[1, 2, 3]);
    let (intact, copy) = (image.elect(3), image.elect(4));
    let rival = |own: OwnFacts, other: &Branch| own.rival(&other.response(3, 1)).map(|it| it.is_of_this_group);
    assert_eq!(rival(copy.facts(1), &intact), Some(true));
    assert_eq!(rival(copy.facts(1), &image), None, "a master that is only behind");
    assert_eq!(rival(copy.clone().with_voters(&[1, 2, 4]).facts(1), &intact), Some(false));
    assert_eq!(rival(copy.clone().with_epoch(2, false).facts(1), &intact), None);

    let restored = OwnFacts { is_tentative: true, ..copy.with_epoch(9, true).facts(1) };
    assert_eq!(rival(restored.clone(), &intact), Some(false));
    assert_eq!(rival(restored, &intact.with_epoch(1, true)), None);
}
